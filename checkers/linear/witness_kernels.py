"""The kernels that check append-only lists against reported log indices. `witness.py` describes the check."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from crosswind.checkers.kernels.compiled import leaf, njit

NONE = -1
NEVER = 1 << 60
# NONE as an element's number, where that is unsigned.
_NO_ELEMENT = np.uint32(0xFFFFFFFF)
# Stored instead of the log index of an append that crashed, and of one that returned without reporting an index.
_CRASHED = -1
_NO_INDEX = -2

# The statuses that kernels return. The brackets name the operations whose positions are put into the array `found`
# (or `culprits`). For OUT_OF_ORDER, that array gets the ranks of a return and of an invocation instead.
(
    YES,
    REPEATED,  # an element was appended twice [both]
    UNTOLD,  # an append returned without a log index, and no read shows it [the append]
    NEVER_APPENDED,  # a read shows what nobody appended to its list [the read]
    SHOWN_TWICE,  # [the append, the read]
    OUT_OF_LOG_ORDER,  # a read shows two appends against their log indices [both appends]
    LOST,  # a read lacks an append, but shows appends with higher log indices [the append, the read]
    OTHER_CONTENT,  # neither of two reads is a prefix of the other [both]
    PAST_ITS_INDEX,  # a read shows an append with a higher log index than the read reports [both]
    SHORT_OF_ITS_INDEX,  # a read does not show an append up to the index it reports [both]
    OUT_OF_ORDER,  # one had returned before the other was invoked, yet comes after it
) = range(11)


class Calls(NamedTuple):
    """A batch of operations as arrays, in order of invocation. The first operation has the position `begin`.

    append:  whether the operation is an append; otherwise it is a read
    element: for an append, the ID of the appended element. Equal elements in two lists have different IDs
    witness: the reported log index, or -1 if it is unknown
    invoked, returned: ranks, which are positions in the order of all invocations and returns

    Read i returned contents[first[i] - first[0] : first[i + 1] - first[0]].
    """

    begin: int
    append: Any
    key: Any
    element: Any
    witness: Any
    invoked: Any
    returned: Any
    first: Any
    contents: Any


class Appends(NamedTuple):
    """Arrays that describe the append operation of each list element.

    at:      for each element, the position of its append, or NONE if the element was never appended
    rows:    for each appended element, its list, its log index, and the ranks of the append's return and invocation
    of_list: for each list, the number of appends
    """

    at: Any
    rows: Any
    of_list: Any


class Lists(NamedTuple):
    """The contents of all lists, as far as reads and log indices reveal them.

    Each list has one slot for each of its appends, in the only possible order, and one extra slot at the end.

    seen:    for each element, whether any read returned it
    base:    for each list, the index of its first slot
    known, longest: for each list, the length of its longest read, and the position of that read
    shown:   for each slot, its element, or NONE after the list's last element
    slots:   one row for each slot up to the end of the longest read. A row has four values:
             - the highest log index before the slot
             - the lowest log index at or after the slot
             - the earliest return of the reads that returned exactly the elements before the slot
             - the latest invocation of the same reads
    """

    seen: Any
    base: Any
    known: Any
    longest: Any
    shown: Any
    slots: Any


# The columns of Appends.rows and of Lists.slots. Values that are used together share a row, to be near in memory.
_LIST, _INDEX, _RETURNED, _INVOKED = range(4)
_INDEX_BEFORE, _INDEX_AFTER, _FIRST_RETURN, _LAST_INVOCATION = range(4)

# Three habits make these kernels fast:
# - They copy arrays out of the named tuples before a loop, since passing a tuple counts a reference to each array.
# - They handle appends and reads in separate loops, since the CPU cannot predict which of the two comes next.
# - They use unsigned indices, since numba checks a signed index for being negative.


@njit(cache=True)
def no_appends(lists: int, elements: int) -> Appends:
    return Appends(
        np.full(elements, NONE, np.int64), np.empty((elements, 4), np.int64), np.zeros(lists, np.int64)
    )


@njit(cache=True)
def empty_lists(appends: Appends) -> Lists:
    base = np.zeros(appends.of_list.size + 1, np.int64)
    base[1:] = np.cumsum(appends.of_list + 1)
    return Lists(
        np.zeros(appends.at.size, np.bool_),
        base,
        np.zeros(appends.of_list.size, np.int64),
        np.full(appends.of_list.size, NONE, np.int64),
        np.full(base[-1], NONE, np.int32),
        np.empty((base[-1], 4), np.int64),
    )


@njit(cache=True)
def _split_by_kind(calls: Calls) -> Any:
    """Return two arrays: the positions of all appends, and the positions of the completed reads."""
    append = calls.append
    returned = calls.returned
    appends = np.empty(append.size, np.uint32)
    reads = np.empty(append.size, np.uint32)
    append_count = 0
    read_count = 0
    for i in range(append.size):
        # To avoid a branch, store the position in both arrays, and advance only the one that it belongs to.
        appends[append_count] = i
        reads[read_count] = i
        append_count += append[i] != 0
        read_count += (append[i] == 0) & (returned[i] < NEVER)
    return appends[:append_count], reads[:read_count]


@njit(cache=True)
def enter(calls: Calls, appends: Appends, found: Any) -> int:
    """Record the append operations of the batch `calls` in `appends`, and return a status code."""
    positions, _ = _split_by_kind(calls)
    return int(_enter(calls, positions, appends, found))


@njit(cache=True)
def _enter(calls: Calls, positions: Any, appends: Appends, culprits: Any) -> int:
    """Record the appends at `positions` in the batch. Return REPEATED if an element was appended before, else YES."""
    keys = calls.key
    elements = calls.element
    witness = calls.witness
    invoked = calls.invoked
    returned = calls.returned
    begin = calls.begin
    append_of = appends.at
    rows = appends.rows
    append_counts = appends.of_list

    for i in positions:
        element = np.uint32(elements[i])
        key = np.uint32(keys[i])
        if append_of[element] != NONE:
            culprits[0] = append_of[element]
            culprits[1] = begin + i
            return REPEATED
        log_index = witness[i] if witness[i] >= 0 else _NO_INDEX
        append_of[element] = begin + i
        rows[element, _LIST] = key
        rows[element, _INDEX] = log_index if returned[i] < NEVER else _CRASHED
        rows[element, _RETURNED] = returned[i]
        rows[element, _INVOKED] = invoked[i]
        append_counts[key] += 1
    return YES


@njit(cache=True)
def show(calls: Calls, lists: Lists, found: Any) -> int:
    """Record the longest read of each list in `lists`, and return a status."""
    _, reads = _split_by_kind(calls)
    return int(_record_longest_reads(calls, reads, lists, found))


@njit(cache=True)
def _record_longest_reads(calls: Calls, reads: Any, lists: Lists, culprits: Any) -> int:
    """Find each list's longest read among `reads`, and copy the elements that it adds into the list's slots.

    Return YES, or NEVER_APPENDED if a read has more elements than were appended to its list.
    """
    keys = calls.key
    offsets = calls.first
    contents = calls.contents
    batch_start = calls.begin
    base = lists.base
    shown = lists.shown
    longest_lengths = lists.known
    longest_reads = lists.longest

    # The results of all reads are concatenated in `contents`. Read i has offsets[i + 1] - offsets[i] elements.
    # Lists grow over time, so going backwards finds the longest reads early and needs few updates.
    old_lengths = lists.known.copy()
    for i in reads[::-1]:
        read_key = np.uint32(keys[i])
        length = offsets[i + 1] - offsets[i]
        if length > longest_lengths[read_key]:
            longest_lengths[read_key] = length
            longest_reads[read_key] = batch_start + i

    for key in range(longest_lengths.size):
        if longest_lengths[key] > old_lengths[key]:
            # A list has a slot for each of its appends, and one extra slot.
            append_count = base[key + 1] - base[key] - 1
            if longest_lengths[key] > append_count:
                culprits[0] = longest_reads[key]
                return NEVER_APPENDED
            # Copy the elements that no read of an earlier batch has shown. The offsets need not start at 0, whereas
            # `contents` starts with this batch's first result.
            read_in_batch = longest_reads[key] - batch_start
            start = offsets[read_in_batch] - offsets[0]
            for nth in range(old_lengths[key], longest_lengths[key]):
                shown[base[key] + nth] = contents[start + nth]
    return YES


@njit(cache=True)
def settle(appends: Appends, lists: Lists, found: Any) -> int:
    """Determine the order of each list's appends, and return a status.

    Appends that a read saw come first, in the order of that read. The others follow in the order of their log indices.
    """
    status = _settle_shown(appends, lists, found)
    return int(status if status != YES else _settle_others(appends, lists, found))


@njit(cache=True)
def _settle_shown(appends: Appends, lists: Lists, culprits: Any) -> int:
    """Check that the elements of each longest read were appended, once and in log order, and fill in their slots.

    Return YES, or the status of the first violation. `culprits` then gets the positions of its operations.
    """
    append_of = appends.at
    rows = appends.rows
    seen = lists.seen
    base = lists.base
    shown = lists.shown
    slots = lists.slots

    for key in range(lists.known.size):
        # The last element so far whose append reported a log index, and that index.
        latest_element: Any = _NO_ELEMENT
        latest_index = NONE
        end = base[key] + lists.known[key]  # the slot after the list's longest read
        for signed_slot in range(base[key], end):
            slot = np.uint32(signed_slot)
            element = np.uint32(shown[signed_slot])
            if element >= append_of.size or append_of[element] == NONE or rows[element, _LIST] != key:
                culprits[0] = lists.longest[key]
                return NEVER_APPENDED
            if seen[element]:
                culprits[0] = append_of[element]
                culprits[1] = lists.longest[key]
                return SHOWN_TWICE
            seen[element] = True

            # The index is negative if the append reported none; `_settle_others` then corrects _INDEX_AFTER. No read
            # has been recorded for the slot yet, so its ranks start as NEVER and NONE, which `_compare` replaces.
            index = rows[element, _INDEX]
            slots[slot, _INDEX_BEFORE] = latest_index
            slots[slot, _INDEX_AFTER] = index
            slots[slot, _FIRST_RETURN] = NEVER
            slots[slot, _LAST_INVOCATION] = NONE
            if index >= 0:
                if index <= latest_index:
                    culprits[0] = append_of[latest_element]
                    culprits[1] = append_of[element]
                    return OUT_OF_LOG_ORDER
                latest_element = element
                latest_index = index

        # The slot after the longest read.
        slots[end, _INDEX_BEFORE] = latest_index
        slots[end, _INDEX_AFTER] = NEVER
        slots[end, _FIRST_RETURN] = NEVER
        slots[end, _LAST_INVOCATION] = NONE
    return YES


@njit(cache=True)
def _settle_others(appends: Appends, lists: Lists, culprits: Any) -> int:
    """Place the appends that no read shows, and then complete the column _INDEX_AFTER of all slots.

    These appends go after the longest read of their list, in order of their log indices. Return YES, or the status of
    the first append that cannot be placed. `culprits` then gets the positions of the operations concerned.
    """
    append_of = appends.at
    rows = appends.rows
    slots = lists.slots
    shown = lists.shown

    # For each list: the slot after its longest read, its next free slot, and the element that was added last.
    ends = lists.base[:-1] + lists.known
    free_slots = ends.copy()
    latest = np.full(ends.size, NONE)
    unseen = _not_shown(appends, lists)
    # _NO_INDEX is negative, so an append without an index is sorted first, and ends the check.
    for element in unseen[np.argsort(rows[unseen, _INDEX])]:
        key = rows[element, _LIST]
        index = rows[element, _INDEX]
        if index == _NO_INDEX:
            culprits[0] = append_of[element]
            return UNTOLD
        # If the longest read shows an append with this index or a higher one, it should have shown this append too.
        if index <= slots[ends[key], _INDEX_BEFORE]:
            culprits[0] = append_of[element]
            culprits[1] = lists.longest[key]
            return LOST
        # Two appends to one list cannot have the same log index.
        if latest[key] != NONE and rows[latest[key], _INDEX] == index:
            culprits[0] = append_of[latest[key]]
            culprits[1] = append_of[element]
            return OUT_OF_LOG_ORDER
        latest[key] = element
        slots[ends[key], _INDEX_AFTER] = min(slots[ends[key], _INDEX_AFTER], index)
        shown[free_slots[key]] = element
        free_slots[key] += 1

    # `_compare` needs _INDEX_AFTER to be the lowest log index at or after each slot. So far, a slot within the longest
    # read has the index of its own append, which is negative if the append reported none. Going backwards, give such a
    # slot the index of the next slot that has one.
    for key in range(ends.size):
        next_index = slots[ends[key], _INDEX_AFTER]
        for slot in range(ends[key] - 1, lists.base[key] - 1, -1):
            if slots[slot, _INDEX_AFTER] >= 0:
                next_index = slots[slot, _INDEX_AFTER]
            slots[slot, _INDEX_AFTER] = next_index
    return YES


@njit(cache=True)
def _not_shown(appends: Appends, lists: Lists) -> Any:
    """Return the elements that no read shows, and whose appends did not crash."""
    append_of = appends.at
    rows = appends.rows
    seen = lists.seen
    elements = np.empty(append_of.size, np.int64)
    count = 0
    for element in range(append_of.size):
        if not seen[element] and append_of[element] != NONE and rows[element, _INDEX] != _CRASHED:
            elements[count] = element
            count += 1
    return elements[:count]


@njit(cache=True)
def compare(calls: Calls, appends: Appends, lists: Lists, found: Any) -> int:
    """Compare each read with its list, record the read's time, and return a status."""
    _, reads = _split_by_kind(calls)
    return int(_compare(calls, reads, appends, lists, found))


@njit(cache=True)
def _compare(calls: Calls, reads: Any, appends: Appends, lists: Lists, culprits: Any) -> int:
    """Check that each read returned a prefix of its list that ends at its log index, and record the read's ranks."""
    keys = calls.key
    witness = calls.witness
    offsets = calls.first
    contents = calls.contents
    invoked = calls.invoked
    returned = calls.returned
    base = lists.base
    shown = lists.shown
    slots = lists.slots

    for i in reads:
        key = np.uint32(keys[i])
        first_slot = base[key]
        length = offsets[i + 1] - offsets[i]
        slot = np.uint32(first_slot + length)  # the first slot that the read does not show
        is_prefix = same(contents, offsets[i] - offsets[0], shown, first_slot, length)
        # `witness` is the log index that the read reported, or -1. The read must show all appends up to that index,
        # and no others. _INDEX_BEFORE is the highest index that it shows, and _INDEX_AFTER the lowest that it lacks.
        shows_too_much = witness[i] >= 0 and slots[slot, _INDEX_BEFORE] > witness[i]
        shows_too_little = slots[slot, _INDEX_AFTER] <= witness[i]
        if not is_prefix or shows_too_much or shows_too_little:
            read = calls.begin + i
            if not is_prefix:
                culprits[0] = min(read, lists.longest[key])
                culprits[1] = max(read, lists.longest[key])
                return OTHER_CONTENT
            column = _INDEX_BEFORE if shows_too_much else _INDEX_AFTER
            culprits[0] = _appended_at(appends, key, slots[slot, column])
            culprits[1] = read
            return PAST_ITS_INDEX if shows_too_much else SHORT_OF_ITS_INDEX
        slots[slot, _FIRST_RETURN] = min(slots[slot, _FIRST_RETURN], returned[i])
        slots[slot, _LAST_INVOCATION] = max(slots[slot, _LAST_INVOCATION], invoked[i])
    return YES


@njit(cache=True)
def _appended_at(appends: Appends, key: Any, index: int) -> int:
    """Return the position of the operation that appended to the list `key` at the log index `index`."""
    append_of = appends.at
    rows = appends.rows
    matches = (append_of != NONE) & (rows[:, _LIST] == key) & (rows[:, _INDEX] == index)
    return int(append_of[np.nonzero(matches)[0][0]])


@njit(cache=True)
def in_order(appends: Appends, lists: Lists, found: Any) -> int:
    """Check that the order of each list's operations respects real time. Return YES or OUT_OF_ORDER.

    For OUT_OF_ORDER, `found` gets the ranks of the return and of the invocation that contradict the order.
    """
    rows = appends.rows
    base = lists.base
    shown = lists.shown
    slots = lists.slots

    # Go through each list's operations in the order of its slots. An operation contradicts real time if it returned
    # before an operation that stands earlier in this order was invoked.
    for key in range(base.size - 1):
        last_invocation = NONE
        end = base[key] + lists.known[key]
        for signed_slot in range(base[key], base[key + 1]):
            slot = np.uint32(signed_slot)
            element = np.uint32(shown[signed_slot])

            # First come the reads that returned exactly the elements before this slot. `end` is the slot after the
            # longest read, so later slots have no such reads.
            if signed_slot <= end:
                if slots[slot, _FIRST_RETURN] < last_invocation:
                    found[0] = slots[slot, _FIRST_RETURN]
                    found[1] = last_invocation
                    return OUT_OF_ORDER
                last_invocation = max(last_invocation, slots[slot, _LAST_INVOCATION])

            # Then the append of the slot's element.
            if element == _NO_ELEMENT:
                break
            if rows[element, _RETURNED] < last_invocation:
                found[0] = rows[element, _RETURNED]
                found[1] = last_invocation
                return OUT_OF_ORDER
            last_invocation = max(last_invocation, rows[element, _INVOKED])
    return YES


@njit(cache=True)
def explain(calls: Calls, keys: int, elements: int, found: Any) -> int:
    """Run all passes of the check on operations that fit in a single batch, and return a status."""
    positions, reads = _split_by_kind(calls)
    appends = no_appends(keys, elements)
    status = _enter(calls, positions, appends, found)
    if status != YES:
        return int(status)
    lists = empty_lists(appends)
    status = _record_longest_reads(calls, reads, lists, found)
    if status == YES:
        status = settle(appends, lists, found)
    if status == YES:
        status = _compare(calls, reads, appends, lists, found)
    return int(in_order(appends, lists, found) if status == YES else status)


@leaf
def same(one: Any, begin: int, other: Any, start: int, count: int) -> bool:
    """Return whether one[begin : begin + count] equals other[start : start + count]."""
    differ = False
    for i in range(count):
        differ |= one[begin + i] != other[start + i]
    return not differ
