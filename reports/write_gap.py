"""Finds a run's longest time without a successful write. It is only reported, and decides no verdict."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from crosswind.checkers.runs.writes import write_rows
from crosswind.reports import words
from crosswind.reports.context import faults_between
from crosswind.reports.measure import OUTCOMES, Measured, Numbers, phases
from crosswind.reports.spans import fault_end_ns

TITLE = "longest time without a successful write"
# During a scenario, clients that pause for longer after a refusal have stopped trying.
_MAX_RETRY_PAUSE_NS = 500_000_000


class WriteGap(NamedTuple):
    """For how long clients tried to write without a success, and when and under which faults that was."""

    duration_ns: int
    circumstances: str

    def __str__(self) -> str:
        return f"{words.duration(self.duration_ns)}, {self.circumstances}"


def longest_write_gap(measured: Measured) -> WriteGap | None:
    """Return the longest gap; None if no client wrote, or if the history is not that of a run."""
    if measured.problem or not len(measured.table) or "load" not in phases(measured.history):
        return None
    starts_ns, ends_ns, successes_ns = _write_times(measured)
    if not len(starts_ns):
        return None
    idle_from_ns, idle_until_ns = _idle_spans(measured, starts_ns, ends_ns, successes_ns)

    # A gap lies between two neighbouring bounds. Its length is read from a clock that stands still while nobody tries.
    bounds_ns = np.concatenate((starts_ns[:1], successes_ns, ends_ns[-1:]))
    idle_totals_ns = np.concatenate(([0], np.cumsum(idle_until_ns - idle_from_ns)))
    lengths_ns = np.diff(bounds_ns - idle_totals_ns[np.searchsorted(idle_until_ns, bounds_ns, "right")])
    longest = int(lengths_ns.argmax())

    from_ns, until_ns = bounds_ns[longest : longest + 2].tolist()
    from_ns = int(idle_until_ns[idle_from_ns == from_ns].max(initial=from_ns))
    when = f"from {measured.at(from_ns)}"
    if longest == len(successes_ns):
        when += " until the last attempt"
    return WriteGap(int(lengths_ns[longest]), f"{when}; {faults_between(measured, from_ns, until_ns)}")


def _write_times(measured: Measured) -> tuple[Numbers, Numbers, Numbers]:
    """Return when writes began, when they ended, and when they succeeded, each sorted by itself."""
    # Before the load the system still starts. After its recovery, writes only probe single nodes, which may refuse.
    load_ns = phases(measured.history)["load"]
    recovered_ns = phases(measured.history).get("recovered", measured.end_ns)
    starts = []
    ends = []
    successes = []
    for chunk in write_rows(measured.history):
        rows = chunk[(chunk["start_ns"] >= load_ns) & (chunk["start_ns"] <= recovered_ns)]
        starts.append(rows["start_ns"].copy())
        ends.append(np.minimum(rows["end_ns"], measured.end_ns))
        successes.append(rows["end_ns"][measured.table.outcomes(rows) == OUTCOMES.index("ok")])
    return np.sort(np.concatenate(starts)), np.sort(np.concatenate(ends)), np.sort(np.concatenate(successes))


def _idle_spans(
    measured: Measured, starts_ns: Numbers, ends_ns: Numbers, successes_ns: Numbers
) -> tuple[Numbers, Numbers]:
    """Return the starts and the ends of the spans in which no client tried to write."""
    # No write is in flight while as many have ended as have begun.
    is_pause = ends_ns[:-1] < starts_ns[1:]
    from_ns = ends_ns[:-1][is_pause]
    until_ns = starts_ns[1:][is_pause]

    # After a write without success, the load goes on trying even if the history shows none: its clients back off,
    # cannot connect, or wait for reads. Only a scenario makes them rest.
    may_rest = np.zeros(len(from_ns), bool)
    for fault in measured.faults:
        if fault.does.is_scenario:
            may_rest |= (from_ns < fault_end_ns(measured, fault)) & (until_ns > fault.inject_ns)
    is_idle = np.isin(from_ns, successes_ns) | (may_rest & (until_ns - from_ns > _MAX_RETRY_PAUSE_NS))
    return from_ns[is_idle], until_ns[is_idle]
