"""The times and outcomes of all calls, without their values: in memory, or in a file that is read in chunks."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from crosswind.checkers.history import Call
from crosswind.checkers.online.outcomes import outcome_of as outcome_of  # noqa: PLC0414

OUTCOMES = ("ok", "redirected", "fail", "info")

# invoke, completion: the operations' indices. kind: a position in CallTable.kinds
ROW = np.dtype(
    [("invoke", "<i8"), ("completion", "<i8"), ("start_ns", "<i8"), ("end_ns", "<i8"), ("kind", "<u4")]
)
# The completion and the end of a call that never completed.
OPEN = 2**63 - 1
CHUNK_ROWS = 32_768

Rows = NDArray[Any]
# A call's function, its outcome, and the node that answered.
Kind = tuple[str, str, str | None]


def rows_of(calls: Sequence[Call], kinds: dict[Kind, int]) -> Rows:
    """Return a table row for each call, and add each new combination of function, outcome and node to `kinds`."""
    rows = []
    for call in calls:
        op = call.invoke
        done = call.completion
        if done is None:
            rows.append(
                (op.index, OPEN, op.time_ns, OPEN, kinds.setdefault((op.f, "info", None), len(kinds)))
            )
        else:
            kind = kinds.setdefault((op.f, outcome_of(done.type, done.error), done.node), len(kinds))
            rows.append((op.index, done.index, op.time_ns, done.time_ns, kind))
    return np.array(rows, ROW)


class CallTable:
    """A table with the times and the outcome of each call, roughly in order of time.

    rows: an array of rows, or the path of the file that holds them
    """

    def __init__(self, rows: Rows | Path, kinds: Sequence[Kind]) -> None:
        self._rows = rows
        self.kinds = kinds
        self._length = rows.stat().st_size // ROW.itemsize if isinstance(rows, Path) else len(rows)
        self._outcomes = np.array([OUTCOMES.index(outcome) for _, outcome, _ in kinds], np.int64)

    @classmethod
    def of(cls, calls: Sequence[Call]) -> CallTable:
        kinds: dict[Kind, int] = {}
        return cls(rows_of(calls, kinds), list(kinds))

    def __len__(self) -> int:
        return self._length

    def part(self, first: int, most: int) -> Rows:
        """Return at most `most` rows, starting at position `first`."""
        if isinstance(self._rows, Path):  # not mapped, since mapped pages count as the process' memory
            return np.fromfile(self._rows, ROW, most, offset=first * ROW.itemsize)
        return self._rows[first : first + most]

    def chunks(self) -> Iterator[Rows]:
        """Yield all rows, in arrays of at most CHUNK_ROWS rows."""
        for first in range(0, len(self), CHUNK_ROWS):
            yield self.part(first, CHUNK_ROWS)

    def positions(self, chosen: Callable[[Rows], Rows]) -> list[int]:
        """Return the positions of the rows for which `chosen` is true."""
        found = (np.flatnonzero(chosen(rows)) + at * CHUNK_ROWS for at, rows in enumerate(self.chunks()))
        return [position for some in found for position in some.tolist()]

    def outcomes(self, rows: Rows) -> NDArray[np.int64]:
        """Return each row's outcome, as a position in OUTCOMES."""
        return np.asarray(self._outcomes[rows["kind"]])

    def functions(self, outcome: str | None = None) -> Counter[str]:
        """Return the number of calls of each function. If `outcome` is given, count only calls with that outcome."""
        found: Counter[str] = Counter()
        for (f, ended, _), number in zip(self.kinds, self._counts, strict=True):
            if outcome in (None, ended):
                found[f] += number
        return found

    def in_flight(self, since_ns: int, until_ns: float) -> bool:
        """Return whether any call was in flight between the two times. An `info` completion also ends a call."""
        return any(
            np.any((rows["start_ns"] <= until_ns) & (rows["end_ns"] >= since_ns))
            for rows in self._near(since_ns, until_ns)
        )

    def count_in_flight(self, since_ns: int, until_ns: float) -> int:
        """Count the calls that a client was waiting for at some time in a span."""
        return sum(
            int(np.count_nonzero((rows["start_ns"] <= until_ns) & (rows["end_ns"] >= since_ns)))
            for rows in self._near(since_ns, until_ns)
        )

    def kinds_within(self, spans: Iterable[tuple[int, int]], skip: float = 0.0) -> Counter[Kind]:
        """Count the calls that began and ended within one of the time spans, by function, outcome and node.

        skip: a fraction from 0 to 1. Calls that ended within this initial fraction of a span are not counted
        """
        counts = np.zeros(len(self.kinds), np.int64)
        for since_ns, until_ns in spans:
            for rows in self._near(since_ns, until_ns):
                within = (rows["start_ns"] >= since_ns) & (rows["end_ns"] <= until_ns)
                within &= rows["end_ns"] >= since_ns + int(skip * (until_ns - since_ns))
                counts += np.bincount(rows["kind"][within], minlength=len(self.kinds))
        return Counter(dict(zip(self.kinds, map(int, counts), strict=True)))

    def served(self, since_ns: int, until_ns: float, without: Collection[str] = ()) -> bool:
        """Return whether any call succeeded between the two times. Ignore calls of the functions in `without`."""
        fits = np.array([ended == "ok" and f not in without for f, ended, _ in self.kinds], bool)
        return any(
            np.any(fits[rows["kind"]] & (rows["end_ns"] >= since_ns) & (rows["end_ns"] <= until_ns))
            for rows in self._near(since_ns, until_ns)
        )

    def served_within(
        self,
        since_ns: int,
        until_ns: float,
        nodes: Collection[str] | None,
        without: str | Collection[str] | None = None,
    ) -> tuple[int, int, str | None]:
        """Count the calls that began and succeeded strictly between the two times.

        Return the count, and the index and the node of the first such call.

        nodes:   count only calls at these nodes; None: at any node
        without: the functions to leave out
        """
        without = [without] if isinstance(without, str) else without or ()
        fits = np.array(
            [
                ended == "ok" and f not in without and (nodes is None or node in nodes)
                for f, ended, node in self.kinds
            ]
        )
        number = 0
        first = (math.inf, -1, -1)
        for rows in self._near(since_ns, until_ns):
            found = rows[fits[rows["kind"]] & (rows["start_ns"] > since_ns) & (rows["end_ns"] < until_ns)]
            number += len(found)
            first = min([first, *found[["start_ns", "invoke", "kind"]].tolist()])
        return number, first[1], self.kinds[first[2]][2] if number else None

    def _near(self, since_ns: int, until_ns: float) -> Iterator[Rows]:
        for at, (start_ns, end_ns) in enumerate(self._spans):
            if start_ns <= until_ns and end_ns >= since_ns:
                yield self.part(at * CHUNK_ROWS, CHUNK_ROWS)

    @cached_property
    def _spans(self) -> list[tuple[int, int]]:
        return [(int(rows["start_ns"].min()), int(rows["end_ns"].max())) for rows in self.chunks()]

    @cached_property
    def _counts(self) -> list[int]:
        counts = np.zeros(len(self.kinds), np.int64)
        for rows in self.chunks():
            counts += np.bincount(rows["kind"], minlength=len(self.kinds))
        return list(map(int, counts))
