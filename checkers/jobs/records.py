"""The operations of the workload `jobs`, grouped by job.

    submit    {"job": "j7", "records": [700, 701]}; with "fails": true if a task of the job always raises
    state     {"job": "j7"} -> also "state": one of STATES, or null if the system knows no such job
    output    {"job": "j7"} -> also "records": a list in any order, or null if the job has no output
    attempts  {"job": "j7"} -> also "attempts": a list of Attempt

Runs of the orchestrator have three more:

    list            like `state`, but read from the list of all jobs
    cancel          like `state`, after the request; also "is_too_late": whether only the publishing was left
    submit-invalid  {"job": "j0", "flaw": "no reducer"} -> also "refusal": the reason, or null if it was accepted

A `submit` has "max_attempts" if the system promises to try a task so often before it gives the job up.
A `submit` has "final": true if it came after all faults, when all jobs of the load had ended. Its job must succeed.
A `state` has "waited_s" if its client had already waited so many seconds for the job, after the last fault.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NotRequired, TypedDict

from crosswind.checkers.history import Call, History, HistoryError, Op, OperationError
from crosswind.checkers.op import is_list

PENDING = "pending"
RUNNING = "running"
SUCCEEDED = "succeeded"
FAILED = "failed"
CANCELLED = "cancelled"
ENDED = (SUCCEEDED, FAILED, CANCELLED)
STATES = (PENDING, RUNNING, *ENDED)


class Submission(TypedDict):
    """The value of a `submit`."""

    job: str
    records: list[int]
    fails: NotRequired[bool]
    final: NotRequired[bool]
    max_attempts: NotRequired[int]
    # The keyword arguments with which the orchestrator's client builds an unusual job.
    variant: NotRequired[dict[str, Any]]


class Attempt(TypedDict):
    """One execution of a task on a worker. Its times are on the run's clock, or None if the system does not tell them.

    outcome: the system's own word, which is only shown
    """

    task: str
    worker: str
    started_ns: int | None
    ended_ns: int | None
    outcome: str


@dataclass(frozen=True, slots=True)
class Answered:
    """An operation that succeeded."""

    invoke: Op
    done: Op

    @property
    def state(self) -> str | None:
        state: str | None = self.done.value.get("state")
        return state

    @property
    def records(self) -> list[Any]:
        return list(self.done.value.get("records") or ())

    def precedes(self, other: Answered) -> bool:
        """Return whether this operation had ended before the other began."""
        return self.done.time_ns < other.invoke.time_ns


@dataclass
class Job:
    """All that clients did with one job. Each list is in the order of invocation.

    submissions: with any outcome; empty if clients only asked for the job
    output_errors: those reads of its output that did not succeed
    attempts:    what the system last told about them; None if it never did
    cancels:     with any outcome. Those that were answered are also among `states`
    """

    name: str
    submissions: list[Call] = field(default_factory=list)
    states: list[Answered] = field(default_factory=list)
    outputs: list[Answered] = field(default_factory=list)
    output_errors: list[Call] = field(default_factory=list)
    attempts: list[Attempt] | None = None
    cancels: list[Call] = field(default_factory=list)
    invalid_submissions: list[Answered] = field(default_factory=list)

    @property
    def max_attempts(self) -> int | None:
        return self.submissions[0].invoke.value.get("max_attempts") if self.submissions else None

    @property
    def is_slow(self) -> bool:
        return any("slow_leases" in call.invoke.value.get("variant", ()) for call in self.submissions)

    @property
    def attempts_by_task(self) -> dict[str, list[Attempt]]:
        by_task: dict[str, list[Attempt]] = {}
        for attempt in sorted(self.attempts or (), key=lambda attempt: attempt["started_ns"] or 0):
            by_task.setdefault(str(attempt["task"]), []).append(attempt)
        return by_task

    @property
    def is_given_up(self) -> bool:
        """Return whether the job has ended without success, although no client had asked for that."""
        if self.end == CANCELLED and self.cancels:
            return False
        return self.end in (FAILED, CANCELLED) and not self.is_meant_to_fail

    @property
    def records(self) -> list[Any]:
        return list(self.submissions[0].invoke.value["records"]) if self.submissions else []

    @property
    def is_meant_to_fail(self) -> bool:
        return any(call.invoke.value.get("fails") for call in self.submissions)

    @property
    def is_final(self) -> bool:
        return any(call.invoke.value.get("final") for call in self.submissions)

    @property
    def acceptances(self) -> list[Answered]:
        return [
            Answered(call.invoke, call.completion)
            for call in self.submissions
            if call.completion is not None and call.type == "ok"
        ]

    @property
    def is_refused(self) -> bool:
        return bool(self.submissions) and all(call.type == "fail" for call in self.submissions)

    @property
    def shown_outputs(self) -> list[Answered]:
        return [read for read in self.outputs if read.records]

    @property
    def end(self) -> str | None:
        """Return the state in which clients first saw the job ended, or None."""
        return next((read.state for read in self.states if read.state in ENDED), None)

    def seen_as(self, *states: str | None) -> list[Answered]:
        return [read for read in self.states if read.state in states]


def jobs_of(history: History) -> list[Job]:
    """Group a history's operations by job. Raises HistoryError if they are not those of this workload."""
    jobs: dict[str, Job] = {}
    for call in history.calls():
        name = _job_name(call.invoke)
        if name not in jobs:
            jobs[name] = Job(name)
        if call.invoke.f == "cancel":
            jobs[name].cancels.append(call)
        if call.invoke.f == "submit":
            _add_submission(jobs[name], call)
        elif call.completion is not None and call.type == "ok":
            _add_read(jobs[name], Answered(call.invoke, call.completion))
        elif call.completion is not None and call.invoke.f == "output":
            jobs[name].output_errors.append(call)
    return list(jobs.values())


def _job_name(op: Op) -> str:
    if not isinstance(op.value, dict) or "job" not in op.value:
        raise HistoryError(
            f'op {op.index}: the value of {op.f} is {op.value!r}; expected an object with "job"'
        )
    return str(op.value["job"])


def _add_submission(job: Job, call: Call) -> None:
    op = call.invoke
    records = op.value.get("records")
    if not is_list(records) or not records:
        raise HistoryError(f'op {op.index}: "records" is {records!r}; expected a list that is not empty')
    if job.submissions and list(records) != job.records:
        raise HistoryError(
            f"op {op.index}: {job.name} was submitted before with other records; use a new name"
        )
    job.submissions.append(call)


def _add_read(job: Job, read: Answered) -> None:
    op = read.done
    _job_name(op)
    if op.f in ("state", "list", "cancel") and "state" in op.value and read.state in (None, *STATES):
        job.states.append(read)
    elif op.f == "output" and "records" in op.value and isinstance(op.value["records"], list | None):
        job.outputs.append(read)
    elif op.f == "attempts" and _are_attempts(op.value.get("attempts")):
        job.attempts = list(op.value["attempts"])
    elif op.f == "submit-invalid" and op.value.keys() >= {"flaw", "refusal"}:
        job.invalid_submissions.append(read)
    else:
        raise OperationError(
            op.index,
            f'{op.f} returned {op.value!r}; expected a state with "state" ({", ".join(STATES)} or'
            ' null), an output with "records" (a list or null), or attempts with "attempts" (a list)',
        )


def _are_attempts(value: Any) -> bool:
    return is_list(value) and all(
        isinstance(attempt, dict) and attempt.keys() >= Attempt.__required_keys__ for attempt in value
    )
