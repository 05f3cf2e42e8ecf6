"""Shows the times of a user's Raft (checkers/raft/times.py) beside their limits, for one run or for several."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median
from typing import NamedTuple

from crosswind.checkers.history import HistoryError
from crosswind.checkers.raft.times import LEADER_LIMIT_MS, REPLICATION_LIMIT_MS, Times, times
from crosswind.reports.stored.record import Run

# Of more times, the terminal shows only the median and the longest.
MAX_LISTED = 8


class TimeRow(NamedTuple):
    """One kind of time, as texts."""

    name: str
    limit: str
    measured: str


def times_of(run: Run) -> Times | None:
    """Return the times of a stored run. A damaged run has none; its verdict names the damage."""
    recording = run.history.raft
    try:
        return times(run.history, recording) if recording else None
    except HistoryError:
        return None


def time_rows(runs: Sequence[Times | None], *, lists_all_failovers: bool = False) -> list[TimeRow]:
    """Describe the times of these runs together."""
    timed = [run for run in runs if run]
    if not timed:
        return []
    first_leaders = _describe([run["first_leader_ms"] for run in timed], LEADER_LIMIT_MS)

    failovers_ms = [time_ms for run in timed for time_ms in run["failovers_ms"]]
    failovers = _describe(failovers_ms, LEADER_LIMIT_MS, lists_all=lists_all_failovers)
    if untimed := sum(run["untimed_failovers"] for run in timed):
        failovers += f"; not timed: {untimed:,} in a scenario or without a majority"

    replications_ms = [time_ms for run in timed for time_ms in run["replications_ms"]]
    replications = _describe(replications_ms, REPLICATION_LIMIT_MS)
    if untimed := sum(run["untimed_writes"] for run in timed):
        replications += f"; not timed: {untimed:,} around faults"
    if replications_ms and any(run["are_upper_bounds"] for run in timed):
        replications += "; upper bounds, since `operation` does not name each write"

    return [
        TimeRow("first leader", _duration(LEADER_LIMIT_MS), first_leaders),
        TimeRow("failover", _duration(LEADER_LIMIT_MS), failovers),
        TimeRow("write on all followers", _duration(REPLICATION_LIMIT_MS), replications),
    ]


def _describe(times_ms: Sequence[float], limit_ms: float, *, lists_all: bool = False) -> str:
    if lists_all or len(times_ms) <= MAX_LISTED:
        text = ", ".join(map(_duration, times_ms)) or "none"
    else:
        text = (
            f"median {_duration(median(times_ms))}, longest {_duration(max(times_ms))} of {len(times_ms):,}"
        )
    if late_count := sum(time_ms > limit_ms for time_ms in times_ms):
        text += f"; {late_count:,} OVER THE LIMIT"
    return text


def _duration(time_ms: float) -> str:
    return f"{time_ms:.0f} ms" if time_ms < 1000 else f"{round(time_ms / 1e3, 1):g} s"
