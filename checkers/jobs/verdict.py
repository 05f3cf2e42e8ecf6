"""Judges a history of jobs. A pass needs more than the absence of violations: each job must be accounted for."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from crosswind.checkers.history import History, Op
from crosswind.checkers.jobs.exposure import (
    Exposure,
    Period,
    exposure_of,
    fault_periods,
    first_fault_ns,
    is_mistimed,
    last_heal_ns,
)
from crosswind.checkers.jobs.records import CANCELLED, ENDED, FAILED, STATES, SUCCEEDED, Job, jobs_of
from crosswind.checkers.jobs.rules import violations
from crosswind.checkers.jobs.situations import situations
from crosswind.checkers.verdict import Verdict, conclude
from crosswind.checkers.words import count

NAME = "jobs"
# A stale connection or a timeout may spoil the first read of a few outputs. If it happens to this many jobs, and to
# this share of those that met no fault, the errors probably hide outputs that were not there yet.
MIN_UNREADABLE_JOBS = 3
MIN_UNREADABLE_SHARE = 0.1


def jobs(history: History) -> Verdict:
    """Check that each accepted job ends, and that its output has each record once, or does not exist if it failed."""
    all_jobs = jobs_of(history)
    healed_ns = last_heal_ns(history)
    anomalies = [anomaly for job in all_jobs for anomaly in violations(job, healed_ns)]
    anomalies.sort(key=lambda anomaly: anomaly.time_ns or 0)

    submitted = [job for job in all_jobs if job.submissions]
    succeeded = [job for job in submitted if job.end == SUCCEEDED]
    outcomes = Counter(map(_outcome, submitted))
    record_count = sum(len(job.records) for job in succeeded)
    faults = fault_periods(history)
    exposure = exposure_of(submitted, faults)
    had_faults = bool(faults or history.nemesis_ops)

    vacuous = []
    if not succeeded:
        vacuous.append(
            f"no job succeeded, so no output was checked ({_listed(outcomes) or 'none was submitted'})"
        )
    if had_faults and not exposure.faults:
        vacuous.append(_why_unexposed(exposure))

    unknown: list[str] = []
    if any(map(_exists, submitted)):
        unknown += _no_longer_working(submitted)
        unknown += _unaccounted(submitted)
    if succeeded:
        unknown += _given_up_without_fault(submitted, first_fault_ns(history))
        unknown += _unreadable_after_success(succeeded, faults)

    summary = f"{count(len(submitted), 'job')} ({_listed(outcomes)})"
    summary += f"; {count(record_count, 'record')} came out once each"
    if had_faults:
        summary += f"; {_describe(exposure, len(faults))}"
    if not any(job.is_meant_to_fail and job.end for job in submitted):
        summary += "; no failing task was tried"
    return conclude(
        NAME,
        summary,
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        warnings=[] if anomalies else list(_warnings(submitted, exposure, faults)),
        evidence={
            "jobs": dict(sorted(outcomes.items())),
            "records": record_count,
            "submitted_again": sum(len(job.submissions) > 1 for job in submitted),
            "attempts": sum(len(job.attempts or ()) for job in submitted),
            "running_known_from": "attempts" if exposure.by_attempts else "states",
            "faults_that_met_a_task": exposure.faults,
            "jobs_met_by_a_fault": len(exposure.jobs),
            "situations": situations(all_jobs),
        },
    )


def _outcome(job: Job) -> str:
    if job.end == FAILED and job.is_meant_to_fail:
        return "failed as they should"
    if job.end is not None:
        return job.end
    if job.is_refused:
        return "refused"
    return "unfinished" if _exists(job) else "never arrived"


def _exists(job: Job) -> bool:
    return bool(job.acceptances or job.seen_as(*STATES) or job.shown_outputs)


def _listed(outcomes: Counter[str]) -> str:
    return ", ".join(f"{number:,} {outcome}" for outcome, number in outcomes.most_common())


def _no_longer_working(submitted: Sequence[Job]) -> Iterator[str]:
    """Yield a reason if the final job did not succeed. A scheduler that gives up every job breaks no other rule."""
    for job in submitted:
        if job.is_final and job.end != SUCCEEDED:
            reason = (
                f"the system may no longer work: {job.name} was submitted after all faults,"
                f" and did not succeed ({_outcome(job)})"
            )
            if job.end is not None and any(other.is_meant_to_fail for other in submitted):
                reason += "; check whether a job from `submit_failing` takes other jobs with it"
            yield reason


def _given_up_without_fault(submitted: Sequence[Job], faults_began_ns: float) -> Iterator[str]:
    """Yield a reason if jobs that could have succeeded were given up before any fault.

    A later job has an excuse even if it ran between two faults, since a fault's effects can outlast its heal.
    """
    names = [
        job.name
        for job in submitted
        if job.is_given_up
        and not job.is_final
        and any(read.done.time_ns < faults_began_ns for read in job.seen_as(FAILED, CANCELLED))
    ]
    if names:
        yield (
            f"before any fault, the system gave up {count(len(names), 'job')} that could have succeeded,"
            f" such as {names[0]}; look for the cause in its logs"
        )


def _unreadable_after_success(succeeded: Sequence[Job], faults: Sequence[Period]) -> Iterator[str]:
    """Yield a reason if errors often hide whether a job's output is there when the job has just succeeded."""
    undisturbed = [job for job in succeeded if _was_read_without_fault(job, faults)]
    errors = [error for job in undisturbed if (error := _error_before_first_output(job))]
    if len(errors) >= max(MIN_UNREADABLE_JOBS, MIN_UNREADABLE_SHARE * len(undisturbed)):
        yield (
            f"{len(errors)} of {count(len(undisturbed), 'job')} that met no fault had succeeded before their output"
            f" could be read, such as in #{errors[0].index} ({errors[0].error}); if an output is missing,"
            " `output` must return None"
        )


def _was_read_without_fault(job: Job, faults: Sequence[Period]) -> bool:
    """Return whether no fault was active from a job's submission until a client had read its output."""
    if not job.shown_outputs:
        return False
    submitted_ns = job.submissions[0].invoke.time_ns
    read_ns = min(read.done.time_ns for read in job.shown_outputs)
    return not any(fault.from_ns <= read_ns and submitted_ns <= fault.until_ns for fault in faults)


def _error_before_first_output(job: Job) -> Op | None:
    """Return the error of a read that began after a job's success, and ended before its output was first seen."""
    succeeded_ns = min(read.done.time_ns for read in job.seen_as(SUCCEEDED))
    read_ns = min(read.done.time_ns for read in job.shown_outputs)
    for call in job.output_errors:
        if call.completion and succeeded_ns < call.invoke.time_ns and call.completion.time_ns < read_ns:
            return call.completion
    return None


def _unaccounted(submitted: Sequence[Job]) -> Iterator[str]:
    """Yield a reason for each way in which clients did not look closely enough at some jobs."""
    jobs_by_gap: dict[str, list[str]] = {}
    for job in submitted:
        if gap := _gap(job):
            jobs_by_gap.setdefault(gap, []).append(job.name)
    for gap, names in jobs_by_gap.items():
        yield f"{gap} of {count(len(names), 'job')}, such as {names[0]}"


def _gap(job: Job) -> str | None:
    """Return what no client saw of a job, or None if the job is accounted for."""
    if not _exists(job):
        # The job was refused, or its submission was lost. Somebody must have looked whether it ran all the same.
        last_sent_ns = max((call.completion or call.invoke).time_ns for call in job.submissions)
        was_sought = any(read.invoke.time_ns >= last_sent_ns for read in job.outputs)
        return None if was_sought else "no client looked for the output after the failed submission"

    ends = job.seen_as(*ENDED)
    if not ends:
        return "no client saw the end"
    ended_ns = min(read.done.time_ns for read in ends)
    # A read at the very moment of the end counts as concurrent, so finding nothing then proves nothing.
    was_read = any(
        read.invoke.time_ns > ended_ns
        or (read.invoke.time_ns == ended_ns and (read.records or job.end != SUCCEEDED))
        for read in job.outputs
    )
    return None if was_read else "no client read the output after the end"


def _describe(exposure: Exposure, fault_count: int) -> str:
    faults = f"{exposure.faults} of {count(fault_count, 'fault')}"
    if not exposure.by_attempts:
        return f"{faults} met a job that clients saw running"
    return (
        f"by the system's attempts, {faults} met a running task, {exposure.direct_hits} of them on its worker"
    )


def _why_unexposed(exposure: Exposure) -> str:
    if exposure.by_attempts:
        return "no fault met a running task, by the system's attempts; let each task take longer"
    return "no fault met a job that clients saw running; let each task take longer, and let `state` return 'running'"


def _warnings(submitted: Sequence[Job], exposure: Exposure, faults: Sequence[Period]) -> Iterator[str]:
    # A scheduler may give up on a job, so this is no violation. But its user will want to know.
    given_up = [job for job in submitted if job.is_given_up]
    if given_up:
        yield f"the system gave up {count(len(given_up), 'job')} that could have succeeded, such as {given_up[0].name}"
    mistimed_count = sum(is_mistimed(job, attempt) for job in submitted for attempt in job.attempts or ())
    if mistimed_count:
        yield (
            f"left out {count(mistimed_count, 'attempt')} that began before the job's submission or after its end;"
            " unless a fault has changed a clock, check that the times are from time.time()"
        )
    if exposure.jobs and not any(job.end == SUCCEEDED for job in exposure.jobs):
        yield "no job that met a fault succeeded, so the run does not show that a retry counts each record once"
    if errors := [error for job in submitted for error in _unexplained_output_errors(job, faults)]:
        yield (
            f"while no fault was active, {count(len(errors), 'read')} of a succeeded job's output gave an error and"
            f" could not be judged, such as #{errors[0].index} ({errors[0].error}); if an output is missing,"
            " `output` must return None"
        )


def _unexplained_output_errors(job: Job, faults: Sequence[Period]) -> Iterator[Op]:
    """Yield the errors of reads of an output, if no fault was active since a client last saw the job as succeeded."""
    successes_ns = [read.done.time_ns for read in job.seen_as(SUCCEEDED)]
    for error in (call.completion for call in job.output_errors if call.completion):
        seen_ns = max((time_ns for time_ns in successes_ns if time_ns < error.time_ns), default=None)
        if seen_ns is None:
            continue
        if not any(fault.from_ns <= error.time_ns and seen_ns <= fault.until_ns for fault in faults):
            yield error
