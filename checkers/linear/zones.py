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
        # A value that nobody wrote is a violation even if other values repeat, so it is looked for first.
        unwritten = _unwritten(operations, initial)
        if unwritten >= 0:
            return Decision(Validity.NO, ALGORITHM, culprits=(unwritten,), kind="never-written")
        if failure.reason is Reason.REPEATED:
            return None
        return Decision(Validity.NO, ALGORITHM, culprits=in_chains(operations, failure.values))

    # The order does not have the failed compare-and-sets ("misses") yet.
    misses = register.misses
    del register  # to free its memory
    full_order = _with_misses(operations, order, misses, initial) if misses else order
    return None if full_order is None else Decision(Validity.YES, ALGORITHM, order=full_order)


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
        self.misses: list[int] = []  # the positions of the failed compare-and-sets
        self._roots = [initial]
        # By value: the positions of the operation that wrote it, of its reads, and of the cas that replaced it.
        self._writer: dict[Hashable, int] = {initial: -1}
        self._reads: defaultdict[Hashable, list[int]] = defaultdict(list)
        self._replaced_by: dict[Hashable, int] = {}
        self._replaced_twice: list[Hashable] = []

        # The crashed updates, by the value that they write.
        crashed: defaultdict[Hashable, list[int]] = defaultdict(list)
        reads = self._reads
        record_update = self._record_update
        for position, operation in enumerate(operations):
            f = operation.f
            if f in {"read", "get"}:
                if operation.returned != NEVER:
                    reads[operation.result].append(position)
            elif f == "miss":
                self.misses.append(position)
            elif f == "cas" and operation.argument[0] == operation.argument[1]:
                # This cas changes nothing, so it counts as a read.
                if operation.returned != NEVER:
                    reads[operation.argument[0]].append(position)
            elif operation.returned == NEVER:
                crashed[_value_after(operation, None)].append(position)
            else:
                record_update(position, operation)

        self._record_seen_updates(crashed)
        # Two compare-and-sets cannot both replace a value that was written only once. We raise this error only after
        # all updates are recorded, because only then do we know that no value was written twice.
        if self._replaced_twice:
            raise NoOrder(Reason.TWO_CAS, self._replaced_twice[-1])

    def _record_update(self, position: int, operation: Operation) -> None:
        """Record a write or a compare-and-set that took effect."""
        value = operation.argument
        if operation.f == "cas":
            expected, value = value
            first_replacer = self._replaced_by.setdefault(expected, position)
            if first_replacer != position:
                self._replaced_twice.append(expected)
        else:
            self._roots.append(value)
        first_writer = self._writer.setdefault(value, position)
        if first_writer != position:
            raise NoOrder(Reason.REPEATED)

    def _record_seen_updates(self, crashed: dict[Hashable, list[int]]) -> None:
        """Record the crashed operations that certainly took effect, because another operation saw their value."""
        unchecked_values = list(reversed(crashed))
        while unchecked_values:
            value = unchecked_values.pop()
            if value in self._reads or value in self._replaced_by:
                for position in crashed.pop(value, ()):
                    self._record_update(position, self._operations[position])
                    # A crashed cas that took effect has seen its expected value, which may be a crashed write's.
                    unchecked_values.append(_main_value(self._operations[position]))

    def order(self) -> list[int]:
        """Return a linearization as positions of operations, or raise NoOrder.

        Call this method only once, because it empties the index.
        """
        # The operations of chain i are members[starts[i] : starts[i + 1]].
        members, starts, first_returns, last_invocations = self._chains()
        # A chain "lasts" if its first return is before its last invocation. It then occupies the register for that
        # span. Any other chain can take effect in one instant, from its last invocation on.
        moments = [
            first if first < last else last
            for first, last in zip(first_returns, last_invocations, strict=True)
        ]

        # Chain 0 is that of the initial value, so it comes first.
        order = members[: starts[1]]
        # The latest lasting chain, the end of its span, and the index in `order` right after it.
        lasting_chain = 0
        span_end = last_invocations[0]
        after_span = len(order)
        for chain in sorted(range(1, len(moments)), key=moments.__getitem__):
            lasts = first_returns[chain] < last_invocations[chain]
            # A chain with an operation that returned before the span ends cannot come after the span. It cannot come
            # before the span either, because the chains are visited in the order of their moments.
            if first_returns[chain] < span_end:
                reason = Reason.TWO_SPANS if lasts else Reason.INSIDE_A_SPAN
                raise NoOrder(reason, self._roots[lasting_chain], self._roots[chain])
            if moments[chain] < span_end:
                # Its instant falls into the span, so it is put off until the span ends.
                order[after_span:after_span] = members[starts[chain] : starts[chain + 1]]
            else:
                order += members[starts[chain] : starts[chain + 1]]
            if lasts:
                lasting_chain = chain
                span_end = last_invocations[chain]
                after_span = len(order)
        return order

    def _chains(self) -> tuple[list[int], Sequence[int], list[int], list[int]]:
        """Build the chains of operations (see Register), and remove their operations from the index.

        Return the operations of all chains as one list. Three more sequences give each chain's offset in that list,
        its first return and its last invocation.
        """
        operations = self._operations
        writer = self._writer
        reads = self._reads
        replaced_by = self._replaced_by
        members: list[int] = []
        starts = array("I", [0])
        first_returns = []
        last_invocations = []
        failures: dict[Hashable, Reason] = {}
        for root in self._roots:
            position = writer.pop(root)
            chain = [position] if position >= 0 else []  # no operation wrote the initial value
            chain += reads.pop(root, ())
            value = root
            while value in replaced_by:
                _, value = operations[replaced_by.pop(value)].argument
                chain.append(writer.pop(value))
                chain += reads.pop(value, ())

            # The order within a chain is fixed, so it must respect real time.
            first_return = NEVER
            last_invocation = -1
            for position in chain:
                operation = operations[position]
                if operation.invoked > last_invocation:
                    last_invocation = operation.invoked
                elif operation.returned < last_invocation:
                    failures[root] = Reason.IN_CHAIN
                if operation.returned < first_return:  # noqa: PLR1730 — min() takes five times as long
                    first_return = operation.returned
            members += chain
            starts.append(len(members))
            first_returns.append(first_return)
            last_invocations.append(last_invocation)

        # An operation that is still in the index belongs to no chain. Either its value was never written, or the value
        # was written only by compare-and-sets that form a cycle, such as 1 to 2 and 2 to 1.
        failures |= {value: Reason.NEVER_WRITTEN for value in (*reads, *replaced_by) if value not in writer}
        if not failures:
            failures = dict.fromkeys(writer, Reason.CAS_CYCLE)
        if failures:
            # Report the value that appears first in the history.
            value = next(value for value in self._values() if value in failures)
            raise NoOrder(failures[value], value)
        for emptied in (writer, reads, replaced_by):
            emptied.clear()  # which frees its memory
        return members, starts, first_returns, last_invocations

    def _values(self) -> Iterator[Hashable]:
        """Yield the values in the order in which they appear."""
        yield self._roots[0]
        for operation in filter(_matters, self._operations):
            if operation.f == "cas":
                yield from reversed(operation.argument)
            else:
                yield _main_value(operation)


def _unwritten(operations: Sequence[Operation], initial: Hashable) -> int:
    """Return the position of an operation that saw a value which no operation wrote; -1 if there is none."""
    written = {initial}
    for operation in operations:
        if operation.f not in ("read", "get"):
            written.add(operation.argument[1] if operation.f == "cas" else operation.argument)
    for position, operation in enumerate(operations):
        if not operation.crashed and operation.f in ("read", "get", "cas"):
            seen = operation.argument[0] if operation.f == "cas" else operation.result
            if seen not in written:
                return position
    return -1


def _matters(operation: Operation) -> bool:
    """Return False for a failed cas, and for a crashed cas that would not change the value; otherwise True."""
    if operation.f == "cas":
        return not operation.crashed or operation.argument[0] != operation.argument[1]
    return operation.f != "miss"


def _main_value(operation: Operation) -> Any:
    """Return the value that an operation read, wrote or expected."""
    if operation.f == "cas":
        return operation.argument[0]
    return operation.result if operation.f in ("read", "get") else operation.argument


def in_chains(operations: Sequence[Operation], values: Collection[Hashable]) -> tuple[int, ...]:
    """Return the positions of the operations that read, wrote or expected one of `values` or a linked value.

    A compare-and-set links its expected value and its new value. Links are followed transitively.
    """
    links: defaultdict[Hashable, list[Hashable]] = defaultdict(list)
    for operation in operations:
        if operation.f == "cas":
            expected, new = operation.argument
            links[expected].append(new)
            links[new].append(expected)

    linked_values = set()
    unvisited = list(values)
    while unvisited:
        value = unvisited.pop()
        linked_values.add(value)
        unvisited += links.pop(value, ())
    return tuple(
        position
        for position, op in enumerate(operations)
        if _main_value(op) in linked_values and _matters(op)
    )


def _with_misses(
    operations: Sequence[Operation], order: Sequence[int], misses: Sequence[int], initial: Hashable
) -> list[int] | None:
    """Insert the failed compare-and-sets into the linearization `order`, and return the result.

    Each failed cas is inserted at the earliest point that meets two conditions: the point respects real-time order,
    and the register does not hold the expected value there.
    Return None if there is no such point. That does not prove a violation, since another order may work.
    """
    # Gap i is the point right before order[i]. For each gap, find the last invocation before it, the register's value
    # there, and the first return after it.
    last_invocations = [-1]
    states = [initial]
    for position in order:
        operation = operations[position]
        last_invocations.append(
            operation.invoked if operation.invoked > last_invocations[-1] else last_invocations[-1]
        )
        states.append(_value_after(operation, states[-1]))
    first_returns = [NEVER]
    for position in reversed(order):
        returned = operations[position].returned
        first_returns.append(returned if returned < first_returns[-1] else first_returns[-1])
    first_returns.reverse()

    insertions: list[tuple[int, int]] = []  # (gap, position of the miss)
    # A heap of (return, gap) of the inserted misses that may not have returned yet.
    open_misses: list[tuple[int, int]] = []
    min_gap = 0  # the last gap of a miss that has returned
    for miss in sorted(misses, key=lambda position: operations[position].invoked):
        operation = operations[miss]
        while open_misses and open_misses[0][0] < operation.invoked:
            _, earlier_gap = heappop(open_misses)
            min_gap = max(min_gap, earlier_gap)
        # The miss must come after every operation that returned before it was invoked, other misses included.
        gap = max(min_gap, bisect_right(first_returns, operation.invoked))
        expected = operation.argument[0]
        while gap < len(states) and states[gap] == expected:
            gap += 1
        if gap == len(states) or last_invocations[gap] > operation.returned:
            return None
        insertions.append((gap, miss))
        heappush(open_misses, (operation.returned, gap))

    # Sort by gap only. The sort is stable, so misses in one gap stay in order of invocation.
    insertions.sort(key=lambda insertion: insertion[0])
    merged: list[int] = []
    copied = 0
    for gap, miss in insertions:
        merged += order[copied:gap]
        merged.append(miss)
        copied = gap
    return [*merged, *order[copied:]]


def _value_after(operation: Operation, state: Hashable) -> Any:
    if operation.f in ("write", "put"):
        return operation.argument
    return operation.argument[1] if operation.f == "cas" else state
