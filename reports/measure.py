"""The statistics of a run: its operations by outcome, their latency, and its time axis.

The terminal and the HTML report use the same statistics.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from crosswind.checkers.history import Call, FaultWindow, History, HistoryError
from crosswind.checkers.online.stored import StoredOps, table_of
from crosswind.checkers.online.table import OPEN, CallTable
from crosswind.checkers.online.table import OUTCOMES as OUTCOMES  # noqa: PLC0414
from crosswind.checkers.online.table import outcome_of as outcome_of  # noqa: PLC0414
from crosswind.checkers.runs.progress import has_leaders
from crosswind.checkers.shared import part_of
from crosswind.checkers.verdict import Verdict
from crosswind.reports import words
from crosswind.reports.attempts import AttemptSpan, attempt_spans
from crosswind.reports.listed import listed_calls

# The time axis of a run without any evidence.
LEAST_NS = 1_000_000
# Percentiles and plots of more calls with one outcome are made from a sample of about this size.
SAMPLE = 500_000
_NEVER = -1
Numbers = NDArray[np.int64]


def _no_numbers() -> Numbers:
    return np.empty(0, np.int64)


@dataclass(frozen=True)
class Measured:
    """A history in which each invocation is paired with its completion. Times are nanoseconds on the run's clock.

    start_ns, end_ns: the start and end of the run, at least a millisecond apart
    timed:  whether the operations have times, not only an order
    calls:  the client operations, in order of invocation. For a long run, only those that its report lists
    table:  the times and outcomes of all calls
    starts_ns: the time at which each call began
    took_ns: the duration of each call; -1 if the call never completed
    outcomes: each call's outcome, as an index into OUTCOMES
    counts: the number of all calls by outcome; a call that never completed counts as info
    faults: the faults in order of injection, with the names that reports show, such as "kill:api"
    problem: why invocations and completions cannot be paired, or None. If it is set, `calls` and `faults` are empty
    """

    history: History
    start_ns: int
    end_ns: int
    calls: Sequence[Call] = ()
    starts_ns: Numbers = field(default_factory=_no_numbers)
    took_ns: Numbers = field(default_factory=_no_numbers)
    outcomes: Numbers = field(default_factory=_no_numbers)
    counts: dict[str, int] = field(default_factory=dict)
    faults: Sequence[FaultWindow] = ()
    problem: str | None = None
    timed: bool = True
    table: CallTable = field(default_factory=lambda: CallTable.of(()))

    @property
    def duration_ns(self) -> int:
        return self.end_ns - self.start_ns

    @cached_property
    def by_index(self) -> dict[int, Call]:
        """Return {history index: call}. Each call is listed under both its invocation's and its completion's index."""
        by_completion = {call.completion.index: call for call in self.calls if call.completion is not None}
        return by_completion | {call.invoke.index: call for call in self.calls}

    @cached_property
    def events(self) -> list[dict[str, Any]]:
        """Return every node's events in order of time."""
        return all_events(self.history)

    @cached_property
    def attempts(self) -> list[AttemptSpan]:
        """Return the attempts of the jobs' tasks; an empty list if the run has other workloads."""
        # This test saves a pass over the whole history, which is slow for a long run.
        has_attempts = any(f.rpartition("/")[2] == "attempts" for f in self.table.functions("ok"))
        return attempt_spans(self.history) if has_attempts else []

    @property
    def nodes(self) -> list[str]:
        """Return the control-plane nodes in their recorded order. If none are recorded, use those with an event log."""
        return [str(node) for node in self.history.facts.get("nodes") or sorted(self.history.events)]

    @property
    def own_workload(self) -> bool:
        """Return whether the operations are the user's own, so that their names and values may mean anything."""
        return bool(self.history.facts.get("own_workload"))

    def of(self, workload: str) -> Measured:
        """Return the measurements of one workload, on the whole run's time axis. For "", return the whole run."""
        if not workload:
            return self
        # The class is frozen, so the cache goes directly into the instance's dictionary, as with `cached_property`.
        cached_parts: dict[str, Measured] = vars(self).setdefault("_parts", {})
        if workload not in cached_parts:
            part = measure(part_of(self.history, workload))
            cached_parts[workload] = replace(part, start_ns=self.start_ns, end_ns=self.end_ns)
        return cached_parts[workload]

    def describe(self, call: Call, most: int = 200) -> str:
        """Describe one of the run's operations in at most `most` characters."""
        return words.describe_call(call, most, own=self.own_workload)

    def at(self, ns: int) -> str:
        """Format a time as seconds since the run began, such as "12.345 s". Return "" if the history has no times."""
        return f"{(ns - self.start_ns) / 1e9:.3f} s" if self.timed else ""

    def took(self, ns: int) -> str:
        """Format a duration, such as "12.3 ms". Return "" if the history has no times."""
        return words.duration(ns) if self.timed else ""


def outcome(call: Call) -> str:
    """Return a call's outcome, one of OUTCOMES."""
    return outcome_of(call.type, call.completion.error if call.completion is not None else None)


def measure(history: History, time_zero_ns: int | None = None, verdicts: Sequence[Verdict] = ()) -> Measured:
    """Measure a history, even an incomplete or contradictory one.

    time_zero_ns: the start of a run without phases
    verdicts:     decide which calls of a long run are listed
    """
    ops = history.ops
    calls: list[Call] = []
    faults: list[FaultWindow] = []
    table = CallTable.of(())
    problem = None
    try:
        # This is one assignment, so that both `table` and `faults` stay empty if either cannot be read.
        table, faults = table_of(history), _faults(history)
        # StoredOps are the operations of a long run, which stay on disk. Only some of its calls are listed.
        # Anomalies in event logs name their operations by log index, so with event logs any call may be needed.
        if isinstance(ops, StoredOps) and not history.events:
            calls = listed_calls(ops, verdicts)
        else:
            calls = list(history.calls())
    except HistoryError as error:
        problem = str(error)

    # `table` has a row for every call of the run, and gives the counts. But the arrays of times and outcomes must have
    # exactly one row for each item of `calls`. A long run lists only some calls, so it needs a second table of those.
    # If the calls could not be read, `calls` is empty, and no row is taken.
    listed_table = CallTable.of(calls) if isinstance(ops, StoredOps) else table
    rows = listed_table.part(0, len(calls))
    start_ns, end_ns = _time_range(history, time_zero_ns)
    return Measured(
        history=history,
        start_ns=start_ns,
        end_ns=end_ns,
        calls=calls,
        starts_ns=rows["start_ns"],
        took_ns=np.where(rows["end_ns"] == OPEN, _NEVER, rows["end_ns"] - rows["start_ns"]),
        outcomes=listed_table.outcomes(rows),
        counts={outcome: table.functions(outcome).total() for outcome in OUTCOMES},
        faults=faults,
        problem=problem,
        timed=_has_times(history),
        table=table,
    )


def _has_times(history: History) -> bool:
    """Tell whether a history has real times. If a file has none, its reader uses each operation's index as its time."""
    ops = history.ops
    if isinstance(ops, StoredOps) or len(ops) < 2:
        return True
    return any(op.time_ns != index for index, op in enumerate(ops))


def _faults(history: History) -> list[FaultWindow]:
    """Return the faults that Crosswind recorded or, for an imported history, the faults that the importer found."""
    imported_faults = history.facts.get("faults")
    if imported_faults is None:
        steps = [op.value for op in history.nemesis_ops if isinstance(op.value, dict)]
        # A fault that was aimed at a role is shown with that role, as in "kill:api".
        aim_suffixes = {step.get("step"): f":{step['aim']}" for step in steps if step.get("aim")}
        return [_as_shown(history, fault, aim_suffixes.get(fault.step, "")) for fault in history.faults()]
    return [
        FaultWindow(
            step=step,
            nemesis=fault["f"],
            target="",
            nodes=(),
            inject_ns=fault["from_ns"],
            injected_ns=fault["from_ns"],
            heal_ns=fault["until_ns"],
            healed_ns=fault["until_ns"],
            took_effect=False,
            evidence={},
        )
        for step, fault in enumerate(imported_faults)
    ]


def _as_shown(history: History, fault: FaultWindow, aim_suffix: str) -> FaultWindow:
    """Return a fault with the names that reports show. aim_suffix: such as ":api", or "" """
    target = words.target(fault.target, leaders=has_leaders(history))
    summary = fault.summary
    if summary.startswith(fault.target):
        summary = target + summary.removeprefix(fault.target)
    return replace(fault, nemesis=fault.nemesis + aim_suffix, target=target, summary=summary)


def _time_range(history: History, time_zero_ns: int | None) -> tuple[int, int]:
    """Return the run's start and end: from its phases, or else from its operations and events."""
    phase_starts = phases(history)
    ops = history.ops
    times_ns = [
        *phase_starts.values(),
        *(ops.digest.span_ns if isinstance(ops, StoredOps) else [op.time_ns for op in ops]),
    ]
    if not phase_starts:
        times_ns += [event["time_ns"] for event in all_events(history)]
    start_ns = phase_starts.get("start", time_zero_ns)
    if start_ns is None:
        start_ns = min(times_ns, default=0)
    return start_ns, max([start_ns + LEAST_NS, *times_ns])


def phases(history: History) -> dict[str, int]:
    """Return when each phase of the run began, in order of time."""
    starts_ns = {
        str(name): int(ns) for name, ns in (history.facts.get("phases") or {}).items() if ns is not None
    }
    return dict(sorted(starts_ns.items(), key=lambda item: item[1]))


def all_events(history: History) -> list[dict[str, Any]]:
    """Return every node's events in order of time."""
    events = [
        event
        for boots in history.events.values()
        for boot in boots
        for event in boot
        if isinstance(event.get("time_ns"), int)
    ]
    return sorted(events, key=lambda event: event["time_ns"])


@dataclass(frozen=True, slots=True)
class Bin:
    """An interval of time, with figures about the operations that completed in it.

    counts:      the number of these operations for each type of outcome
    percentiles: the p50, p95 and p99 latency of the successful operations, in ns; empty if none succeeded
    """

    start_ns: int
    end_ns: int
    counts: dict[str, int]
    percentiles: dict[int, int]


def completions(measured: Measured) -> Iterator[tuple[Numbers, Numbers, Numbers]]:
    """Yield chunks of all completed operations: when each ended, how long it took, and its position in OUTCOMES."""
    for rows in measured.table.chunks():
        ends_ns = rows["end_ns"]
        is_completed = ends_ns != OPEN
        if is_completed.any():
            yield (
                ends_ns[is_completed],
                (ends_ns - rows["start_ns"])[is_completed],
                measured.table.outcomes(rows)[is_completed],
            )


def completed(measured: Measured, outcome: str | None = None) -> tuple[Numbers, Numbers]:
    """Return the end times and latencies of the completed operations. If there are very many, return an even sample.

    outcome: include only the operations with this outcome
    """
    step = 1 + measured.table.functions(outcome).total() // SAMPLE
    # The lists begin with an empty array, since `np.concatenate` fails on an empty list.
    ends = [_no_numbers()]
    took = [_no_numbers()]
    for ends_ns, took_ns, outcomes in completions(measured):
        positions = np.arange(len(outcomes))
        if outcome is not None:
            positions = positions[outcomes == OUTCOMES.index(outcome)]
        sample = positions[::step]
        ends.append(ends_ns[sample])
        took.append(took_ns[sample])
    return np.concatenate(ends), np.concatenate(took)


def bins(measured: Measured, width_ns: int) -> list[Bin]:
    """Divide the run into intervals of `width_ns`, and return their statistics. The last interval may be shorter."""
    edges = [*range(measured.start_ns, measured.end_ns, width_ns), measured.end_ns]
    # An operation that completes at the very end of the run belongs to the last interval.
    limits = [*edges[:-1], measured.end_ns + 1]

    # Count the completions in a table with a column for each outcome, and a row for each interval. Its first row is for
    # the time before the run, and its last row for the time after it.
    counts = np.zeros((len(limits) + 1, len(OUTCOMES)), np.int64)
    for ends_ns, _, outcomes in completions(measured):
        # `cells` has each completion's position in the flattened table: its row times the row length, plus its column.
        cells = np.searchsorted(limits, ends_ns, "right") * len(OUTCOMES) + outcomes
        counts += np.bincount(cells, minlength=counts.size).reshape(counts.shape)

    # Sort the latencies by their end times, so that those of one interval are a slice.
    ok_ends_ns, latencies_ns = completed(measured, "ok")
    latencies_ns = latencies_ns[np.argsort(ok_ends_ns)]
    slice_starts = np.searchsorted(np.sort(ok_ends_ns), limits).tolist()

    intervals = []
    for index, (start_ns, end_ns) in enumerate(pairwise(edges)):
        counts_by_outcome = dict(zip(OUTCOMES, counts[index + 1].tolist(), strict=True))
        interval_latencies_ns = np.sort(latencies_ns[slice_starts[index] : slice_starts[index + 1]])
        intervals.append(Bin(start_ns, end_ns, counts_by_outcome, _percentiles(interval_latencies_ns)))
    return intervals


def _percentiles(ordered: Numbers) -> dict[int, int]:
    return {per_cent: int(percentile(ordered, per_cent)) for per_cent in (50, 95, 99) if len(ordered)}


def percentile(ordered: Sequence[int] | Numbers, per_cent: float) -> int:
    """Return the percentile by nearest rank. `ordered` has at least one value."""
    return ordered[max(0, math.ceil(len(ordered) * per_cent / 100) - 1)]


def nice_width_ns(duration_ns: int, most: int) -> int:
    """Return the smallest round width (0.1 s, 0.2 s, 0.5 s, 1 s …) that divides a duration into at most `most` bins."""
    size_ns = 100_000_000
    while True:
        for factor in (1, 2, 5):
            if duration_ns <= factor * size_ns * most:
                return factor * size_ns
        size_ns *= 10
