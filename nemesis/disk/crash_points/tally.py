"""Counts of the crash points that were seen and tried, in one run or in many."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from itertools import chain
from typing import Any

# "recovery" is a start after a crash, and "start" one after a clean shutdown.
LOAD, RECOVERY, START, SHUTDOWN, FIRST_START = PHASES = (
    "load",
    "recovery",
    "start",
    "shutdown",
    "first-start",
)

# {"phase": str, "point": str, "seen": int, "tried": {kind of crash: int}}
Row = Mapping[str, Any]


class Tally:
    """Counts by (phase, point), in the order in which the points were first seen."""

    def __init__(self, rows: Iterable[Row] = ()) -> None:
        self.seen: Counter[tuple[str, str]] = Counter()
        self.tried: defaultdict[tuple[str, str], Counter[str]] = defaultdict(Counter)
        for row in rows:
            self.seen[row["phase"], row["point"]] += row["seen"]
            self.tried[row["phase"], row["point"]].update(row["tried"])

    def tries(self, phase: str, harms: Collection[str]) -> dict[str, int]:
        """Return how often each crash point of a phase was tried with one of the kinds of crash in `harms`."""
        return {
            point: sum(self.tried[phase, point][harm] for harm in harms)
            for point_phase, point in self.seen
            if point_phase == phase
        }

    def rows(self) -> list[dict[str, Any]]:
        return [
            {"phase": phase, "point": point, "seen": seen, "tried": dict(self.tried[phase, point])}
            for (phase, point), seen in self.seen.items()
        ]


def merged(*runs: Iterable[Row]) -> list[dict[str, Any]]:
    """Add up the crash point counts of several runs, and return the totals as rows."""
    return Tally(chain(*runs)).rows()
