"""The drill of a leader. It draws what clients and workers ask for, when entries commit, and when the leader changes.

An even mixture of all steps would seldom get far in any direction. So a drill has several episodes, each with a new
leader and a mixture of its own.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from random import Random
from unittest.mock import patch

from crosswind.clusters.orchestrator.simulation.drills.audit import Audit
from crosswind.clusters.orchestrator.simulation.drills.leader import WORKERS, Options
from crosswind.clusters.orchestrator.simulation.drills.model import MAX_ATTEMPTS, AttemptKey, Capacity
from crosswind.clusters.orchestrator.simulation.drills.page import PRIVATE
from crosswind.clusters.orchestrator.simulation.drills.timing import OWN_PLACEMENT
from crosswind.system.orchestrator.control_plane import job_requests
from crosswind.system.orchestrator.jobs import dispatcher, limits
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

# Filling a real scheduler would take seconds. The drill of the limits checks the real numbers.
CAPACITIES = (Capacity(3, 12, 100, 8), Capacity(4, 5, 100, 3), Capacity(4, 12, 21, 8))
# The share of reports that are about an attempt that does not run, and the share of requests that are sent twice.
STRAY = 0.15
REPEATED = 0.15


def drill(rng: Random) -> None:
    for play in _EPISODES:
        _run_episode(play, rng.choice(CAPACITIES), rng)
    for capacity in CAPACITIES:
        _run_episode(_Episode.crowded, capacity, rng)


def _run_episode(play: Callable[[_Episode], None], capacity: Capacity, rng: Random) -> None:
    with _prepared(capacity):
        audit = Audit(_draw_options(rng), capacity)
        play(_Episode(audit, rng))
        audit.commit()
        audit.restore()
        audit.check_all()


@contextlib.contextmanager
def _prepared(capacity: Capacity) -> Iterator[None]:
    """Give the real scheduler a small capacity, and keep the intended errors of a placement out of the log."""
    with (
        patch.multiple(
            limits, MAX_ACTIVE_JOBS=capacity.active_jobs, MAX_JOBS=capacity.jobs, MAX_TASKS=capacity.tasks
        ),
        patch.object(job_requests, "MAX_LISTED_JOBS", capacity.listed_jobs),
        patch.object(dispatcher.log, "disabled", new=True),
    ):
        yield


def _draw_options(rng: Random) -> Options:
    return Options(
        placement=rng.choice(("any", "any", "nearest", "nearest", OWN_PLACEMENT)),
        store_cloud=rng.choice(("aws", "gcp")),
        lease_s=rng.choice((2.0, 5.0)),
        straggler_s=rng.choice((0.5, 2.0, 5.0)),
        retention_ticks=rng.choice((1, 2, 3, 60)),
    )


class _Episode:
    """The clients and workers of one leader. Each public method plays a whole episode."""

    def __init__(self, audit: Audit, rng: Random) -> None:
        self._audit = audit
        self._model = audit.model
        self._rng = rng
        self._lease_ms = int(1000 * audit.options.lease_s)
        self._job_count = 0

    def mixed(self) -> None:
        """Do a bit of everything."""
        work = {
            self._take: 24,
            self._finish: 14,
            self._raise: 5,
            self._fail: 2,
            self._report: 5,
            self._wait: 14,
        }
        clients = {self._submit: 1, self._submit_again: 2, self._cancel: 2, self._get: 4}
        faults = {self._fail_over: 2, self._stall: 1, self._fall_silent: 2, self._audit.restore: 3}
        self._play(100, work | clients | faults | {self._audit.tick: 2}, commits=0.8)

    def slow_log(self) -> None:
        """Let entries wait, so that they are applied to another state than that for which they were proposed."""
        work = {self._take: 16, self._finish: 6, self._raise: 2, self._wait: 8, self._commit_one: 6}
        self._play(
            70,
            work | {self._submit: 1, self._cancel: 1, self._fall_silent: 1, self._fail_over: 1},
            commits=0.1,
        )

    def lagging_log(self) -> None:
        """Keep the log busy, so that some entries always wait, while tasks wait too."""
        audit = self._audit
        audit.submit(self._draw_spec(splits=12))
        audit.commit()
        for number in range(20):
            audit.cancel(f"unknown-{number}")
            self._take()
            audit.advance(200)
            if number % 3:
                self._commit_one()

    def stragglers(self) -> None:
        """Keep some attempts running for several leases, while the others of their phase finish quickly."""
        self._audit.submit(self._draw_spec(splits=self._rng.randint(2, 5)))
        self._take_all()
        running = self._model.running
        for key in running[: self._rng.randint(len(running) // 2, len(running) - 1)]:
            self._work()
            self._audit.finish(key, pb.Result())
        self._audit.commit()
        # Workers ask all the time, so that the moment shows at which an attempt begins to count as slow.
        for _ in range(12):
            self._work()
            self._take_all()
        steps = {self._work: 12, self._take: 14, self._finish: 1, self._fail: 1, self._fail_over: 1}
        self._play(20, steps, commits=0.7)

    def crowded(self) -> None:
        """Submit more jobs than the scheduler holds, and let it forget the old ones."""
        clients = {self._submit: 10, self._cancel: 10, self._submit_again: 2, self._audit.list_jobs: 1}
        self._play(40, clients | {self._audit.tick: 3, self._audit.restore: 2, self._take: 1})

    def hopeless(self) -> None:
        """Let one task lose attempt after attempt, as it does without a store, until its job is given up."""
        audit = self._audit
        rng = self._rng
        audit.submit(self._draw_spec(splits=2))
        audit.commit()
        (job,) = self._model.active
        quick_task, task = job.phases[pb.MAP]
        while job.is_active:
            self._take()
            audit.commit()
            if quick_task.running:
                audit.finish(job.key(quick_task, len(quick_task.attempts)), pb.Result())
            elif not task.running:
                audit.advance(rng.choice((self._lease_ms // 8, self._lease_ms, 2 * self._lease_ms)))
            elif len(task.attempts) < MAX_ATTEMPTS - 1:
                self._fail()
            else:
                # The last attempts straggle, so that two of them may run at once.
                rng.choice((self._stall, self._stall, self._stall, self._fail, self._fall_silent))()
            audit.commit()

    def buggy(self) -> None:
        """Let a program raise until its job fails. The job must stay failed after a snapshot."""
        self._audit.submit(self._draw_spec(splits=2))
        self._audit.commit()
        (job,) = self._model.active
        while job.is_active:
            self._take_all()
            self._rng.choice((self._raise, self._raise, self._raise, self._fail))()
            self._audit.commit()
            self._rng.choice((self._stall, self._fail_over))()
        self._audit.restore()
        self._audit.cancel(job.id)

    def overtaken(self) -> None:
        """End stragglers and jobs while the assignments of their second attempts wait behind that in the log."""
        self._start_stragglers()
        for key in self._model.running:
            if self._rng.random() < 0.7:
                self._audit.finish(key, pb.Result())
        self._cancel()
        for worker in WORKERS:
            self._audit.take(worker)

    def abandoned(self) -> None:
        """Let many leases run out at once, also those of tasks that run twice. Then let the workers come back."""
        self._start_stragglers()
        self._take_all()
        running = self._model.running
        self._fall_silent()
        self._fall_silent()
        for key in running:
            self._audit.finish(key, pb.Result())

    def interrupted(self) -> None:
        """Lose the leadership with many reports in the log, which the workers then send again."""
        self._start_stragglers()
        running = self._model.running
        for key in running:
            self._audit.finish(key, pb.Result())
        self._fail_over()
        for key in running:
            self._audit.finish(key, pb.Result())
        self._audit.commit()
        self._take_all()
        for key in self._model.attempts:
            self._audit.report(key._replace(task=key.task + 1))

    def nearby_workers_busy(self) -> None:
        """Let only distant workers ask for tasks, while one in the store's cloud only reports."""
        audit = self._audit
        audit.submit(self._draw_spec(splits=4))
        audit.commit()
        audit.take(next(worker for worker, cloud in WORKERS.items() if cloud == audit.options.store_cloud))
        audit.commit()
        for _ in range(12):
            self._work()
        audit.take(next(worker for worker, cloud in WORKERS.items() if cloud != audit.options.store_cloud))

    def _start_stragglers(self) -> None:
        """Run two jobs until half of their maps have finished, and the others are overdue."""
        audit = self._audit
        for _ in range(2):
            audit.submit(self._draw_spec(splits=4))
        self._take_all()
        for key in self._model.running:
            if key.task < 2:
                audit.finish(key, pb.Result())
        audit.commit()
        audit.advance(self._lease_ms + int(1000 * audit.options.straggler_s))

    def _take_all(self) -> None:
        """Let all workers ask until none gets a task."""
        self._audit.commit()
        attempt_count = -1
        while attempt_count < len(self._model.attempts):
            attempt_count = len(self._model.attempts)
            for worker in WORKERS:
                self._audit.take(worker)
                self._audit.commit()

    def _play(self, count: int, weights: Mapping[Callable[[], None], int], commits: float = 1.0) -> None:
        """Draw steps by their weights. commits: the share of the steps after which all entries commit"""
        self._audit.commit()
        for step in self._rng.choices(list(weights), list(weights.values()), k=count):
            if not self._model.active:
                self._submit()
                self._audit.commit()
            step()
            if self._rng.random() < commits:
                self._audit.commit()

    # Clients.

    def _draw_spec(self, splits: int) -> pb.JobSpec:
        self._job_count += 1
        return pb.JobSpec(
            # The order of the ids differs from that of the submissions.
            id=f"{self._rng.choice('abc')}{self._job_count}",
            name=f"{PRIVATE} é",
            program=pb.Program(builtin="records", arguments=PRIVATE),
            bucket="bucket",
            splits=[pb.Split(key=PRIVATE, start=index, end=index + 1) for index in range(splits)],
            reducers=self._rng.choice((1, 1, 2, 3)),
        )

    def _draw_job_id(self) -> str:
        if self._model.active and self._rng.random() < 0.7:
            return self._rng.choice(self._model.active).id
        return self._rng.choice([*self._model.jobs, *(job.id for job in self._model.forgotten), "unknown"])

    def _draw_copies(self) -> range:
        return range(2 if self._rng.random() < REPEATED else 1)

    def _submit(self) -> None:
        spec = self._draw_spec(splits=self._rng.randint(0, 3))
        for _ in self._draw_copies():
            self._audit.submit(spec)

    def _submit_again(self) -> None:
        """Submit a known id, with the same spec or with one other field."""
        spec = pb.JobSpec()
        spec.CopyFrom(self._rng.choice(list(self._model.jobs.values())).header.spec)
        changes = (
            pb.JobSpec(reducers=4),
            pb.JobSpec(splits=[pb.Split(key=PRIVATE)]),
            pb.JobSpec(program=pb.Program(arguments="other")),
        )
        if self._rng.random() < 0.5:
            spec.MergeFrom(self._rng.choice(changes))
        self._audit.submit(spec)

    def _cancel(self) -> None:
        self._audit.cancel(self._draw_job_id())

    def _get(self) -> None:
        self._audit.get(self._draw_job_id(), with_tasks=self._rng.random() < 0.7)

    # Workers.

    def _take(self) -> None:
        self._audit.take("unregistered" if self._rng.random() < 0.03 else self._rng.choice(list(WORKERS)))

    def _draw_attempt(self) -> AttemptKey:
        """Choose mostly a running attempt, else a recent one, or one that is slightly off."""
        rng = self._rng
        running = self._model.running
        if running and rng.random() >= STRAY:
            return rng.choice(running)
        key = rng.choice(list(self._model.attempts)[-5:] or [AttemptKey("unknown", pb.MAP, 0, 1)])
        strays = (
            key._replace(number=0),
            key._replace(number=key.number + 1),
            key._replace(task=key.task + rng.randint(1, 3)),
            key._replace(phase=pb.PHASE_UNSPECIFIED),
        )
        return key if rng.random() < 0.5 else rng.choice(strays)

    def _report(self) -> None:
        self._audit.report(self._draw_attempt())

    def _finish(self) -> None:
        rng = self._rng
        key = self._draw_attempt()
        partitions = {pb.MAP: rng.sample(range(3), 2), pb.REDUCE: [key.task]}.get(key.phase, [])
        parts = [pb.Part(key=f"{PRIVATE} {key}", partition=partition) for partition in partitions]
        result = pb.Result(parts=parts, bytes_read=rng.randrange(1000), bytes_written=rng.randrange(1000))
        for _ in self._draw_copies():
            self._audit.finish(key, result)

    def _fail(self) -> None:
        self._audit.fail(self._draw_attempt(), pb.Failure(message=f"{PRIVATE} error of the store"))

    def _raise(self) -> None:
        failure = pb.Failure(
            message=f"{PRIVATE} error", traceback=PRIVATE, record=PRIVATE, is_user_error=True
        )
        self._audit.fail(self._draw_attempt(), failure)

    # Time and faults.

    def _wait(self) -> None:
        self._audit.advance(self._rng.randint(1, self._lease_ms // 8))

    def _work(self) -> None:
        """Let some time pass, after which all attempts report their progress."""
        self._wait()
        self._wait()
        for key in self._model.running:
            self._audit.report(key)

    def _fall_silent(self) -> None:
        """Let up to two leases pass, in which at most one attempt reports. Timers fire often or seldom."""
        rng = self._rng
        running = self._model.running
        survivor = rng.choice(running) if len(running) > 1 else None
        timers_per_lease = rng.choice((8, 8, 33))
        for number in range(int(rng.choice((0.8, 1.7, 1.7)) * timers_per_lease) + 1):
            self._audit.advance(self._lease_ms // timers_per_lease)
            if survivor is not None and number % 4 == 0:
                self._audit.report(survivor)

    def _stall(self) -> None:
        self._audit.advance(self._rng.randint(self._lease_ms, 2 * self._lease_ms))

    def _commit_one(self) -> None:
        self._audit.commit(only_one=True)

    def _fail_over(self) -> None:
        self._audit.fail_over(
            keeps_entries=self._rng.random() < 0.5,
            away_ms=self._rng.randint(1, self._lease_ms // 2),
            clock_step_ms=self._rng.choice((0, 0, -60_000, 60_000)),
        )


_EPISODES = (
    _Episode.buggy,
    _Episode.overtaken,
    _Episode.abandoned,
    _Episode.interrupted,
    _Episode.nearby_workers_busy,
    _Episode.mixed,
    _Episode.slow_log,
    _Episode.stragglers,
    _Episode.lagging_log,
    _Episode.hopeless,
)
