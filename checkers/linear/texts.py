"""A linearizability check for a string with put, append and get. It needs reads that can be split into their writes.

The result of a read then shows which put wrote the start of the string, and in which order the appends followed.
So that put, these appends and their reads form a group with a known order (checkers/linear/places.py). No other
operation takes effect inside the group.

The groups are ordered like the zones of Gibbons and Korach ("Testing Shared Memories", SIAM J. Computing 26(4), 1997,
§4): group A precedes group B if an operation of A returned before an operation of B was invoked.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from crosswind.checkers.linear.operations import Decision, Operation
from crosswind.checkers.linear.places import in_places, no
from crosswind.checkers.verdict import Validity

ALGORITHM = "texts"
# Stands for the put of the group that begins with the initial text.
_INITIAL = -1


@dataclass(slots=True)
class _Group:
    """Operations that take effect consecutively: a put, or the initial text, with the appends and reads that follow.

    A write whose text no read returned forms a separate group.

    longest: the longest text that one of the group's reads returned
    reads:   the positions of the reads, those with the longest text first
    places:  maps the position of each operation to its index in the group's order
    """

    longest: str = ""
    reads: list[int] = field(default_factory=list)
    places: dict[int, int] = field(default_factory=dict)


def texts(operations: Sequence[Operation]) -> Decision | None:
    """Decide whether a history of puts, appends and gets on one string is linearizable.

    Return None if it has any other operation. Also return None if one written string is a prefix of another, because
    the result of a read could then be split into writes in several ways.
    """
    writes: dict[str, int] = {}  # {text: the position of the put or append that wrote it}
    gets: list[int] = []
    for position, operation in enumerate(operations):
        if not _is_text(operation):
            return None
        if operation.f != "get":
            if operation.argument in writes:
                return None
            writes[operation.argument] = position
        elif not operation.crashed:
            gets.append(position)

    # Check whether one written text is a prefix of another. Comparing neighbours in sorted order is enough, because a
    # prefix is sorted directly before the texts that start with it.
    if "" in writes or any(second.startswith(first) for first, second in pairwise(sorted(writes))):
        return None

    lengths = sorted({len(text) for text in writes})
    groups = _groups(operations, writes, lengths, gets)
    if isinstance(groups, Decision):
        return groups

    # The first group is that of the initial text. It is empty if no read began with that text.
    grouped = {position for group in groups for position in group.places}
    has_initial_group = bool(groups[0].places)
    if not has_initial_group:
        del groups[0]
    for position in writes.values():
        if position not in grouped and not operations[position].crashed:  # it was overwritten before any read
            groups.append(_Group(places={position: 0}))
    return _order_groups(operations, groups, has_initial_group)


def _is_text(operation: Operation) -> bool:
    if operation.f == "get":
        return operation.crashed or operation.result is None or isinstance(operation.result, str)
    return operation.f in ("put", "append") and isinstance(operation.argument, str)


def _groups(
    operations: Sequence[Operation], writes: dict[str, int], lengths: Sequence[int], gets: Iterable[int]
) -> list[_Group] | Decision:
    """Return one group for the initial text, and one group for each put whose text a read returned.

    Return a NO decision if the result of a read cannot be explained.

    writes:  {text: the position of the put or append that wrote it}
    lengths: the distinct lengths of those texts
    gets:    the positions of the completed reads
    """
    # The start of a read's text shows which put the read saw. If the text is empty or starts with an append, the read
    # belongs to the group of the initial text.
    by_put: dict[int, _Group] = {_INITIAL: _Group()}
    for get in gets:
        text = operations[get].result or ""
        put = _INITIAL
        if text:
            first_write = _write_at(writes, lengths, text, 0)
            if first_write is None:
                return no(ALGORITHM, "never-written", [get])
            if operations[first_write].f == "put":
                put = first_write
        group = by_put.setdefault(put, _Group())
        group.reads.append(get)
        group.longest = max(group.longest, text, key=len)

    group_of_write: dict[int, _Group] = {}
    for group in by_put.values():
        group.reads.sort(key=lambda get: -len(operations[get].result or ""))
        longest_read = group.reads[:1]  # a list, because the group of the initial text may have no read

        # Split the longest text into writes. The n-th write has the place 2n, and a read that ends with it 2n + 1.
        # `place_by_length` gives the place of a read by the length of its text. An empty text comes before all writes.
        place_by_length = {0: 1}
        length = 0
        while length < len(group.longest):
            write = _write_at(writes, lengths, group.longest, length)
            if write is None:
                return no(ALGORITHM, "never-written", longest_read)
            if write in group_of_write:
                return no(ALGORITHM, "seen-twice", [write, *longest_read, *group_of_write[write].reads])
            if length > 0 and operations[write].f == "put":
                return no(ALGORITHM, "put-without-effect", [write, *longest_read])
            group_of_write[write] = group
            place = 2 * len(place_by_length)
            group.places[write] = place
            length += len(operations[write].argument)
            place_by_length[length] = place + 1

        for get in group.reads:
            text = operations[get].result or ""
            if not group.longest.startswith(text) or len(text) not in place_by_length:
                return no(ALGORITHM, "incompatible-reads", [get, *longest_read])
            group.places[get] = place_by_length[len(text)]
    return list(by_put.values())


def _write_at(writes: dict[str, int], lengths: Sequence[int], text: str, start: int) -> int | None:
    """Return the position of the write whose text occurs in `text` at the offset `start`, or None."""
    for length in lengths:
        write = writes.get(text[start : start + length])
        if write is not None:
            return write
    return None


def _order_groups(
    operations: Sequence[Operation], groups: Sequence[_Group], has_initial_group: bool
) -> Decision:
    """Order the groups of operations by real time, and return YES with the linearization, or NO if that fails.

    Each step picks a group that no remaining group must precede. The group of the initial text, if any, comes first.
    """
    orders: list[list[int]] = []
    for group in groups:
        members = list(group.places)
        order = in_places([operations[position] for position in members], list(group.places.values()))
        if isinstance(order, tuple):  # not an order, but two operations whose places contradict real time
            return no(ALGORITHM, "stale-read", [*(members[i] for i in order), *group.reads[:1]])
        orders.append([members[i] for i in order])

    # Of each group: the operation that returned first, and the one that was invoked last.
    extremes = [
        (
            min(order, key=lambda position: operations[position].returned),
            max(order, key=lambda position: operations[position].invoked),
        )
        for order in orders
    ]
    first_return = [operations[first].returned for first, _ in extremes]
    last_invocation = [operations[last].invoked for _, last in extremes]
    if has_initial_group:
        # -1 is before all ranks, which makes this group the first.
        first_return[0] = -1

    # A group must precede another if its first return is before the other's last invocation.
    by_return = sorted(range(len(groups)), key=lambda i: first_return[i])
    by_invocation = sorted(range(len(groups)), key=lambda i: last_invocation[i])
    is_done = [False] * len(groups)

    def first_remaining(sorted_groups: list[int], index: int) -> int:
        """Return the first index from `index` on whose group is not done, or the number of groups."""
        while index < len(groups) and is_done[sorted_groups[index]]:
            index += 1
        return index

    linearization: list[int] = []
    invocation_index = 0
    return_index = 0
    for _ in groups:
        invocation_index = first_remaining(by_invocation, invocation_index)
        return_index = first_remaining(by_return, return_index)
        # Only two groups need to be considered as the next one. The first candidate is the group whose last invocation
        # is earliest. It can come next unless the group that returned first must precede it, or is that same group.
        chosen = by_invocation[invocation_index]
        first_to_return = by_return[return_index]
        if chosen == first_to_return or last_invocation[chosen] > first_return[first_to_return]:
            # The second candidate is the group that returned first. If the group that returned second must precede
            # it, each of the two must precede the other, and no order exists.
            chosen = first_to_return
            second_index = first_remaining(by_return, return_index + 1)
            if second_index < len(groups) and last_invocation[chosen] > first_return[by_return[second_index]]:
                other = by_return[second_index]
                longest_reads = [*groups[chosen].reads[:1], *groups[other].reads[:1]]
                return no(ALGORITHM, "stale-read", [*extremes[chosen], *extremes[other], *longest_reads])
        is_done[chosen] = True
        linearization += orders[chosen]
    return Decision(Validity.YES, ALGORITHM, order=linearization)
