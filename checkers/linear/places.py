"""Linearizability checks for histories that determine the order of their operations, so that no search is needed.

An operation's index in that order is called its place. The history is linearizable exactly if the order respects
real time (Herlihy and Wing, TOPLAS 1990, §2), which takes one sort and a running minimum to check.

For append-only lists, a read of the whole list reveals the places of all earlier appends (the idea of Elle: Kingsbury
and Alvaro, VLDB 2020, §4). An append that reports its log index reveals its own place.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import cast

from crosswind.checkers.linear.operations import NEVER, Decision, Operation
from crosswind.checkers.verdict import Validity

BY_CONTENT = "places-by-content"
BY_WITNESS = "places-by-witness"
# Two incompatible reads are reported with the appends of their elements only if there are fewer than this.
_MAX_BLAMED_APPENDS = 10
# A function that returns the kind of a violation, given two operations. The first returned before the second was
# invoked, but must come after it.
Name = Callable[[Operation, Operation], str]


def in_places(operations: Sequence[Operation], places: Sequence[int | None]) -> list[int] | tuple[int, int]:
    """Return the positions of the operations, sorted by their places.

    places: for each operation, its index in the required order

    Operations whose place is None are left out. Operations with the same place must be valid in any order.
    If the order contradicts real time, return a pair (a, b) instead: a returned before b was invoked, but must come
    after b.
    """
    order = [position for position, place in enumerate(places) if place is not None]
    # Sorting is stable, so operations with the same place stay in order of invocation.
    order.sort(key=[operation.invoked for operation in operations].__getitem__)
    order.sort(key=cast("Sequence[int]", places).__getitem__)

    # Go backwards, and remember which of the operations further on in the order returned first.
    first_return = NEVER
    first_to_return = -1
    for position in reversed(order):
        operation = operations[position]
        if operation.invoked > first_return:
            return first_to_return, position
        if operation.returned < first_return:
            first_return = operation.returned
            first_to_return = position
    return order


def decide(
    algorithm: str,
    operations: Sequence[Operation],
    places: Sequence[int | None],
    name: Name,
    witnesses: Iterable[int] = (),
) -> Decision:
    """Return YES if the order given by `places` respects real time, and otherwise NO. No other order is possible.

    name:      a function that returns the kind of the violation, given the two operations that are out of order
    witnesses: the positions of the operations that prove this order. A NO includes them among its culprits
    """
    order_or_violation = in_places(operations, places)
    if isinstance(order_or_violation, list):
        return Decision(Validity.YES, algorithm, order=order_or_violation)
    completed_first, invoked_later = order_or_violation
    kind = name(operations[completed_first], operations[invoked_later])
    return no(algorithm, kind, [completed_first, invoked_later, *witnesses])


def no(algorithm: str, kind: str, culprits: Iterable[int]) -> Decision:
    """Return a NO decision that blames the operations at the positions `culprits`."""
    return Decision(Validity.NO, algorithm, culprits=tuple(sorted(set(culprits))), kind=kind)


def append_by_content(operations: Sequence[Operation]) -> Decision | None:
    """Decide whether an append-only list is linearizable, taking the order of appends from the longest read.

    Return None if an element was appended twice.
    """
    appends: dict[Hashable, int] = {}  # {element: the position of its append}
    reads: list[int] = []
    for position, operation in enumerate(operations):
        if operation.f == "append":
            if operation.argument in appends:
                return None
            appends[operation.argument] = position
        elif operation.f != "read" or not _is_list(operation):
            return None
        elif operation.returned != NEVER:
            reads.append(position)

    # The longest read determines the order of the appends. Since it is the evidence for that order, every NO decision
    # includes it among the culprits.
    longest = max(reads, key=lambda position: len(operations[position].result or ()), default=None)
    content: tuple[Hashable, ...] = ()
    evidence: tuple[int, ...] = ()
    if longest is not None:
        content = operations[longest].result or ()
        evidence = (longest,)

    # The append of the n-th element has the place 2n, and a read of n elements has the place 2n + 1.
    place_of: dict[Hashable, int] = {}
    for nth, element in enumerate(content, 1):
        if element not in appends:
            return no(BY_CONTENT, "never-appended", evidence)
        if element in place_of:
            return no(BY_CONTENT, "duplicate-element", (*evidence, appends[element]))
        place_of[element] = 2 * nth

    places: list[int | None] = [None] * len(operations)
    for position in reads:
        seen = operations[position].result or ()
        if seen != content[: len(seen)]:
            their_appends = [appends[element] for element in (*seen, *content) if element in appends]
            culprits = their_appends if len(their_appends) < _MAX_BLAMED_APPENDS else []
            return no(BY_CONTENT, "incompatible-reads", (position, *evidence, *culprits))
        places[position] = 2 * len(seen) + 1
    for element, position in appends.items():
        # An acknowledged append that no read shows must come after all reads. A crashed one need not have happened.
        place_if_unread = None if operations[position].returned == NEVER else 2 * len(content) + 2
        places[position] = place_of.get(element, place_if_unread)

    def kind_of_violation(earlier: Operation, later: Operation) -> str:
        """Name the violation: `earlier` returned before `later` was invoked, but has a later place."""
        if later.f == "append":
            return "real-time-order" if earlier.f == "append" else "read-before-append"
        lost = earlier.f == "append" and earlier.argument not in place_of
        return "lost-append" if lost else "stale-read"

    return decide(BY_CONTENT, operations, places, kind_of_violation, evidence)


def _is_list(read: Operation) -> bool:
    return isinstance(read.result, tuple) or read.result is None or read.crashed


def append_by_witness(operations: Sequence[Operation]) -> Decision | None:
    """Decide whether an append-only list is linearizable, taking the order of appends from their log indices.

    Unlike append_by_content, this also works if an element was appended twice. Return YES or None, but never NO,
    because another order may be valid where the order of the log indices is not.
    """
    # An operation's `witness` is the log index that it reported, or None.
    indexed_appends: list[int] = []  # the appends that reported a log index
    # The crashed appends without an index, by element. The latest comes first, so that pop() returns the earliest.
    crashed_appends: dict[Hashable, list[int]] = {}
    reads: list[int] = []
    for position in sorted(range(len(operations)), key=lambda position: -operations[position].invoked):
        operation = operations[position]
        if operation.f == "read" and _is_list(operation):
            if not operation.crashed:
                reads.append(position)
        elif operation.f != "append" or (operation.witness is None and not operation.crashed):
            return None  # an unknown operation, or an acknowledged append that cannot be ordered without an index
        elif operation.witness is None:
            crashed_appends.setdefault(operation.argument, []).append(position)
        else:
            indexed_appends.append(position)
    indexed_appends.sort(key=lambda position: operations[position].witness or 0)
    reads.sort(key=lambda position: len(operations[position].result or ()))

    # The longest read gives the list's content.
    content: tuple[Hashable, ...] = (operations[reads[-1]].result or ()) if reads else ()
    log = _log_order(
        operations,
        indexed_appends,
        crashed_appends,
        content,
        _first_read_indices(operations, reads, len(content)),
    )
    if log is None:
        return None

    # The append of the n-th element has the place 2n, and a read of n elements has the place 2n + 1.
    places: list[int | None] = [None] * len(operations)
    for nth, position in enumerate(log, 1):
        places[position] = 2 * nth
    for position in reads:
        seen = operations[position].result or ()
        if seen != content[: len(seen)]:
            return None
        places[position] = 2 * len(seen) + 1
    order = in_places(operations, places)
    return Decision(Validity.YES, BY_WITNESS, order=order) if isinstance(order, list) else None


def _first_read_indices(operations: Sequence[Operation], reads: Sequence[int], length: int) -> list[int]:
    """Return, for each element of the longest read, the lowest log index reported by a read that contains it."""
    lowest_index = [NEVER] * (length + 1)
    for position in reads:
        size = len(operations[position].result or ())
        witness = operations[position].witness
        lowest_index[size] = min(lowest_index[size], NEVER if witness is None else witness)
    for size in range(length - 1, -1, -1):
        lowest_index[size] = min(lowest_index[size], lowest_index[size + 1])
    return lowest_index[1:]


def _log_order(
    operations: Sequence[Operation],
    indexed_appends: Sequence[int],
    crashed_appends: dict[Hashable, list[int]],
    content: Sequence[Hashable],
    read_indices: Sequence[int],
) -> list[int] | None:
    """Return the positions of the appends in log order, or None if they cannot produce the list `content`.

    Acknowledged appends are ordered by log index. Crashed appends are inserted where `content` has their elements.

    indexed_appends: the positions of the appends that reported a log index (their `witness`), in order of that index
    crashed_appends: {element: the positions of its crashed appends without an index, the earliest last}
    read_indices:    for each element of `content`, the lowest log index at which a read saw it
    """
    log: list[int] = []
    used = 0  # how many of the indexed appends are in `log`
    for element, read_index in zip(content, read_indices, strict=True):
        append = operations[indexed_appends[used]] if used < len(indexed_appends) else None
        # The next indexed append can have added this element only if its index is not above that of a read which
        # shows the element. Otherwise a crashed append must have added it.
        if append is not None and append.argument == element and (append.witness or 0) <= read_index:
            log.append(indexed_appends[used])
            used += 1
        elif crashed_appends.get(element):
            log.append(crashed_appends[element].pop())
        else:
            return None
    # No read shows the remaining indexed appends, so they come last. Those that crashed need not have happened.
    return log + [position for position in indexed_appends[used:] if not operations[position].crashed]
