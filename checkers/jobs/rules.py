"""The violations that one job can show. Each names the fewest operations that prove it.

A read contradicts an operation only if that had ended before the read began. A submission with an unknown outcome may
take effect at any time, or never. But once a client has seen its job, the job counts as accepted.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from crosswind.checkers.history import Call, Op
from crosswind.checkers.jobs.records import (
    CANCELLED,
    ENDED,
    FAILED,
    PENDING,
    RUNNING,
    STATES,
    SUCCEEDED,
    Answered,
    Job,
)
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import asker, count, listed, literal

MAX_RECORDS_NAMED = 5


def violations(job: Job, healed_ns: float) -> list[Anomaly]:
    """Return the first violation of each kind. healed_ns: when the last fault was healed"""
    if accepted := next(_accepted_invalid(job), None):
        return [accepted]
    # The other rules would only repeat that the job should not be there.
    if unasked := next(_unasked_job(job), None):
        return [unasked]

    first_of_kind: dict[str, Anomaly] = {}
    for anomaly in (
        *_wrong_records(job),
        *_output_of_failure(job),
        *_missing_output(job),
        *_lost_job(job),
        *_wrong_states(job),
        *_stuck_job(job, healed_ns),
        *_ignored_cancel(job),
        *_given_up(job, healed_ns),
    ):
        first_of_kind.setdefault(anomaly.kind, anomaly)
    return list(first_of_kind.values())


def _unasked_job(job: Job) -> Iterator[Anomaly]:
    """Yield each read that shows the job although no submission can have taken effect by then."""
    for read in sorted([*job.seen_as(*STATES), *job.shown_outputs], key=lambda read: read.done.time_ns):
        sent = [call for call in job.submissions if call.invoke.time_ns <= read.done.time_ns]
        if not sent:
            message = (
                f"{_saw(job, read)}, but nobody had submitted {job.name}. If it is left from an earlier run, start"
                " with empty data. For an unknown job, `state` and `output` must return None"
            )
            yield _anomaly("phantom-job", message, read)
        elif all(call.type == "fail" for call in sent):
            refusal = sent[0].completion
            reason = f" ({refusal.error})" if refusal is not None and refusal.error else ""
            message = f"{_name(sent[0].invoke)} of {job.name} was refused{reason}, but {_saw(job, read)}"
            yield _anomaly("refused-job-exists", message, read, *sent)


def _wrong_records(job: Job) -> Iterator[Anomaly]:
    """Yield the ways in which outputs differ from the job's records."""
    expected = _counted(job.records)
    right_reads = [read for read in job.shown_outputs if _counted(read.records) == expected]
    for read in job.shown_outputs:
        actual = _counted(read.records)
        if actual == expected:
            continue
        differences = {
            "lost-record": ("lacks {}", expected - actual),
            "doubled-record": (
                "has {} more than once",
                [key for key in actual - expected if key in expected],
            ),
            "foreign-record": (
                "has {}, which the job was not given",
                [key for key in actual if key not in expected],
            ),
        }
        earlier = _first_before(right_reads, read)
        for kind, (wording, keys) in differences.items():
            if not keys:
                continue
            difference = wording.format(_records(list(keys)))
            if earlier is None:
                submission = next(call for call in job.submissions if call.type != "fail")
                message = (
                    f"{_name_with_asker(read)} of {job.name} {difference};"
                    f" {_name(submission.invoke)} gave it {job.records}"
                )
                yield _anomaly(kind, message, read, submission)
            else:
                message = (
                    f"{_name_with_asker(read)} of {job.name} {difference};"
                    f" the earlier {_name(earlier.invoke)} was right"
                )
                yield _anomaly("changed-output", message, read, earlier)


def _output_of_failure(job: Job) -> Iterator[Anomaly]:
    """Yield an anomaly if a job that failed, or had to fail, looks like a success."""
    outputs = job.shown_outputs
    failures = job.seen_as(FAILED, CANCELLED)
    signs_of_success = [*job.seen_as(SUCCEEDED), *outputs]
    if outputs and failures:
        message = f"{_saw(job, failures[0])}, so it must have no output, but {_saw(job, outputs[0])}"
        yield _anomaly("output-of-failed-job", message, outputs[0], failures[0])
    elif job.is_meant_to_fail and signs_of_success:
        submission = job.submissions[0]
        read = signs_of_success[0]
        message = (
            f"{_name(submission.invoke)} gave {job.name} a task that always fails, but {_saw(job, read)}"
        )
        yield _anomaly("ignored-failure", message, read, submission)


def _missing_output(job: Job) -> Iterator[Anomaly]:
    """Yield the first read that finds no output after a client has seen the output, or the job's success."""
    # Only a broken job is seen both to succeed and to fail. `_wrong_states` reports that.
    if job.seen_as(FAILED, CANCELLED):
        return
    empty_reads = [read for read in job.outputs if not read.records]
    for kind, proofs in (("changed-output", job.shown_outputs), ("missing-output", job.seen_as(SUCCEEDED))):
        if pair := _first_in_order(proofs, empty_reads):
            yield _contradiction(kind, job, *pair)
            return


def _lost_job(job: Job) -> Iterator[Anomaly]:
    proofs = [*job.acceptances, *job.seen_as(*STATES), *job.shown_outputs]
    if pair := _first_in_order(proofs, job.seen_as(None)):
        yield _contradiction("lost-job", job, *pair)


def _wrong_states(job: Job) -> Iterator[Anomaly]:
    """Yield an anomaly if a job's state goes back, or if the job ends in two ways."""
    for later_states, earlier_states in ((ENDED, (PENDING, RUNNING)), ((RUNNING,), (PENDING,))):
        if pair := _first_in_order(job.seen_as(*later_states), job.seen_as(*earlier_states)):
            yield _contradiction("job-went-back", job, *pair)

    # An end is final, so two different ones are wrong in either order.
    ends = job.seen_as(*ENDED)
    if other := next((read for read in ends if read.state != ends[0].state), None):
        message = f"{_saw(job, ends[0])}, but {_saw(job, other)}; a job ends only once"
        yield _anomaly("two-endings", message, other, ends[0])


def _stuck_job(job: Job, healed_ns: float) -> Iterator[Anomaly]:
    """Yield an anomaly if a job had not ended when its time was up, and was not seen to end later."""
    if job.end is not None:
        return
    for read in job.seen_as(PENDING, RUNNING):
        waited_s = read.invoke.value.get("waited_s")
        if waited_s and read.invoke.time_ns - waited_s * 1e9 >= healed_ns:
            submission = next(call for call in job.submissions if call.type != "fail")
            message = (
                f"{job.name} of {_name(submission.invoke)} never ended: {_name(read.invoke)} found it"
                f" {read.state}, after {waited_s:g} s without faults (catch_up_s)"
            )
            yield _anomaly("stuck-job", message, read, submission)


def _accepted_invalid(job: Job) -> Iterator[Anomaly]:
    for answer in job.invalid_submissions:
        if answer.done.value["refusal"] is None:
            message = (
                f"{_name_with_asker(answer)} of {job.name} was accepted, with {answer.done.value['flaw']}"
            )
            yield _anomaly("invalid-job-accepted", message, answer)


def _ignored_cancel(job: Job) -> Iterator[Anomaly]:
    for read in job.seen_as(PENDING, RUNNING):
        if read.invoke.f == "cancel" and not read.done.value.get("is_too_late"):
            yield _anomaly("ignored-cancel", f"{_saw(job, read)}, although it was not publishing yet", read)


def _given_up(job: Job, healed_ns: float) -> Iterator[Anomaly]:
    """Yield an anomaly if a job was given up although the system had promised to run it, and could."""
    if job.max_attempts is None:
        return
    for read in job.seen_as(CANCELLED):
        if not any(call.type != "fail" and call.invoke.time_ns <= read.done.time_ns for call in job.cancels):
            yield _anomaly("given-up-job", f"{_saw(job, read)}, but no client had cancelled it", read)

    if job.end != FAILED or job.is_meant_to_fail or job.attempts is None:
        return
    read = job.seen_as(FAILED)[0]
    attempts = max(job.attempts_by_task.values(), key=len, default=[])
    fault_free_count = sum((attempt["started_ns"] or 0) > healed_ns for attempt in attempts)
    if len(attempts) < job.max_attempts:
        reason = f"no task had more than {len(attempts)} of its {job.max_attempts} attempts"
    elif fault_free_count > job.max_attempts / 2:
        # Faults may use up most attempts, and their effects may outlast them for a few more.
        reason = f"{fault_free_count} attempts of {attempts[0]['task']} met no fault"
    else:
        return
    yield _anomaly("given-up-job", f"{_saw(job, read)}, although its program is correct and {reason}", read)


def _first_before(candidates: Sequence[Answered], read: Answered) -> Answered | None:
    return next((candidate for candidate in candidates if candidate.precedes(read)), None)


def _first_in_order(
    proofs: Sequence[Answered], reads: Sequence[Answered]
) -> tuple[Answered, Answered] | None:
    """Return the proof that ended first, and the first of the reads that began after it; or None."""
    if not proofs:
        return None
    proof = min(proofs, key=lambda proof: proof.done.time_ns)
    return next(((proof, read) for read in reads if proof.precedes(read)), None)


def _contradiction(kind: str, job: Job, earlier: Answered, later: Answered) -> Anomaly:
    return _anomaly(kind, f"{_saw(job, earlier)}, but later {_saw(job, later)}", later, earlier)


def _anomaly(kind: str, message: str, read: Answered, *others: Answered | Call) -> Anomaly:
    indices = sorted(operation.invoke.index for operation in (read, *others))
    return Anomaly(kind, message, ops=tuple(indices), time_ns=read.done.time_ns)


def _saw(job: Job, read: Answered) -> str:
    """Say what an operation showed, such as "state #9 (process 2, at node-1) showed j7 as running"."""
    name = _name_with_asker(read)
    if read.invoke.f == "submit":
        return f"{name} of {job.name} was accepted"
    if read.invoke.f != "output":
        return (
            f"{name} showed {job.name} as {read.state}" if read.state else f"{name} found no job {job.name}"
        )
    if read.records:
        return f"{name} showed {_records(list(_counted(read.records).elements()))} for {job.name}"
    return f"{name} found no output of {job.name}"


def _name(op: Op) -> str:
    return f"{op.f} #{op.index}"


def _name_with_asker(read: Answered) -> str:
    return f"{_name(read.invoke)} ({asker(Call(read.invoke, read.done))})"


def _counted(records: Sequence[Any]) -> Counter[str]:
    """Count records by their JSON text, since a broken system may return values that cannot be hashed."""
    return Counter(json.dumps(record, default=str) for record in records)


def _records(keys: Sequence[str]) -> str:
    """Name some records, such as "the records 700 and 701". keys: as `_counted` makes them"""
    names = [literal(json.loads(key)) for key in keys[:MAX_RECORDS_NAMED]]
    if len(keys) > MAX_RECORDS_NAMED:
        names.append(count(len(keys) - MAX_RECORDS_NAMED, "other"))
    return f"the record{'s' if len(keys) > 1 else ''} {listed(names)}"
