"""A linearizability check in linear time for registers whose written values are all different.

It follows Gibbons and Korach ("Testing Shared Memories", SIAM J. Computing 26(4), 1997, §4). With unique values, each
read identifies its write. Take all operations that wrote or read one value. If their first return is before their last
invocation, the register must have held the value between the two. Otherwise it may have held it for an instant only.
A compare-and-set joins its expected value and its new value into one group, since no write can come between the two.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from enum import IntEnum
from heapq import heappop, heappush
from typing import Any

from crosswind.checkers.linear.operations import NEVER, Decision, Operation
from crosswind.checkers.verdict import Validity

ALGORITHM = "zones"
READ = 0
WRITE = 1
CAS = 2
_KINDS = {"read": READ, "get": READ, "write": WRITE, "put": WRITE, "cas": CAS}


def zones(operations: Sequence[Operation], initial: Hashable = None) -> Decision | None:
    """Decide whether the history of a register with unique values is linearizable.

    Return None if a value was written twice, if there are operations other than read, write and cas, or if a failed
    cas does not fit into the order that was found.
    """
    if not {operation.f for operation in operations} <= {*_KINDS, "miss"}:
        return None
    try:
        register = Register(operations, initial)
        order = register.order()
    except NoOrder as failure:
        unwritten = _unwritten(operations, initial)
        if unwritten >= 0:
            return Decision(Validity.NO, ALGORITHM, culprits=(unwritten,), kind="never-written")
        if failure.reason is Reason.REPEATED:
            return None
        return Decision(Validity.NO, ALGORITHM, culprits=in_chains(operations, failure.values))
    misses = register.misses
    del register
    explained = _with_misses(operations, order, misses, initial) if misses else order
    return None if explained is None else Decision(Validity.YES, ALGORITHM, order=explained)


class Reason(IntEnum):
    """The reasons why no linearization was found. Every reason except REPEATED proves that none exists."""

    REPEATED = 1
    NEVER_WRITTEN = 2
    TWO_CAS = 3
    CAS_CYCLE = 4
    IN_CHAIN = 5
    TWO_SPANS = 6
    INSIDE_A_SPAN = 7


class NoOrder(Exception):
    """Raised if no linearization was found. `values` has one value from each conflicting chain (see Register)."""

    def __init__(self, reason: Reason, *values: Hashable) -> None:
        self.reason = reason
        self.values = values


class Register:
    """An index of the operations that wrote, read and replaced each value of a register. It may raise NoOrder.

    The operations form chains. A chain is a write, the reads of its value, the compare-and-set that replaced that
    value, the reads of the new value, and so on. No other update can take effect inside a chain.
    The root of a chain is its first value.
    """

    def __init__(self, operations: Sequence[Operation], initial: Hashable) -> None:
        self._operations = operations
        self.misses: list[int] = []
        self._roots = [initial]
        self._writer: dict[Hashable, int] = {initial: -1}
        self._reads: defaultdict[Hashable, list[int]] = defaultdict(list)
        self._swap: dict[Hashable, int] = {}
        self._replaced_twice: list[Hashable] = []
        crashed: defaultdict[Hashable, list[int]] = defaultdict(list)
        reads = self._reads
        enter = self._enter
        for at, operation in enumerate(operations):
            f = operation.f
            if f in {"read", "get"}:
                if operation.returned != NEVER:
                    reads[operation.result].append(at)
            elif f == "miss":
                self.misses.append(at)
            elif f == "cas" and operation.argument[0] == operation.argument[1]:
                if operation.returned != NEVER:
                    reads[operation.argument[0]].append(at)
            elif operation.returned == NEVER:
                crashed[_left(operation, None)].append(at)
            else:
                enter(at, operation)
        self._enter_seen(crashed)
        if self._replaced_twice:
            raise NoOrder(Reason.TWO_CAS, self._replaced_twice[-1])

    def _enter(self, at: int, operation: Operation) -> None:
        """Record a write or a compare-and-set that took effect."""
        value = operation.argument
        if operation.f == "cas":
            expected, value = value
            if self._swap.setdefault(expected, at) != at:
                self._replaced_twice.append(expected)
        else:
            self._roots.append(value)
        if self._writer.setdefault(value, at) != at:
            raise NoOrder(Reason.REPEATED)

    def _enter_seen(self, crashed: dict[Hashable, list[int]]) -> None:
        """Record the crashed operations that certainly took effect, because another operation saw their value."""
        left = list(reversed(crashed))
        while left:
            value = left.pop()
            if value in self._reads or value in self._swap:
                for at in crashed.pop(value, ()):
                    self._enter(at, self._operations[at])
                    left.append(_subject(self._operations[at]))

    def order(self) -> list[int]:
        """Return a linearization as positions of operations, or raise NoOrder.

        Call this method only once, because it empties the index.
        """
        members, starts, earliest, latest = self._chains()
        moments = [first if first < last else last for first, last in zip(earliest, latest, strict=True)]
        order = members[: starts[1]]
        lasting = 0
        end = latest[0]
        behind = len(order)
        for chain in sorted(range(1, len(moments)), key=moments.__getitem__):
            lasts = earliest[chain] < latest[chain]
            if earliest[chain] < end:
                reason = Reason.TWO_SPANS if lasts else Reason.INSIDE_A_SPAN
                raise NoOrder(reason, self._roots[lasting], self._roots[chain])
            if moments[chain] < end:
                order[behind:behind] = members[starts[chain] : starts[chain + 1]]
            else:
                order += members[starts[chain] : starts[chain + 1]]
            if lasts:
                lasting = chain
                end = latest[chain]
                behind = len(order)
        return order

    def _chains(self) -> tuple[list[int], Sequence[int], list[int], list[int]]:
        """Build the chains of operations (see Register), and remove their operations from the index.

        Return the operations of all chains as one list. Three more sequences give each chain's offset in that list,
        its first return and its last invocation.
        """
        operations = self._operations
        writer = self._writer
        reads = self._reads
        swap = self._swap
        members: list[int] = []
        starts = array("I", [0])
        earliest = []
        latest = []
        wrong: dict[Hashable, Reason] = {}
        for root in self._roots:
            at = writer.pop(root)
            chain = [at] if at >= 0 else []
            chain += reads.pop(root, ())
            value = root
            while value in swap:
                value = operations[swap.pop(value)].argument[1]
                chain.append(writer.pop(value))
                chain += reads.pop(value, ())
            first = NEVER
            last = -1
            for at in chain:
                operation = operations[at]
                if operation.invoked > last:
                    last = operation.invoked
                elif operation.returned < last:
                    wrong[root] = Reason.IN_CHAIN
                if operation.returned < first:  # noqa: PLR1730 — min() takes five times as long
                    first = operation.returned
            members += chain
            starts.append(len(members))
            earliest.append(first)
            latest.append(last)
        wrong |= {value: Reason.NEVER_WRITTEN for value in (*reads, *swap) if value not in writer}
        if wrong := wrong or dict.fromkeys(writer, Reason.CAS_CYCLE):
            value = next(value for value in self._values() if value in wrong)
            raise NoOrder(wrong[value], value)
        for emptied in (writer, reads, swap):
            emptied.clear()  # which frees its memory
        return members, starts, earliest, latest

    def _values(self) -> Iterator[Hashable]:
        """Yield the values in the order in which they appear."""
        yield self._roots[0]
        for operation in filter(_matters, self._operations):
            yield from reversed(operation.argument) if operation.f == "cas" else (_subject(operation),)


def _unwritten(operations: Sequence[Operation], initial: Hashable) -> int:
    """Return the position of an operation that saw a value which no operation wrote; -1 if there is none."""
    written = {initial}
    for operation in operations:
        if operation.f not in ("read", "get"):
            written.add(operation.argument[1] if operation.f == "cas" else operation.argument)
    for at, operation in enumerate(operations):
        if not operation.crashed and operation.f in ("read", "get", "cas"):
            seen = operation.argument[0] if operation.f == "cas" else operation.result
            if seen not in written:
                return at
    return -1


def _matters(operation: Operation) -> bool:
    """Return False for a failed cas, and for a crashed cas that would not change the value; otherwise True."""
    if operation.f == "cas":
        return not operation.crashed or operation.argument[0] != operation.argument[1]
    return operation.f != "miss"


def _subject(operation: Operation) -> Any:
    """Return the value that an operation read, wrote or expected."""
    if operation.f == "cas":
        return operation.argument[0]
    return operation.result if operation.f in ("read", "get") else operation.argument


def in_chains(operations: Sequence[Operation], values: Collection[Hashable]) -> tuple[int, ...]:
    """Return the positions of the operations that read, wrote or expected one of `values` or a linked value.

    A compare-and-set links its expected value and its new value. Links are followed transitively.
    """
    joined: defaultdict[Hashable, list[Hashable]] = defaultdict(list)
    for expected, new in (operation.argument for operation in operations if operation.f == "cas"):
        joined[expected].append(new)
        joined[new].append(expected)
    found = set()
    left = list(values)
    while left:
        found.add(value := left.pop())
        left += joined.pop(value, ())
    return tuple(at for at, op in enumerate(operations) if _subject(op) in found and _matters(op))


def _with_misses(
    operations: Sequence[Operation], order: Sequence[int], misses: Sequence[int], initial: Hashable
) -> list[int] | None:
    """Insert the failed compare-and-sets into the linearization `order`, and return the result.

    Each failed cas is inserted at the earliest point that meets two conditions: the point respects real-time order,
    and the register does not hold the expected value there.
    Return None if there is no such point. That does not prove a violation, since another order may work.
    """
    # before each place: the last invocation, and what the register holds
    latest = [-1]
    states = [initial]
    for at in order:
        operation = operations[at]
        latest.append(operation.invoked if operation.invoked > latest[-1] else latest[-1])
        states.append(_left(operation, states[-1]))
    first_return = [NEVER]  # after each place, from the end
    for at in reversed(order):
        returned = operations[at].returned
        first_return.append(returned if returned < first_return[-1] else first_return[-1])
    first_return.reverse()
    placed: list[tuple[int, int]] = []
    ended: list[tuple[int, int]] = []  # a heap of (return, place) of misses that may still be open
    floor = 0  # the last place of a miss that had returned
    for miss in sorted(misses, key=lambda at: operations[at].invoked):
        operation = operations[miss]
        while ended and ended[0][0] < operation.invoked:
            floor = max(floor, heappop(ended)[1])
        place = max(floor, bisect_right(first_return, operation.invoked))
        while place < len(states) and states[place] == operation.argument[0]:
            place += 1
        if place == len(states) or latest[place] > operation.returned:
            return None
        placed.append((place, miss))
        heappush(ended, (operation.returned, place))
    placed.sort(key=lambda one: one[0])
    merged: list[int] = []
    done = 0
    for place, miss in placed:
        merged += order[done:place]
        merged.append(miss)
        done = place
    return [*merged, *order[done:]]


def _left(operation: Operation, state: Hashable) -> Any:
    if operation.f in ("write", "put"):
        return operation.argument
    return operation.argument[1] if operation.f == "cas" else state
