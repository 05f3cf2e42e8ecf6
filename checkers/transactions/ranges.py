"""Reads a history of transactions on a table of numbers, and splits it into independent groups."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Any

from crosswind.checkers.history import Call, History, HistoryError
from crosswind.checkers.op import is_list

_FORMS = '["r", [low, high], rows], ["insert", row, null], ["delete", row, null] or ["move", row, new]'


def micros_of(call: Call) -> Any:
    """Return a transaction's micro-operations, with the results of its reads if it has committed."""
    return call.completion.value if call.type == "ok" and call.completion else call.invoke.value


class Group:
    """Transactions that share no number with any others. Raises HistoryError if a row is written twice.

    inserts, removes: {row: the transaction that did so}. A move does both. Failed transactions are left out
    aborted: {row: a failed transaction that inserted it}
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        self.calls = {call.invoke.index: call for call in calls if call.type != "fail"}
        self.inserts: dict[int, Call] = {}
        self.removes: dict[int, Call] = {}
        self.aborted: dict[int, Call] = {}
        for call in calls:
            for f, row, new in micros_of(call):
                if f in ("insert", "move"):
                    writers = self.aborted if call.type == "fail" else self.inserts
                    self._add(writers, row if f == "insert" else new, call)
                if f in ("delete", "move") and call.type != "fail":
                    self._add(self.removes, row, call)
        self._rows = sorted(self.inserts)

    def _add(self, writers: dict[int, Call], row: int, call: Call) -> None:
        if row in writers and call.type != "fail":
            raise HistoryError(
                f"op {call.invoke.index}: op {writers[row].invoke.index} makes the same change to row {row};"
                " insert and remove each number at most once"
            )
        writers[row] = call

    def within(self, low: int, high: int) -> list[int]:
        """Return the rows of a range that may ever have existed."""
        return self._rows[bisect_left(self._rows, low) : bisect_right(self._rows, high)]


def groups(history: History) -> Iterator[Group]:
    """Yield the groups of transactions that may touch the same rows, the lowest rows first. Raises HistoryError."""
    spans = []  # for each transaction: (the lowest row or bound that it names, the highest, its call)
    for call in history.calls():
        if numbers := _numbers(call):
            spans.append((min(numbers), max(numbers), call))

    # Transactions whose spans of numbers overlap belong to one group.
    calls: list[Call] = []
    group_high = 0
    for low, high, call in sorted(spans, key=lambda span: span[0]):
        if calls and low > group_high:
            yield Group(calls)
            calls = []
        group_high = max(group_high, high) if calls else high
        calls.append(call)
    if calls:
        yield Group(calls)


def _numbers(call: Call) -> list[int]:
    """Return the rows and bounds that a transaction names. Raises HistoryError."""
    numbers = []
    micros = micros_of(call)
    for micro in micros if is_list(micros) else [micros]:
        match micro:
            case ["r", [int(low), int(high)], None | [*_]] | ["move", int(low), int(high)]:
                numbers += [low, high]
            case ["insert" | "delete", int(row), _]:
                numbers.append(row)
            case _:
                raise HistoryError(f"op {call.invoke.index}: found {micro!r:.60}; expected {_FORMS}")
    return numbers
