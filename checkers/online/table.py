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
        invoke = call.invoke
        completion = call.completion
        # A kind that is new gets the next free number.
        if completion is None:
            kind = kinds.setdefault((invoke.f, "info", None), len(kinds))
            rows.append((invoke.index, OPEN, invoke.time_ns, OPEN, kind))
        else:
            outcome = outcome_of(completion.type, completion.error)
            kind = kinds.setdefault((invoke.f, outcome, completion.node), len(kinds))
            rows.append((invoke.index, completion.index, invoke.time_ns, completion.time_ns, kind))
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
        positions: list[int] = []
        for chunk, rows in enumerate(self.chunks()):
            positions += (np.flatnonzero(chosen(rows)) + chunk * CHUNK_ROWS).tolist()
        return positions

    def outcomes(self, rows: Rows) -> NDArray[np.int64]:
        """Return each row's outcome, as a position in OUTCOMES."""
        return np.asarray(self._outcomes[rows["kind"]])

    def functions(self, outcome: str | None = None) -> Counter[str]:
        """Return the number of calls of each function. If `outcome` is given, count only calls with that outcome."""
        counts: Counter[str] = Counter()
        for (f, kind_outcome, _), number in zip(self.kinds, self._counts, strict=True):
            if outcome in (None, kind_outcome):
                counts[f] += number
        return counts

    def in_flight(self, since_ns: int, until_ns: float) -> bool:
        """Return whether any call was in flight between the two times. An `info` completion also ends a call."""
        return any(
            np.any((rows["start_ns"] <= until_ns) & (rows["end_ns"] >= since_ns))
            for rows in self._chunks_between(since_ns, until_ns)
        )

    def count_in_flight(self, since_ns: int, until_ns: float) -> int:
        """Count the calls that a client was waiting for at some time in a span."""
        return sum(
            int(np.count_nonzero((rows["start_ns"] <= until_ns) & (rows["end_ns"] >= since_ns)))
            for rows in self._chunks_between(since_ns, until_ns)
        )

    def kinds_within(self, spans: Iterable[tuple[int, int]], skip: float = 0.0) -> Counter[Kind]:
        """Count the calls that began and ended within one of the time spans, by function, outcome and node.

        skip: a fraction from 0 to 1. Calls that ended within this initial fraction of a span are not counted
        """
        counts = np.zeros(len(self.kinds), np.int64)
        for since_ns, until_ns in spans:
            for rows in self._chunks_between(since_ns, until_ns):
                within = (rows["start_ns"] >= since_ns) & (rows["end_ns"] <= until_ns)
                within &= rows["end_ns"] >= since_ns + int(skip * (until_ns - since_ns))
                counts += np.bincount(rows["kind"][within], minlength=len(self.kinds))
        return Counter(dict(zip(self.kinds, map(int, counts), strict=True)))

    def served(self, since_ns: int, until_ns: float, without: Collection[str] = ()) -> bool:
        """Return whether any call succeeded between the two times. Ignore calls of the functions in `without`."""
        is_counted_kind = np.array(
            [kind_outcome == "ok" and f not in without for f, kind_outcome, _ in self.kinds], bool
        )
        return any(
            np.any(
                is_counted_kind[rows["kind"]] & (rows["end_ns"] >= since_ns) & (rows["end_ns"] <= until_ns)
            )
            for rows in self._chunks_between(since_ns, until_ns)
        )

    def served_within(
        self,
        since_ns: int,
        until_ns: float,
        nodes: Collection[str] | None,
        without: str | Collection[str] | None = None,
    ) -> tuple[int, int, str | None]:
        """Count the calls that began and succeeded strictly between the two times.

        Return the count, and the invocation's index and the node of the first such call. Without any, return
        (0, -1, None).

        nodes:   count only calls at these nodes; None: at any node
        without: the functions to leave out
        """
        if isinstance(without, str):
            without = [without]
        without = without or ()
        # A row's "kind" is an index into `self.kinds`, and so into this array.
        is_counted_kind = np.array(
            [
                kind_outcome == "ok" and f not in without and (nodes is None or node in nodes)
                for f, kind_outcome, node in self.kinds
            ]
        )

        total = 0
        first = (math.inf, -1, -1)  # the start, the index and the kind of the earliest call so far
        for rows in self._chunks_between(since_ns, until_ns):
            matching = rows[
                is_counted_kind[rows["kind"]] & (rows["start_ns"] > since_ns) & (rows["end_ns"] < until_ns)
            ]
            total += len(matching)
            first = min([first, *matching[["start_ns", "invoke", "kind"]].tolist()])
        if not total:
            return 0, -1, None

        _, first_index, first_kind = first
        _, _, first_node = self.kinds[first_kind]
        return total, first_index, first_node

    def _chunks_between(self, since_ns: int, until_ns: float) -> Iterator[Rows]:
        """Yield the chunks that may have calls between the two times."""
        for chunk, (start_ns, end_ns) in enumerate(self._chunk_spans):
            if start_ns <= until_ns and end_ns >= since_ns:
                yield self.part(chunk * CHUNK_ROWS, CHUNK_ROWS)

    @cached_property
    def _chunk_spans(self) -> list[tuple[int, int]]:
        return [(int(rows["start_ns"].min()), int(rows["end_ns"].max())) for rows in self.chunks()]

    @cached_property
    def _counts(self) -> list[int]:
        counts = np.zeros(len(self.kinds), np.int64)
        for rows in self.chunks():
            counts += np.bincount(rows["kind"], minlength=len(self.kinds))
        return list(map(int, counts))
