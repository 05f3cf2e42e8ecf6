"""The kernels that check append-only lists against reported log indices. `witness.py` describes the check."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from crosswind.checkers.kernels.compiled import leaf, njit

NONE = -1
NEVER = 1 << 60
# NONE as an element's number, where that is unsigned.
_NOTHING = np.uint32(0xFFFFFFFF)
# In place of the log index of an append that crashed, and of one that returned without telling any.
_CRASHED = -1
_UNTOLD = -2

# What came of it. In brackets the operations that `found` gets; of OUT_OF_ORDER the ranks of a return and of
# an invocation.
(
    YES,
    REPEATED,  # an element was appended twice [both]
    UNTOLD,  # an append returned, no read shows it and it told no log index [it]
    NEVER_APPENDED,  # a read shows what nobody appended to its list [the read]
    SHOWN_TWICE,  # [the append, the read]
    OUT_OF_LOG_ORDER,  # a read shows two appends against their log indices [both appends]
    LOST,  # a read shows appends from behind one that it does not show [the append, the read]
    OTHER_CONTENT,  # two reads where neither shows what the other begins with [both]
    PAST_ITS_INDEX,  # a read shows an append from behind the index it reports [both]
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


# The columns of an append's row and of a slot's: it has to be found once only, and lies together.
_LIST, _INDEX, _RETURNED, _INVOKED = range(4)
_BEFORE, _AFTER, _FIRST_RETURN, _LAST_INVOCATION = range(4)

# Whole tables are handed on only between loops, not inside them: every array of one is counted each time.
# Appends and reads are gone through apart, since nobody could foretell which of the two comes next. And an
# index is unsigned where that is quicker: any other is looked at first for being negative.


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
def _apart(calls: Calls) -> Any:
    """Return two arrays: the positions of all appends, and the positions of the completed reads."""
    append = calls.append
    returned = calls.returned
    appends = np.empty(append.size, np.uint32)
    reads = np.empty(append.size, np.uint32)
    appended = read = 0
    for i in range(append.size):
        appends[appended] = reads[read] = i
        appended += append[i] != 0
        read += (append[i] == 0) & (returned[i] < NEVER)
    return appends[:appended], reads[:read]


@njit(cache=True)
def enter(calls: Calls, appends: Appends, found: Any) -> int:
    """Record the append operations of the batch `calls` in `appends`, and return a status code."""
    return int(_enter(calls, _apart(calls)[0], appends, found))


@njit(cache=True)
def _enter(calls: Calls, positions: Any, appends: Appends, found: Any) -> int:
    keys = calls.key
    elements = calls.element
    witness = calls.witness
    invoked = calls.invoked
    returned = calls.returned
    begin = calls.begin
    at = appends.at
    rows = appends.rows
    of_list = appends.of_list
    for i in positions:
        element = np.uint32(elements[i])
        key = np.uint32(keys[i])
        if at[element] != NONE:
            found[0] = at[element]
            found[1] = begin + i
            return REPEATED
        told = witness[i] if witness[i] >= 0 else _UNTOLD
        at[element] = begin + i
        rows[element, _LIST] = key
        rows[element, _INDEX] = told if returned[i] < NEVER else _CRASHED
        rows[element, _RETURNED], rows[element, _INVOKED] = returned[i], invoked[i]
        of_list[key] += 1
    return YES


@njit(cache=True)
def show(calls: Calls, lists: Lists, found: Any) -> int:
    """Record the longest read of each list in `lists`, and return a status."""
    return int(_show(calls, _apart(calls)[1], lists, found))


@njit(cache=True)
def _show(calls: Calls, reads: Any, lists: Lists, found: Any) -> int:
    keys = calls.key
    first = calls.first
    contents = calls.contents
    begin = calls.begin
    base = lists.base
    shown = lists.shown
    known = lists.known
    longest = lists.longest
    before = lists.known.copy()
    for i in reads[::-1]:  # the longest come last, so that few are longer than what was seen
        which = np.uint32(keys[i])
        length = first[i + 1] - first[i]
        if length > known[which]:
            known[which] = length
            longest[which] = begin + i
    for key in range(known.size):
        if known[key] > before[key]:
            if known[key] >= base[key + 1] - base[key]:
                found[0] = longest[key]
                return NEVER_APPENDED
            start = first[longest[key] - begin] - first[0]
            for nth in range(before[key], known[key]):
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
def _settle_shown(appends: Appends, lists: Lists, found: Any) -> int:
    at = appends.at
    rows = appends.rows
    seen = lists.seen
    base = lists.base
    shown = lists.shown
    slots = lists.slots
    for key in range(lists.known.size):
        latest: Any = _NOTHING
        latest_index = NONE
        end = base[key] + lists.known[key]
        for place in range(base[key], end):
            slot = np.uint32(place)
            element = np.uint32(shown[place])
            if element >= at.size or at[element] == NONE or rows[element, _LIST] != key:
                found[0] = lists.longest[key]
                return NEVER_APPENDED
            if seen[element]:
                found[0], found[1] = at[element], lists.longest[key]
                return SHOWN_TWICE
            seen[element] = True
            index = rows[element, _INDEX]
            slots[slot, _BEFORE] = latest_index
            slots[slot, _AFTER] = index
            slots[slot, _FIRST_RETURN] = NEVER
            slots[slot, _LAST_INVOCATION] = NONE
            if index >= 0:
                if index <= latest_index:
                    found[0], found[1] = at[latest], at[element]
                    return OUT_OF_LOG_ORDER
                latest = element
                latest_index = index
        slots[end, _BEFORE] = latest_index
        slots[end, _AFTER] = NEVER
        slots[end, _FIRST_RETURN] = NEVER
        slots[end, _LAST_INVOCATION] = NONE
    return YES


@njit(cache=True)
def _settle_others(appends: Appends, lists: Lists, found: Any) -> int:
    at = appends.at
    rows = appends.rows
    slots = lists.slots
    shown = lists.shown
    ends = lists.base[:-1] + lists.known
    free = ends.copy()
    latest = np.full(ends.size, NONE)
    others = _not_shown(appends, lists)
    for element in others[np.argsort(rows[others, _INDEX])]:
        key = rows[element, _LIST]
        index = rows[element, _INDEX]
        if index == _UNTOLD:
            found[0] = at[element]
            return UNTOLD
        if index <= slots[ends[key], _BEFORE]:
            found[0], found[1] = at[element], lists.longest[key]
            return LOST
        if latest[key] != NONE and rows[latest[key], _INDEX] == index:
            found[0], found[1] = at[latest[key]], at[element]
            return OUT_OF_LOG_ORDER
        latest[key] = element
        slots[ends[key], _AFTER] = min(slots[ends[key], _AFTER], index)
        shown[free[key]] = element
        free[key] += 1
    for key in range(ends.size):
        after = slots[ends[key], _AFTER]
        for slot in range(ends[key] - 1, lists.base[key] - 1, -1):
            after = slots[slot, _AFTER] if slots[slot, _AFTER] >= 0 else after
            slots[slot, _AFTER] = after
    return YES


@njit(cache=True)
def _not_shown(appends: Appends, lists: Lists) -> Any:
    """Return the elements that were appended and that no read shows."""
    at = appends.at
    rows = appends.rows
    seen = lists.seen
    elements = np.empty(at.size, np.int64)
    count = 0
    for element in range(at.size):
        if not seen[element]:  # few
            elements[count] = element
            count += (at[element] != NONE) & (rows[element, _INDEX] != _CRASHED)
    return elements[:count]


@njit(cache=True)
def compare(calls: Calls, appends: Appends, lists: Lists, found: Any) -> int:
    """Compare each read with its list, record the read's time, and return a status."""
    return int(_compare(calls, _apart(calls)[1], appends, lists, found))


@njit(cache=True)
def _compare(calls: Calls, reads: Any, appends: Appends, lists: Lists, found: Any) -> int:
    keys = calls.key
    witness = calls.witness
    first = calls.first
    contents = calls.contents
    invoked = calls.invoked
    returned = calls.returned
    base = lists.base
    shown = lists.shown
    slots = lists.slots
    for i in reads:
        key = np.uint32(keys[i])
        begin = base[key]
        length = first[i + 1] - first[i]
        slot = np.uint32(begin + length)
        alike = same(contents, first[i] - first[0], shown, begin, length)
        past = witness[i] >= 0 and slots[slot, _BEFORE] > witness[i]
        if not alike or past or slots[slot, _AFTER] <= witness[i]:
            found[1] = calls.begin + i
            if not alike:
                found[0], found[1] = min(found[1], lists.longest[key]), max(found[1], lists.longest[key])
                return OTHER_CONTENT
            found[0] = _appended_at(appends, key, slots[slot, _BEFORE if past else _AFTER])
            return PAST_ITS_INDEX if past else SHORT_OF_ITS_INDEX
        slots[slot, _FIRST_RETURN] = min(slots[slot, _FIRST_RETURN], returned[i])
        slots[slot, _LAST_INVOCATION] = max(slots[slot, _LAST_INVOCATION], invoked[i])
    return YES


@njit(cache=True)
def _appended_at(appends: Appends, key: Any, index: int) -> int:
    """Return the position of the operation that appended to the list `key` at the log index `index`."""
    at = appends.at
    rows = appends.rows
    there = (at != NONE) & (rows[:, _LIST] == key) & (rows[:, _INDEX] == index)
    return int(at[np.nonzero(there)[0][0]])


@njit(cache=True)
def in_order(appends: Appends, lists: Lists, found: Any) -> int:
    """Check that the order of each list's operations respects real time. Return YES or OUT_OF_ORDER."""
    rows = appends.rows
    base = lists.base
    shown = lists.shown
    slots = lists.slots
    for key in range(base.size - 1):
        latest = NONE
        end = base[key] + lists.known[key]
        for place in range(base[key], base[key + 1]):
            slot = np.uint32(place)
            element = np.uint32(shown[place])
            if place <= end:
                if slots[slot, _FIRST_RETURN] < latest:
                    found[0] = slots[slot, _FIRST_RETURN]
                    found[1] = latest
                    return OUT_OF_ORDER
                latest = max(latest, slots[slot, _LAST_INVOCATION])
            if element == _NOTHING:
                break
            if rows[element, _RETURNED] < latest:
                found[0] = rows[element, _RETURNED]
                found[1] = latest
                return OUT_OF_ORDER
            latest = max(latest, rows[element, _INVOKED])
    return YES


@njit(cache=True)
def explain(calls: Calls, keys: int, elements: int, found: Any) -> int:
    """Run all passes of the check on operations that fit in a single batch, and return a status."""
    positions, reads = _apart(calls)
    appends = no_appends(keys, elements)
    status = _enter(calls, positions, appends, found)
    if status != YES:
        return int(status)
    lists = empty_lists(appends)
    status = _show(calls, reads, lists, found)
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
