"""The leader's decisions: which task a worker gets, and which attempts are lost.

Nothing here is replicated. Each decision becomes a command, and the scheduler checks it again when it applies it.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain, islice
from statistics import median

from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.placement import Placement, Worker, any_worker
from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

log = logging.getLogger(__name__)

# Workers that ask at the same time get the same candidates, and each takes the first one that is left.
CANDIDATES = 8
# The pause after a failed attempt doubles up to a limit, so that a task's attempts outlast two minutes without a store.
FIRST_RETRY_MS = 100
LONGEST_RETRY_MS = 10_000
# A worker that has just failed or lost a task waits this much longer than the others, since it may be the cause.
SAME_WORKER_MS = 1000
# An attempt is a straggler if it has run this many times as long as the median of the finished tasks of its phase.
# No attempt is a straggler until half of the phase's tasks have finished.
STRAGGLER_FACTOR = 3
# No task is given out while entries wait longer than this for their commit. A worker waits one second for an answer.
MAX_COMMIT_DELAY_S = 0.75

# (job id, phase, task, attempt number)
_AttemptKey = tuple[str, int, int, int]


@dataclass(frozen=True, slots=True)
class JobSettings:
    """How a node schedules jobs while it leads.

    store_cloud:     the cloud of the object store
    lease_s:         an attempt is lost if its worker has not reported on it for this long
    straggler_s:     no attempt that is younger counts as a straggler
    poll_s:          how soon a worker without a task asks again while a job runs. It delays each phase
    retention_ticks: how long a job is remembered after its end. A tick is about a minute
    accepts_code:    whether jobs may bring a program. That needs TLS, or anybody could run code on the workers
    """

    placement: Placement = any_worker
    store_cloud: str = "aws"
    lease_s: float = 5.0
    straggler_s: float = 5.0
    poll_s: float = 0.05
    retention_ticks: int = 60
    accepts_code: bool = False


class Dispatcher:
    """What one leader knows in one term. A new leader starts with a new dispatcher, so every lease starts anew.

    Arguments named `now_s` are monotonic times. Those named `now_ms` are wall-clock times, like those in the records.
    """

    def __init__(self, settings: JobSettings) -> None:
        self._settings = settings
        # When each running attempt was last reported, or else when this leader first saw it.
        self._renewed_s: dict[_AttemptKey, float] = {}
        self._heard_s: dict[Worker, float] = {}
        self._checked_s: float | None = None
        # (index, when this leader first saw it) of entries that were not applied yet, the oldest first.
        self._unapplied: deque[tuple[int, float]] = deque()

    def note_log(self, applied_index: int, last_index: int, now_s: float) -> None:
        """Note how far the log has come, so that `is_log_behind` knows how long entries wait."""
        if not self._unapplied or self._unapplied[-1][0] < last_index:
            self._unapplied.append((last_index, now_s))
        while self._unapplied and self._unapplied[0][0] <= applied_index:
            self._unapplied.popleft()

    def is_log_behind(self, now_s: float) -> bool:
        """Return whether an assignment would probably commit only after its worker has stopped waiting.

        Such an attempt expires and is assigned again. Those entries slow the log further, so it might never recover.
        """
        if not self._unapplied:
            return False
        _, oldest_seen_s = self._unapplied[0]
        return now_s - oldest_seen_s > MAX_COMMIT_DELAY_S

    def hear(self, worker: Worker, now_s: float) -> None:
        self._heard_s[worker] = now_s

    def renew(self, attempt_id: pb.AttemptId, now_s: float) -> None:
        self._renewed_s[_key(attempt_id)] = now_s

    def expired(self, scheduler: Scheduler, now_s: float) -> list[pb.AttemptId]:
        """Return the attempts whose leases have run out. Call this several times a second."""
        lease_s = self._settings.lease_s
        if self._checked_s is not None:
            since_last_check_s = now_s - self._checked_s
            if since_last_check_s < lease_s / 20:
                return []  # It is too soon to check again.
            if since_last_check_s > lease_s / 2:
                # This node was stalled, and could not receive the workers' reports. So all leases start again.
                self._renewed_s.clear()
        self._checked_s = now_s

        # `_renewed_s` is rebuilt, so that it forgets the attempts that have ended.
        expired = []
        renewed_s = {}
        for attempt_id in running_attempts(scheduler):
            key = _key(attempt_id)
            renewed_s[key] = self._renewed_s.get(key, now_s)
            if now_s - renewed_s[key] >= lease_s:
                expired.append(attempt_id)
                # Restart the lease, so that the attempt is not returned again while its expiry is being committed.
                renewed_s[key] = now_s
        self._renewed_s = renewed_s
        return expired

    def candidates(
        self, scheduler: Scheduler, worker: Worker, now_s: float, now_ms: int
    ) -> list[pb.AttemptId]:
        """Return the attempts that a worker could start, best first: older jobs before newer, and stragglers last."""
        lease_s = self._settings.lease_s
        live_workers = [other for other, heard_s in self._heard_s.items() if now_s - heard_s < lease_s]
        jobs = scheduler.active.values()
        waiting = ((job, task) for job in jobs for task in self.waiting_tasks(job, worker, now_ms))
        straggling = ((job, task) for job in jobs for task in self.stragglers(job, worker, now_ms))
        allowed = (
            records.identify(job, task, len(task.attempts) + 1)
            for job, task in chain(waiting, straggling)
            if scheduler.can_start(job, task, len(task.attempts) + 1)
            and self._is_placed(job, task, worker, live_workers)
        )
        return list(islice(allowed, CANDIDATES))

    def waiting_tasks(self, job: pb.Job, worker: Worker, now_ms: int) -> Iterator[pb.Task]:
        """Yield the tasks of the job's current phase that nobody runs or has finished."""
        for task in records.tasks_of(job, records.current_phase(job)):
            is_taken = any(
                attempt.state in (pb.ATTEMPT_RUNNING, pb.ATTEMPT_FINISHED) for attempt in task.attempts
            )
            if not is_taken and not _must_wait(task, worker, now_ms):
                yield task

    def stragglers(self, job: pb.Job, worker: Worker, now_ms: int) -> Iterator[pb.Task]:
        """Yield the tasks that another worker has been running for much longer than the phase's other tasks took."""
        tasks = records.tasks_of(job, records.current_phase(job))
        durations_ms = [
            attempt.ended_ms - attempt.started_ms
            for task in tasks
            for attempt in records.attempts_in(task, pb.ATTEMPT_FINISHED)
        ]
        is_half_finished = 2 * len(durations_ms) >= len(tasks)
        if not is_half_finished:
            return
        limit_ms = max(STRAGGLER_FACTOR * median(durations_ms), self._settings.straggler_s * 1000)
        for task in tasks:
            for attempt in records.attempts_in(task, pb.ATTEMPT_RUNNING):
                is_slow = now_ms - attempt.started_ms > limit_ms
                # A slow attempt gets only one extra attempt beside it. Otherwise, extra attempts that keep failing
                # would be started again and again, and would use up all attempts that the task may have.
                is_latest = attempt.number == len(task.attempts)
                if is_slow and is_latest and attempt.worker_id != worker.id:
                    yield task

    def _is_placed(self, job: pb.Job, task: pb.Task, worker: Worker, live_workers: list[Worker]) -> bool:
        try:
            return self._settings.placement(job, task, worker, live_workers)
        except Exception:
            # A user's function must neither end the node nor stop all jobs.
            log.exception(
                "the function in JOB_PLACEMENT has raised, so the task goes to the worker that asks"
            )
            return True


def _must_wait(task: pb.Task, worker: Worker, now_ms: int) -> bool:
    """Return whether it is too early for a worker to try a task again."""
    if not task.attempts:
        return False
    last = task.attempts[-1]
    pause_ms = 0
    if last.state == pb.ATTEMPT_FAILED:
        pause_ms = min(FIRST_RETRY_MS * 2 ** (last.number - 1), LONGEST_RETRY_MS)
    if last.worker_id == worker.id:
        pause_ms += SAME_WORKER_MS
    # This time is negative if a clock that is ahead of this node's has recorded the end. The task then need not wait.
    since_end_ms = now_ms - last.ended_ms
    return 0 <= since_end_ms < pause_ms


def running_attempts(scheduler: Scheduler) -> Iterator[pb.AttemptId]:
    for job in scheduler.active.values():
        for task in records.tasks_of(job, records.current_phase(job)):
            for attempt in records.attempts_in(task, pb.ATTEMPT_RUNNING):
                yield records.identify(job, task, attempt.number)


def _key(attempt_id: pb.AttemptId) -> _AttemptKey:
    return attempt_id.job_id, attempt_id.phase, attempt_id.task, attempt_id.number
