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

    An operation without a possible source is a violation. It is kept together with the last write of its value that was
    invoked early enough, or else with the first such write. Otherwise the shrunk history would wrongly suggest that the
    value was never written.
    """
    made = [produces(op) for op in operations]
    writes = _Writes(operations, made)
    return [
        (_names(at, op, made[at]), writes.sources(op, observes(op), initial))
        for at, op in enumerate(operations)
    ]


def _names(at: int, operation: Operation, produced: Sequence[Hashable]) -> Sequence[Hashable]:
    if not produced:
        return ()
    return ((_CRASHED, produced[0]), _CRASHED) if operation.crashed else (at,)


class _Writes:
    def __init__(self, operations: Sequence[Operation], made: Sequence[Sequence[Hashable]]) -> None:
        self._operations = operations
        acknowledged = [at for at, names in enumerate(made) if names and not operations[at].crashed]
        by_return = sorted(acknowledged, key=lambda at: operations[at].returned)
        self._returns = [operations[at].returned for at in by_return]
        self._latest = list(accumulate((operations[at].invoked for at in by_return), max))
        by_value: defaultdict[Hashable, list[int]] = defaultdict(list)
        for at in acknowledged:
            by_value[made[at][0]].append(at)
        self._all = _InOrder(operations, acknowledged)
        self._of = {value: _InOrder(operations, mine) for value, mine in by_value.items()}
        self._crashed = {names[0] for at, names in enumerate(made) if names and operations[at].crashed}

    def sources(
        self, operation: Operation, seen: Sequence[Hashable] | None, initial: Hashable
    ) -> Sequence[Hashable]:
        since = bisect_left(self._returns, operation.invoked)
        overwritten = self._latest[since - 1] if since else -1
        if seen is None:
            return (*self._all.between(overwritten, operation.returned), _CRASHED)
        if not seen:
            return ()
        found: list[Hashable] = []
        mine = self._of.get(seen[0])
        if mine is not None:
            found += mine.between(overwritten, operation.returned)
            if not found and seen[0] != initial:
                found.append(mine.nearest(operation.returned))
        if seen[0] in self._crashed:
            found.append((_CRASHED, seen[0]))
        return found


class _InOrder:
    """Writes that returned, in order of invocation."""

    def __init__(self, operations: Sequence[Operation], positions: Sequence[int]) -> None:
        self._operations = operations
        self._positions = sorted(positions, key=lambda at: operations[at].invoked)
        self._invoked = [operations[at].invoked for at in self._positions]
        self._returned = list(accumulate((operations[at].returned for at in self._positions), max))

    def between(self, overwritten: int, until: int) -> list[int]:
        """Return the positions of the writes that returned after rank `overwritten` and were invoked before `until`."""
        found = []
        index = bisect_left(self._invoked, until) - 1
        while index >= 0 and self._returned[index] > overwritten:
            at = self._positions[index]
            if self._operations[at].returned > overwritten:
                found.append(at)
            index -= 1
        return found

    def nearest(self, until: int) -> int:
        """Return the position of the last write invoked before rank `until`, or of the first write if there is none."""
        return self._positions[max(bisect_left(self._invoked, until) - 1, 0)]


def needless(operations: Sequence[Operation], produces: Produces, observes: Observes) -> Collection[int]:
    """Return the positions of the crashed writes that can be removed without changing the verdict.

    A crashed write is needed only if some operation saw its value. If n operations may have seen a value, at most n
    crashed writes of that value are needed. The earliest n are kept, since they can replace any later ones.
    """
    seen: Counter[Hashable] = Counter()
    misses = 0
    for names in map(observes, operations):
        if names is None:
            misses += 1
        elif names:
            seen[names[0]] += 1
    used: Counter[Hashable] = Counter()
    spare = []
    for at in sorted(range(len(operations)), key=lambda at: operations[at].invoked):
        operation = operations[at]
        if operation.crashed and (made := produces(operation)):
            used[operation.f, operation.argument] += 1
            if used[operation.f, operation.argument] > seen[made[0]] + misses:
                spare.append(at)
    return spare
