"""Finds the faults that met a running task. If none did, a run says nothing about a scheduler's fault tolerance."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from crosswind.checkers.history import History
from crosswind.checkers.jobs.records import ENDED, RUNNING, Attempt, Job

# How far the clock of the system's attempts may differ from the run's.
CLOCK_TOLERANCE_NS = 100_000_000


class Period(NamedTuple):
    """A time in which a fault was active.

    nodes:       those that it hit, if they are known
    injected_ns: when its injection had ended, if that is known. Before then, it may not have been in effect yet
    """

    from_ns: float
    until_ns: float
    nodes: tuple[str, ...] = ()
    injected_ns: int | None = None


class Execution(NamedTuple):
    """An attempt, and the time in which it ran."""

    attempt: Attempt
    from_ns: int
    until_ns: int


@dataclass(frozen=True)
class Exposure:
    """How much running work the faults met.

    by_attempts: whether this is known from the system's attempts. Otherwise it is from when clients saw jobs running
    faults:      how many faults met a running task
    direct_hits: how many of them hit the very worker of such a task; known only from attempts
    jobs:        the jobs that were met
    """

    by_attempts: bool
    faults: int
    direct_hits: int
    jobs: list[Job]


def fault_periods(history: History) -> list[Period]:
    """Return the faults that took effect, from the start of each injection to the start of its heal."""
    imported_faults = history.facts.get("faults")
    if imported_faults is not None:
        return [Period(fault["from_ns"], _or_never(fault["until_ns"])) for fault in imported_faults]
    return [
        Period(fault.inject_ns, _or_never(fault.heal_ns), fault.nodes, fault.injected_ns)
        for fault in history.faults()
        if fault.took_effect
    ]


def first_fault_ns(history: History) -> float:
    """Return when the first fault began, even one without a proven effect: infinity if there was none."""
    starts = [period.from_ns for period in fault_periods(history)]
    starts += [op.time_ns for op in history.nemesis_ops]
    return min(starts, default=math.inf)


def last_heal_ns(history: History) -> float:
    """Return from when on no fault was active: infinity if one was never healed."""
    if history.facts.get("still_harmed"):
        return math.inf
    if history.facts.get("faults") is not None:
        ends = [period.until_ns for period in fault_periods(history)]
    else:
        ends = [_or_never(fault.healed_ns) for fault in history.faults()]
    return max(ends, default=-math.inf)


def exposure_of(jobs: Sequence[Job], faults: Sequence[Period]) -> Exposure:
    by_attempts = any(executions(job, faults) for job in jobs)
    meeting_faults = set()
    hitting_faults = set()
    met_jobs = {}
    for job in jobs:
        job_executions = executions(job, faults)
        for number, fault in enumerate(faults):
            workers = [
                execution.attempt["worker"] for execution in job_executions if _was_met(execution, fault)
            ]
            is_met = bool(workers) if by_attempts else _was_seen_running(job, fault)
            if is_met:
                meeting_faults.add(number)
                met_jobs[job.name] = job
            if set(workers) & set(fault.nodes):
                hitting_faults.add(number)
    return Exposure(by_attempts, len(meeting_faults), len(hitting_faults), list(met_jobs.values()))


def executions(job: Job, faults: Sequence[Period]) -> list[Execution]:
    """Return those of a job's attempts whose start is known, in the order of their starts."""
    found = []
    for attempt in job.attempts or ():
        started_ns = attempt["started_ns"]
        if started_ns is None or is_mistimed(job, attempt):
            continue
        ended_ns = attempt["ended_ns"]
        if ended_ns is None:
            ended_ns = _interrupted_ns(job, attempt, started_ns, faults)
        found.append(Execution(attempt, started_ns, ended_ns))
    return sorted(found, key=lambda execution: execution.from_ns)


def is_mistimed(job: Job, attempt: Attempt) -> bool:
    """Return whether an attempt began before its job was submitted, or after clients had seen the job end.

    Its times are then from a wrong clock, or the attempt was needless. Either way it proves nothing about a fault.
    """
    started_ns = attempt["started_ns"]
    if started_ns is None:
        return False
    submitted_ns = min((call.invoke.time_ns for call in job.submissions), default=-math.inf)
    over_ns = min((read.done.time_ns for read in job.seen_as(*ENDED)), default=math.inf)
    return not submitted_ns - CLOCK_TOLERANCE_NS <= started_ns <= over_ns + CLOCK_TOLERANCE_NS


def _interrupted_ns(job: Job, attempt: Attempt, started_ns: int, faults: Sequence[Period]) -> int:
    """Return until when an attempt without an end ran: until the next fault on its worker.

    If the task was tried again before that fault, or the job had ended, something else has ended the attempt. Then
    only its start is certain.
    """
    starts_of_task = [
        other["started_ns"] or 0 for other in job.attempts or () if other["task"] == attempt["task"]
    ]
    signs_of_end = [start_ns for start_ns in starts_of_task if start_ns > started_ns]
    signs_of_end += [read.done.time_ns for read in job.seen_as(*ENDED)]
    over_ns = min(signs_of_end, default=math.inf)
    hits = [
        int(fault.from_ns)
        for fault in faults
        if attempt["worker"] in fault.nodes and started_ns <= fault.from_ns <= over_ns
    ]
    return min(hits, default=started_ns)


def _was_met(execution: Execution, fault: Period) -> bool:
    """Return whether an attempt ran while a fault was in effect."""
    in_effect_ns = fault.from_ns
    # An attempt that came to its end during the injection may have escaped the fault.
    if execution.attempt["ended_ns"] is not None and fault.injected_ns is not None:
        in_effect_ns = fault.injected_ns
    return execution.from_ns <= fault.until_ns and execution.until_ns >= in_effect_ns


def _was_seen_running(job: Job, fault: Period) -> bool:
    """Return whether the job had begun to run when the fault ended, and still ran after the fault had begun."""
    reads = job.seen_as(RUNNING)
    had_begun = any(read.done.time_ns <= fault.until_ns for read in reads)
    still_ran = any(read.invoke.time_ns >= fault.from_ns for read in reads)
    return had_begun and still_ran


def _or_never(time_ns: int | None) -> float:
    return math.inf if time_ns is None else time_ns
