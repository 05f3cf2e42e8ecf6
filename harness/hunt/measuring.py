"""Measures what a run has cost, so that the hunt can size its later runs (planner/costs.py)."""

from __future__ import annotations

import contextlib
import statistics
import threading
import time
from collections.abc import Sequence

import psutil

from crosswind.checkers.history import History
from crosswind.checkers.runs.leaderships import failovers, observed
from crosswind.checkers.words import NS_PER_S
from crosswind.clusters.machine.usage import read_machine
from crosswind.reports.hunt.journal import Times

_MEMORY_INTERVAL_S = 2.0


def times_of(history: History, began_s: float, ended_s: float) -> Times | None:
    """Return how long the parts of a run took, or None if it had no load."""
    phases = history.facts.get("phases", {})
    if "load" not in phases or "heal" not in phases or not history.ops:
        return None
    faults = [fault for fault in history.faults() if fault.took_effect]
    restarts_ns = [
        fault.healed_ns - fault.heal_ns
        for fault in faults
        if fault.does.restarts and fault.does.outage and fault.heal_ns and fault.healed_ns
    ]

    failovers_ns = []
    takeovers_ns = [leadership.time_ns for leadership in failovers(history, observed(history))]
    for fault in faults:
        during_ns = [at_ns for at_ns in takeovers_ns if fault.inject_ns < at_ns < (fault.heal_ns or 0)]
        if fault.does.deposes and during_ns:
            failovers_ns.append(during_ns[0] - fault.inject_ns)

    return Times(
        start_s=round(phases["load"] / NS_PER_S - began_s, 1),
        load_s=round((phases["heal"] - phases["load"]) / NS_PER_S, 1),
        ending_s=round(ended_s - phases["heal"] / NS_PER_S, 1),
        failover_s=_median_s(failovers_ns),
        restart_s=_median_s(restarts_ns),
        nodes_s=round((history.ops[0].time_ns - phases["start"]) / NS_PER_S, 1),
    )


def _median_s(durations_ns: Sequence[int]) -> float | None:
    return round(statistics.median(durations_ns) / NS_PER_S, 1) if durations_ns else None


class MemoryWatch:
    """Watches the memory of this process's descendants, which include the nodes, until the process ends.

    peak_share: the largest share that they have used of the memory that was available to them
    """

    def __init__(self) -> None:
        self.peak_share = 0.0
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        while True:
            time.sleep(_MEMORY_INTERVAL_S)
            used_bytes = 0
            for process in psutil.Process().children(recursive=True):
                with contextlib.suppress(psutil.Error):  # The process may have ended meanwhile.
                    used_bytes += process.memory_info().rss
            available_bytes = max(1, used_bytes + read_machine().free_bytes)
            self.peak_share = max(self.peak_share, round(used_bytes / available_bytes, 3))
