"""Finds the writes that a read of a register can have seen."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Sequence
from itertools import accumulate

from crosswind.checkers.linear.operations import Effect, Operation

Produces = Callable[[Operation], Sequence[Hashable]]
Observes = Callable[[Operation], Sequence[Hashable] | None]
_CRASHED = "crashed"


def effects(
    operations: Sequence[Operation], produces: Produces, observes: Observes, initial: Hashable = None
) -> list[Effect]:
    """Return which operations of a register must be removed together when a history is shrunk.

    A write or cas is removed together with every operation that may have seen its value.

    In a linearization, an operation sees the value of the last write before it, which is called its source. If the
    source stays and other writes are removed, the operation still sees the same value. Which write is the source
    depends on the linearization. But a write cannot be the source if another write ran entirely between it and the
    operation. The value that a failed cas saw is unknown, so a write of any value may be its source. A crashed write
    never returns, so it may be the source of any later operation. Crashed writes of one value are removed together.

    If an operation has no possible source, the history is invalid. Such an operation still depends on one write of the
    value that it saw: the last that was invoked before the operation returned, or else the first. Without that write,
    the shrunk history would wrongly suggest that the value was never written.
    """
    produced_values = [produces(op) for op in operations]
    writes = _Writes(operations, produced_values)
    return [
        (_names(position, op, produced_values[position]), writes.sources(op, observes(op), initial))
        for position, op in enumerate(operations)
    ]


def _names(position: int, operation: Operation, produced: Sequence[Hashable]) -> Sequence[Hashable]:
    """Return the names by which other operations depend on this one.

    An acknowledged write is named by its position. A crashed write is named by its value, and by _CRASHED, which stands
    for all crashed writes.
    """
    if not produced:
        return ()
    return ((_CRASHED, produced[0]), _CRASHED) if operation.crashed else (position,)


class _Writes:
    """An index of a register's writes, which finds the possible sources of an operation."""

    def __init__(
        self, operations: Sequence[Operation], produced_values: Sequence[Sequence[Hashable]]
    ) -> None:
        """Index the writes. `produced_values` has, for each operation, the one value that it wrote, or nothing."""
        self._operations = operations
        acknowledged = [
            position
            for position, values in enumerate(produced_values)
            if values and not operations[position].crashed
        ]

        # For each write in order of return: its return, and the latest invocation of the writes up to it.
        by_return = sorted(acknowledged, key=lambda position: operations[position].returned)
        self._returns = [operations[position].returned for position in by_return]
        self._latest_invocations = list(
            accumulate((operations[position].invoked for position in by_return), max)
        )

        by_value: defaultdict[Hashable, list[int]] = defaultdict(list)
        for position in acknowledged:
            by_value[produced_values[position][0]].append(position)
        self._all = _ByInvocation(operations, acknowledged)
        self._by_value = {
            value: _ByInvocation(operations, positions) for value, positions in by_value.items()
        }
        self._crashed_values = {
            values[0]
            for position, values in enumerate(produced_values)
            if values and operations[position].crashed
        }

    def sources(
        self, operation: Operation, seen: Sequence[Hashable] | None, initial: Hashable
    ) -> Sequence[Hashable]:
        """Return the names of the writes whose value the operation may have seen.

        seen:    a sequence with the value that it saw; empty if it saw none, and None if it may have seen any value
        initial: the register's initial value, which needs no write
        """
        # Among the writes that completed before the operation began, find the write W that was invoked last. Any write
        # that returned before W was invoked has been overwritten by W, so the operation cannot have seen its value.
        # `overwritten_rank` is the rank of W's invocation, or -1 if no write had completed.
        completed_writes = bisect_left(self._returns, operation.invoked)
        overwritten_rank = self._latest_invocations[completed_writes - 1] if completed_writes else -1
        if seen is None:
            return (*self._all.between(overwritten_rank, operation.returned), _CRASHED)
        if not seen:
            return ()

        value = seen[0]
        names: list[Hashable] = []
        writes = self._by_value.get(value)
        if writes is not None:
            names += writes.between(overwritten_rank, operation.returned)
            if not names and value != initial:
                # No write can be the source, which is a violation. Keep one write of the value all the same, so that
                # the shrunk history does not suggest that it was never written.
                names.append(writes.nearest(operation.returned))
        if value in self._crashed_values:
            names.append((_CRASHED, value))
        return names


class _ByInvocation:
    """Writes that returned, in order of invocation."""

    def __init__(self, operations: Sequence[Operation], positions: Sequence[int]) -> None:
        self._operations = operations
        self._positions = sorted(positions, key=lambda position: operations[position].invoked)
        self._invoked = [operations[position].invoked for position in self._positions]
        self._returned = list(
            accumulate((operations[position].returned for position in self._positions), max)
        )

    def between(self, overwritten: int, until: int) -> list[int]:
        """Return the positions of the writes that returned after rank `overwritten` and were invoked before `until`."""
        positions = []
        index = bisect_left(self._invoked, until) - 1
        while index >= 0 and self._returned[index] > overwritten:
            position = self._positions[index]
            if self._operations[position].returned > overwritten:
                positions.append(position)
            index -= 1
        return positions

    def nearest(self, until: int) -> int:
        """Return the position of the last write invoked before rank `until`, or of the first write if there is none."""
        return self._positions[max(bisect_left(self._invoked, until) - 1, 0)]


def needless(operations: Sequence[Operation], produces: Produces, observes: Observes) -> Collection[int]:
    """Return the positions of the crashed writes that can be removed without changing the verdict.

    A crashed write is needed only if some operation saw its value. If n operations may have seen a value, at most n
    crashed writes of that value are needed. The earliest n are kept, since they can replace any later ones.
    """
    observers: Counter[Hashable] = Counter()  # by value
    misses = 0  # a failed cas may have seen any value
    for seen in map(observes, operations):
        if seen is None:
            misses += 1
        elif seen:
            observers[seen[0]] += 1

    crashed_so_far: Counter[Hashable] = Counter()
    removable = []
    for position in sorted(range(len(operations)), key=lambda position: operations[position].invoked):
        operation = operations[position]
        written = produces(operation) if operation.crashed else ()
        if written:
            crashed_so_far[operation.f, operation.argument] += 1
            if crashed_so_far[operation.f, operation.argument] > observers[written[0]] + misses:
                removable.append(position)
    return removable
