"""Counts the operations that succeeded during faults. If none did, the history says little about fault tolerance."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import chain, pairwise, repeat
from operator import attrgetter
from typing import Any

from crosswind.checkers.history import NEMESIS, FaultWindow, History, HistoryError, Op
from crosswind.checkers.words import listed

SAYS_LITTLE = "so the verdict says little about them"


def under_faults(history: History, *, failed: bool = False) -> tuple[dict[str, Any], list[str]]:
    """Count the operations that ran during faults, and warn if none of them succeeded.

    Return a dict with the counts "faults", "invoked" and "succeeded" (empty without faults), and a list of warnings.
    "invoked" counts the operations that started during a fault. "succeeded" counts those of them that also succeeded
    during a fault.

    failed: whether the history already has a violation. If so, no warning is needed
    """
    faults = _faults(history)
    if not faults:
        return {}, []

    # Count the active faults over time. Each edge is (the start or end of a fault, whether any is active from then on).
    count_changes = []
    for _, start_ns, end_ns in faults:
        count_changes += [(start_ns, 1), (end_ns, -1)]
    active_faults = 0
    edges = []
    for time_ns, change in sorted(count_changes):
        active_faults += change
        edges.append((time_ns, active_faults > 0))

    rows = zip(history.column("process"), history.column("type"), _inside(history.ops, edges), strict=True)
    invoked_in_fault: set[Any] = set()  # the processes whose open operation started during a fault
    invoked = 0
    succeeded = 0
    for process, op_type, is_in_fault in rows:
        if process == NEMESIS:
            continue
        if op_type == "invoke":
            if is_in_fault:
                invoked_in_fault.add(process)
                invoked += 1
        elif process in invoked_in_fault:
            invoked_in_fault.discard(process)
            if is_in_fault and op_type == "ok":
                succeeded += 1

    figures = {"faults": len(faults), "invoked": invoked, "succeeded": succeeded}
    if succeeded or failed:
        return figures, []
    names = listed(sorted({name for name, *_ in faults}))
    return figures, [f"no operation succeeded during the faults ({names}), {SAYS_LITTLE}"]


def exposed(fault: FaultWindow) -> tuple[int, float]:
    """Return the period (start, end) in which a fault affects operations.

    A crash at a crash point, and a scenario, happen while the fault is being injected. Their period therefore runs from
    the start of the injection to the end of the heal.
    """
    if fault.does.at_points or fault.does.is_scenario:
        since_ns, until_ns = fault.inject_ns, fault.healed_ns
    else:
        since_ns, until_ns = fault.injected_ns, fault.heal_ns
    return since_ns, float("inf") if until_ns is None else until_ns


def _inside(ops: Sequence[Op], edges: Sequence[tuple[float, bool]]) -> Iterator[bool]:
    """Yield for each operation whether a fault was active."""
    rows = [0]
    for moment, _ in edges:
        rows.append(bisect_left(ops, moment, rows[-1], key=attrgetter("time_ns")))
    lengths = [end - start for start, end in pairwise([*rows, len(ops)])]
    return chain.from_iterable(map(repeat, [False, *(active for _, active in edges)], lengths))


def _faults(history: History) -> list[tuple[str, float, float]]:
    """Return (name, start, end) for each fault.

    For a history imported from another tool, they come from `history.facts`. Otherwise they come from the nemesis
    operations.
    """
    imported_faults = history.facts.get("faults")
    if imported_faults is None:
        try:
            windows = [(fault.nemesis, *exposed(fault)) for fault in history.faults()]
        except HistoryError:
            # The nemesis operations are malformed, so no fault is known.
            return []
    else:
        windows = [(fault["f"], fault["from_ns"], fault["until_ns"]) for fault in imported_faults]
    return [(name, since, float("inf") if until is None else until) for name, since, until in windows]
