"""A workload for job schedulers: each accepted job should end, with each of its records in its output once."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from random import Random
from typing import Any

from crosswind.checkers.jobs.records import ENDED, STATES, Attempt, Submission
from crosswind.system.interface import Fail
from crosswind.system.wall_time import monotonic_ns_at
from crosswind.workloads.answers import many, plain, wrong_shape
from crosswind.workloads.workload import Drain, Operation, Reads, Value, Workload

# The clients keep this many jobs unfinished. With more, jobs would only wait in a queue, and the run would end later.
OPEN_JOBS = 4
MIN_RECORDS = 2
MAX_RECORDS = 6
# Job j17 has the records 1700, 1701 and so on, so a reader can tell whose record it is.
RECORDS_PER_NUMBER = 100
# The name of a job that nobody submits. Asking for it shows that a node answers.
NO_JOB = "j0"

# The shares of all operations.
SUBMITS = 0.2
OUTPUTS = 0.25
REPEATS = 0.03  # submissions of a job that was submitted before
# Only one in so many jobs is ever submitted again, because a second submission can revive a job that was lost.
REPEATABLE_EVERY = 2
# One in so many jobs is meant to fail, beginning with an early one, so that a short run has one too.
FAILING_EVERY = 7
FIRST_FAILING = 3
# At the end, submissions that got no answer are sent again. An outage can cause hundreds of them, but only its first
# few can have been cut off halfway. So only this many count after each submission that was accepted.
RETRIES_PER_OUTAGE = 2 * OPEN_JOBS
# The share of reads that ask for an unfinished job. The others ask for any of the RECENT_JOBS newest.
READS_OF_OPEN_JOBS = 0.7
RECENT_JOBS = 20
# How long the final reads of one job may take, apart from waiting for it.
FINAL_READS_S = 0.5
# How long the final reads wait for one unfinished job before they turn to the next.
TURN_S = 0.25


class Jobs(Workload):
    """A workload that submits small jobs, watches their states, and reads their outputs.

    A job copies its records to its output. checkers/jobs/records.py describes the operations' values.

    catch_up_s: at the end of the run, how long to wait for the next job to end
    """

    name = "jobs"
    use = "job schedulers and batch frameworks"
    finds = "jobs that are lost or never end, records that are lost or count twice, and partial outputs"
    proves = "each accepted job ended, with each record in its output once, or with no output if it failed"
    methods = frozenset({"submit", "state", "output"})
    optional = frozenset({"submit_failing", "attempts"})
    answers = ("state", "output", "attempts")
    write = "submit"
    operations = ("submit", "state", "output")
    model = "jobs"
    catch_up_s = 30.0

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._can_fail = "submit_failing" not in without
        self._has_attempts = "attempts" not in without
        self._last_number = 0
        self._repeatable: list[str] = []
        self._submissions: dict[str, Submission] = {}  # of all jobs that were sent, in that order
        self._unanswered: set[str] = set()  # the jobs to send again at the end, unless they turn up
        self._sent_since_acceptance = 0
        self._recent: deque[str] = deque(maxlen=RECENT_JOBS)
        # The jobs that may be waiting or running. It is a dict, because the order of a set depends on the process.
        self._open: dict[str, None] = {}
        # The jobs that clients have just seen to end. An output is most likely to be wrong at that moment.
        self._just_ended: deque[str] = deque()

    def draw(self, rng: Random, *, reads_only: bool = False) -> Operation:
        if self._just_ended:
            return "output", {"job": self._just_ended.popleft()}

        choice = rng.random()
        if not reads_only:
            if choice < REPEATS and self._repeatable:
                return "submit", self._submissions[self._draw_job_to_repeat(rng)]
            if choice < SUBMITS and len(self._open) < OPEN_JOBS:
                return "submit", self._draw_submission(rng)
        f = "output" if choice >= 1 - OUTPUTS else "state"
        return f, {"job": self._draw_job(rng)}

    def _draw_job(self, rng: Random) -> str:
        if self._open and rng.random() < READS_OF_OPEN_JOBS:
            return rng.choice(list(self._open))
        return rng.choice(self._recent) if self._recent else NO_JOB

    def _draw_job_to_repeat(self, rng: Random) -> str:
        """Choose mostly a new job, and else any: a scheduler may recognise only the repetitions of recent jobs."""
        is_new = rng.random() < READS_OF_OPEN_JOBS
        return rng.choice(self._repeatable[-OPEN_JOBS:] if is_new else self._repeatable)

    def _draw_submission(self, rng: Random) -> Submission:
        submission = self._new_submission(rng.randint(MIN_RECORDS, MAX_RECORDS))
        if self._can_fail and len(self._submissions) % FAILING_EVERY == FIRST_FAILING - 1:
            submission["fails"] = True
        return submission

    def _new_submission(self, record_count: int) -> Submission:
        self._last_number += 1
        first_record = self._last_number * RECORDS_PER_NUMBER
        records = list(range(first_record, first_record + record_count))
        return {"job": f"j{self._last_number}", "records": records}

    async def call(self, client: Any, f: str, value: Value) -> Value:
        if f == "submit":
            await self._submit(client, value)
            return value

        job = value["job"]
        if f == "state":
            state = _parse_state(await client.state(job))
            if state in ENDED and job in self._open:
                self._just_ended.append(job)
            if state is None or state in ENDED:
                self._open.pop(job, None)
            return value | {"state": state}
        if f == "output":
            # Each job has records, so an empty output means the same as none.
            return value | {"records": many("output", await client.output(job)) or None}
        return value | {"attempts": _parse_attempts(await client.attempts(job))}

    async def _submit(self, client: Any, submission: Submission) -> None:
        job = submission["job"]
        is_new = job not in self._submissions
        if is_new:
            if len(self._submissions) % REPEATABLE_EVERY == 0:
                self._repeatable.append(job)
            self._submissions[job] = submission
            self._recent.append(job)
            self._open[job] = None
            self._sent_since_acceptance += 1
            if self._sent_since_acceptance <= RETRIES_PER_OUTAGE:
                self._unanswered.add(job)

        try:
            await self._send(client, submission)
        except Fail:
            if is_new:
                self._open.pop(job, None)
                self._unanswered.discard(job)
            raise
        self._unanswered.discard(job)
        self._sent_since_acceptance = 0
        # A read may have found no such job while the submission was under way.
        self._open[job] = None

    async def _send(self, client: Any, submission: Submission) -> None:
        submit = client.submit_failing if submission.get("fails") else client.submit
        await submit(submission["job"], list(submission["records"]))

    def first_reads(self) -> Sequence[Operation]:
        """Ask for the first jobs, which have the same names in every run. Outputs may outlast their scheduler."""
        jobs = [f"j{number}" for number in range(1, OPEN_JOBS + 1)]
        return [(f, {"job": job}) for job in jobs for f in ("state", "output")]

    def leftovers_in(self, answer: Value) -> Sequence[Value]:
        # Some schedulers report any unknown job as waiting, so only a job that has ended counts.
        if answer.get("state") in ENDED:
            return [answer]
        return super().leftovers_in(answer.get("records"))

    def final_reads(self) -> Sequence[Operation]:
        return []

    def probe(self) -> Operation:
        return "state", {"job": NO_JOB}

    def drains(self, *, first: bool) -> Sequence[Drain]:
        with_attempts = first and self._has_attempts
        final_jobs = []
        retries = {}
        if first:
            retries = {job: self._submissions[job] for job in self._unanswered}
            final_jobs = self._final_jobs()
        last_look = _LastLook(
            self._submissions, retries, final_jobs, self.catch_up_s, with_attempts=with_attempts
        )
        return [last_look.reads]

    def _final_jobs(self) -> list[Submission]:
        """Return a long job that must succeed, after a short one that fails beside it and must not harm it."""
        submissions = []
        if self._can_fail:
            failing_job = self._new_submission(MIN_RECORDS)
            failing_job["fails"] = True
            submissions.append(failing_job)
        final_job = self._new_submission(MAX_RECORDS)
        final_job["final"] = True
        return [*submissions, final_job]

    @property
    def long_drain_s(self) -> float:  # type: ignore[override]
        return 2 * self.catch_up_s + FINAL_READS_S * len(self._submissions)


class _LastLook:
    """The final reads: they wait for all jobs to end, run the final jobs, and then read each job again.

    The final jobs show that the scheduler still works. The outputs are read last, because the retry of one job may
    damage another that has long ended. After an error, the harness calls `reads` again with a new client. It goes on
    where it stopped.

    retries: the submissions to send again if the scheduler does not know their jobs, as a real client would. One
             that has stored only a job's name may take the retry for a duplicate, and never run the job
    """

    def __init__(
        self,
        jobs: Collection[str],
        retries: Mapping[str, Submission],
        final_jobs: Sequence[Submission],
        timeout_s: float,
        *,
        with_attempts: bool,
    ) -> None:
        self._awaited = deque(jobs)
        self._unread = deque(jobs)
        self._retries = dict(retries)
        self._unsent_jobs = deque(final_jobs)
        self._timeout_s = timeout_s
        self._with_attempts = with_attempts
        self._now_s: Callable[[], float] = asyncio.get_running_loop().time
        self._last_progress_s = self._now_s()

    def reads(self, client: Any) -> Reads:
        yield from self._wait_for_jobs()

        # If a job is stuck, the verdict is clear, and a final job would only double the wait.
        if not self._awaited:
            while self._unsent_jobs:
                yield "submit", self._unsent_jobs[0]
                job = self._unsent_jobs.popleft()["job"]
                self._awaited.append(job)
                self._unread.append(job)
                self._last_progress_s = self._now_s()
            yield from self._wait_for_jobs()

        while self._unread:
            job = self._unread[0]
            if job in self._awaited:
                # `waited_s` tells the checker that the job has had its time.
                yield "state", {"job": job, "waited_s": self._timeout_s}
            else:
                yield "state", {"job": job}
            yield "output", {"job": job}
            if self._with_attempts:
                yield "attempts", {"job": job}
            self._unread.popleft()

    def _wait_for_jobs(self) -> Reads:
        """Ask for the jobs in turn until all have ended, or until none has been seen to end for too long."""
        turn_began_s = self._now_s()
        while self._awaited and self._now_s() - self._last_progress_s < self._timeout_s:
            job = self._awaited[0]
            answer = yield "state", {"job": job}
            if answer["state"] is None and job in self._retries:
                # The retry is sent only once, because the scheduler may refuse it. The job stays awaited.
                self._last_progress_s = self._now_s()
                yield "submit", self._retries.pop(job)
            elif answer["state"] is None or answer["state"] in ENDED:
                self._awaited.popleft()
                self._last_progress_s = self._now_s()
            elif self._now_s() - turn_began_s >= TURN_S:
                self._awaited.rotate(-1)
                turn_began_s = self._now_s()


def _parse_state(answer: Any) -> str | None:
    state: str | None = plain(answer)
    if state is not None and state not in STATES:
        expected = ", ".join(map(repr, STATES))
        raise wrong_shape("state", answer, f"one of {expected}, or None if there is no such job")
    return state


def _parse_attempts(answer: Any) -> list[Attempt]:
    """Convert the answer of a client's `attempts` to records whose times are on the run's clock."""
    attempts = plain(answer) or []
    if not isinstance(attempts, list) or not all(map(_is_attempt, attempts)):
        expected = "a list of dicts with 'task', 'worker' and 'started' (seconds, as from time.time())"
        raise wrong_shape("attempts", answer, expected)
    return [
        {
            "task": str(attempt["task"]),
            "worker": str(attempt["worker"]),
            "started_ns": _time_ns(attempt, "started"),
            "ended_ns": _time_ns(attempt, "ended"),
            "outcome": str(attempt.get("outcome") or ""),
        }
        for attempt in attempts
    ]


def _is_attempt(attempt: Any) -> bool:
    if not isinstance(attempt, dict) or not attempt.keys() >= {"task", "worker"}:
        return False
    times = [attempt.get(key) for key in ("started", "ended", "started_ns", "ended_ns")]
    has_start = "started" in attempt or "started_ns" in attempt
    return has_start and all(isinstance(moment, int | float | None) for moment in times)


def _time_ns(attempt: Mapping[str, Any], key: str) -> int | None:
    """Return one of an attempt's times. A client gives it as wall time, or with the suffix _ns on the run's clock."""
    if attempt.get(f"{key}_ns") is not None:
        return int(attempt[f"{key}_ns"])
    if attempt.get(key) is None:
        return None
    return monotonic_ns_at(attempt[key])
