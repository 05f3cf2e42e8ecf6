"""Waits for an application to repair a difference by itself, as when a timer removes a row that a request has left."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager

from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.comparison import Match
from crosswind.harness.explore.state import Difference, State

# How long the stores must stay unchanged after a repair. The timer that has made it may go on to do harm.
_AFTER_REPAIR_S = 0.5


class Repairs:
    """What the application repairs by itself after the trials of one case.

    tables: the tables in which a repair was seen. Each later trial in which one of them differs waits for its repair
    """

    def __init__(self, watch_s: float) -> None:
        self.tables: set[str] = set()
        self._watch_s = watch_s
        # The tables of a new finding, and how long the next wait gives them.
        self._examined_tables: Collection[str] = ()
        self._examining_s = 0.0

    @contextmanager
    def examining(self, tables: Collection[str], seconds: float) -> Iterator[None]:
        """Let the first wait within the block find out whether the application repairs these tables too."""
        self._examined_tables = tables
        self._examining_s = seconds
        try:
            yield
        finally:
            self._examined_tables = ()

    def awaited(self, match: Match) -> set[str]:
        return repairable_tables(match.differences) & self.tables.union(self._examined_tables)

    def wait(self, bench: Bench, state: State, compare: Callable[[State], Match]) -> tuple[State, set[str]]:
        """Wait until the awaited tables are right. Return the state to judge, and the tables that were repaired."""
        awaited = self.awaited(compare(state))
        seconds = self._examining_s if self._examined_tables else self._watch_s
        self._examined_tables = ()

        def repaired_in(later: State) -> set[str]:
            differences = compare(later).differences
            return awaited - {difference.table for difference in differences if not difference.is_renewal}

        def patience(later: State) -> float | None:
            bench.traffic.read()  # the log of exchanges is finite
            if repaired_in(later) == awaited:
                return max(bench.quiet_s, _AFTER_REPAIR_S)
            return None

        last_state = bench.settle(patience, seconds)
        repaired = repaired_in(last_state)
        self.tables |= repaired
        # Without a repair, late work is left to the watch after the search, which has a control that lasts as long.
        return (last_state if repaired else state), repaired


def repairable_tables(differences: Iterable[Difference]) -> set[str]:
    """Return the tables that differ in a way that can be undone. Nothing takes back a call or a mail."""
    tables = set()
    for difference in differences:
        was_sent = difference.got is not None and difference.fact.change.store in ("stub", "smtp")
        if not (was_sent or difference.is_renewal):
            tables.add(difference.table)
    return tables
