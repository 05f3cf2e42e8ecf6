"""The workload `jobs` as the orchestrator gets it: with all else that its users can do."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from typing import Any

from crosswind.checkers.jobs.records import RUNNING, Submission
from crosswind.system.orchestrator.job_variants import FAILURES, FLAWS, TAKEN_ID
from crosswind.workloads.jobs import NO_JOB, Jobs
from crosswind.workloads.workload import Drain, Operation, Reads, Value

# The shares of the reads of a state that become another operation.
LISTS = 0.15
INVALID_SUBMITS = 0.06
# One in so many jobs is cancelled, mostly once it runs. This share of the reads of such a job cancel it in any state.
CANCELLED_EVERY = 4
FIRST_CANCELLED = 1
UNTIMELY_CANCELS = 0.2
# One in so many jobs has a task that outlasts a lease, and becomes a straggler. It occupies two of the four workers
# for that time, so a short run has only one, and has it early.
SLOW_EVERY = 40
FIRST_SLOW = 2
SLOW_LEASES = 1.3
MAX_REDUCERS = 3
# The manual promises that no job is given up before one of its tasks has had this many attempts.
MAX_ATTEMPTS = 20


class VariedJobs(Jobs):
    """Also cancels and lists jobs, submits invalid ones, and varies their sizes, durations and failures."""

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        super().__init__(keys, without)
        # {a job to cancel: the state in which it was last seen}
        self._to_cancel: dict[str, str | None] = {}
        self._last_accepted: str | None = None
        # The position moves on only when a slow job is accepted, because a fault may swallow its submission.
        self._slow_job: str | None = None
        self._next_slow_position = FIRST_SLOW

    def draw(self, rng: Random, *, reads_only: bool = False) -> Operation:
        f, value = super().draw(rng, reads_only=reads_only)
        if f != "state":
            return f, value
        choice = rng.random()
        if choice < LISTS:
            return "list", value
        if reads_only:
            return f, value
        if choice < LISTS + INVALID_SUBMITS:
            flaw = rng.choice(FLAWS)
            job = self._last_accepted if flaw == TAKEN_ID else NO_JOB
            if job is not None:
                return "submit-invalid", {"job": job, "flaw": flaw}
        job = value["job"]
        if job in self._to_cancel and (self._to_cancel[job] == RUNNING or rng.random() < UNTIMELY_CANCELS):
            return "cancel", value
        return f, value

    def _draw_submission(self, rng: Random) -> Submission:
        submission = super()._draw_submission(rng)
        variant: dict[str, Any] = {"reducers": rng.randint(1, MAX_REDUCERS)}
        position = len(self._submissions) + 1
        if submission.get("fails"):
            variant["failure"] = rng.choice(FAILURES)
        elif position >= self._next_slow_position and self._slow_job not in self._open:
            self._slow_job = submission["job"]
            variant["slow_leases"] = SLOW_LEASES
        elif position % CANCELLED_EVERY == FIRST_CANCELLED:
            self._to_cancel[submission["job"]] = None
        submission["variant"] = variant
        return submission

    def _new_submission(self, record_count: int) -> Submission:
        submission = super()._new_submission(record_count)
        submission["max_attempts"] = MAX_ATTEMPTS
        return submission

    async def call(self, client: Any, f: str, value: Value) -> Value:
        job = value["job"]
        if f == "submit-invalid":
            return value | {"refusal": await client.submit_invalid(job, value["flaw"])}
        if f == "list":
            answer = value | {"state": await client.listed_state(job)}
        elif f == "cancel":
            answer = value | await client.cancel(job)
        else:
            answer = await super().call(client, f, value)
        if job in self._to_cancel and "state" in answer:
            self._to_cancel[job] = answer["state"]
        return answer

    def drains(self, *, first: bool) -> Sequence[Drain]:
        (last_look,) = super().drains(first=first)

        def reads(client: Any) -> Reads:
            yield from last_look(client)
            # These operations are rare, so the faults may have hit every one of them.
            yield "list", {"job": NO_JOB}
            yield "submit-invalid", {"job": NO_JOB, "flaw": next(flaw for flaw in FLAWS if flaw != TAKEN_ID)}
            yield "cancel", {"job": NO_JOB}

        return [reads]

    async def _send(self, client: Any, submission: Submission) -> None:
        job = submission["job"]
        if "variant" in submission:
            await client.submit_variant(job, submission["records"], submission["variant"])
        else:
            await super()._send(client, submission)
        if job == self._slow_job:
            self._slow_job = None
            self._next_slow_position = len(self._submissions) + SLOW_EVERY
        if job in self._recent:  # The scheduler may forget an old job, and its id is then free again.
            self._last_accepted = job
