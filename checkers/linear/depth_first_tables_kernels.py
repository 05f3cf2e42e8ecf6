"""Builds the tables for the compiled register search, and updates them as the search moves between events.

Columns are copied element by element, since numba is slow to compile array assignments.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from crosswind.checkers.kernels.compiled import leaf, njit
from crosswind.checkers.linear.depth_first_layout import (
    BEFORE,
    CAS,
    CLASS,
    CLASS_FIELDS,
    COUNTS,
    EFFECTS,
    FIELD,
    INVOKED,
    KIND,
    LEFT,
    LISTED,
    LISTED_COUNT,
    MISS,
    NEVER,
    NONE,
    NOW_FIELDS,
    OPERATION,
    POSITION,
    READ,
    RETURNED,
    SHIFT,
    SLOT,
    SLOTS,
    STATE,
    SWAPPERS,
    TOP,
    VALUE_FIELDS,
    WORD,
    WRITE,
    A,
    B,
)

# By powers of two, which differ in what is left of them by 67.
_NUMBERS = np.zeros(67, np.int64)
_NUMBERS[[(1 << bit) % 67 for bit in range(SLOTS)]] = np.arange(SLOTS)


@njit(cache=True)
def _matters(kind: Any, a: Any, b: Any, returned: Any, values: int) -> Any:
    """Return a boolean array that says which operations the search must consider.

    A crashed operation is needed only if another operation may have seen the value that it writes. If any
    compare-and-set failed, all crashed updates are kept, since any of their values may have caused the failure.
    """
    kept = np.ones(kind.size, np.bool_)
    lookers = np.zeros(values, np.int64)
    missed = False
    for i in range(kind.size):
        missed |= kind[i] == MISS
        if returned[i] >= NEVER and (kind[i] in (READ, MISS) or (kind[i] == CAS and a[i] == b[i])):
            kept[i] = False
        elif kind[i] in (READ, CAS):
            lookers[a[i]] += 1
    again = not missed
    while again:
        again = False
        for i in range(kind.size):
            if kept[i] and returned[i] >= NEVER and lookers[a[i] if kind[i] == WRITE else b[i]] == 0:
                kept[i] = False
                if kind[i] == CAS:
                    lookers[a[i]] -= 1
                    again = True
    return kept


@njit(cache=True)
def register_classes(kind: Any, a: Any, b: Any, returned: Any, values: int) -> Any:
    """Group a register's operations into classes of equal operations.

    Return the class of each operation (NONE if the search can ignore it), then the kind, `a` and `b` of each class.
    """
    kept = _matters(kind, a, b, returned, values)
    size = 8
    while size < 2 * kind.size:
        size *= 2
    table = np.full(size, NONE, np.int64)
    class_of = np.full(kind.size, NONE, np.int64)
    kinds = np.empty(kind.size, np.int64)
    first = np.empty(kind.size, np.int64)
    second = np.empty(kind.size, np.int64)
    count = 0
    for i in range(kind.size):
        if not kept[i]:
            continue
        what = READ if kind[i] == CAS and a[i] == b[i] else kind[i]
        other = b[i] if what == CAS else 0
        at = (((what * 1000003 + a[i]) * 1000003 + other) * 2654435761 >> 8) & (size - 1)
        while table[at] != NONE:
            c = table[at]
            if kinds[c] == what and first[c] == a[i] and second[c] == other:
                break
            at = (at + 1) & (size - 1)
        if table[at] == NONE:
            kinds[count], first[count], second[count] = what, a[i], other
            table[at] = count
            count += 1
        class_of[i] = table[at]
    return class_of, kinds[:count], first[:count], second[:count]


@njit(cache=True)
def _order(class_of: Any, invoked: Any, returned: Any) -> Any:
    """Return all events in real-time order. Operation i's invocation is encoded as 2 * i, its return as 2 * i + 1."""
    ranks = 0
    for i in range(class_of.size):
        ranks = max(ranks, invoked[i] + 1, returned[i] + 1 if returned[i] < NEVER else 0)
    at_rank = np.full(ranks, NONE, np.int64)
    for i in range(class_of.size):
        if class_of[i] != NONE:
            at_rank[invoked[i]] = 2 * i
            if returned[i] < NEVER:
                at_rank[returned[i]] = 2 * i + 1
    return at_rank[at_rank != NONE]


@njit(cache=True)
def _enter(class_of: Any, returned: Any, events: Any) -> Any:
    """Build the table of operations, and give each completed operation a slot that no concurrent one uses.

    Return the table, and whether there were enough slots.
    """
    operations = np.empty((class_of.size, 3), np.int64)
    for i in range(class_of.size):
        operations[i, CLASS], operations[i, RETURNED] = class_of[i], returned[i]
    free = np.arange(SLOTS)
    count = SLOTS
    for event in events:
        op = event >> 1
        if event & 1:
            free[count] = operations[op, SLOT]
            count += 1
        elif returned[op] < NEVER:
            if count == 0:
                return operations, False
            count -= 1
            operations[op, SLOT] = free[count]
    return operations, True


@njit(cache=True)
def _crashed(operations: Any, classes: int) -> Any:
    found = np.zeros(classes, np.int64)
    for i in range(operations.shape[0]):
        if operations[i, CLASS] != NONE and operations[i, RETURNED] >= NEVER:
            found[operations[i, CLASS]] += 1
    return found


@njit(cache=True)
def _list_crashed(classes: Any, crashed: Any, now: Any) -> Any:
    """Reserve a bit field in the configuration for each class, to count the crashed operations used from that class.

    Each field has a spare bit above it. Return a mask of these spare bits, in the layout of a configuration.
    """
    word = COUNTS
    shift = 0
    spare = np.zeros(COUNTS + 1 + crashed.size, np.int64)
    for cls in np.nonzero(crashed)[0]:
        width = 2
        while crashed[cls] >> (width - 1):
            width += 1
        if shift + width > 63:
            word = word + 1
            shift = 0
        classes[cls, WORD] = word
        classes[cls, SHIFT] = shift
        classes[cls, FIELD] = (1 << (width - 1)) - 1
        classes[now[LISTED_COUNT], LISTED] = cls
        now[LISTED_COUNT] += 1
        spare[word] |= 1 << (shift + width - 1)
        shift += width
    return spare[: word + 1]


@njit(cache=True)
def tables(class_of: Any, kinds: Any, a: Any, b: Any, invoked: Any, returned: Any, count: int) -> Any:
    """Build the arrays of the search. The register has `count` distinct values, and value 0 is the initial one.

    Return (events, operations, classes, values, now, spare bits, initial configuration, whether there were enough
    slots). depth_first_layout.py describes the arrays.
    """
    events = _order(class_of, invoked, returned)
    operations, enough = _enter(class_of, returned, events)
    classes = np.zeros((kinds.size, CLASS_FIELDS), np.int64)
    for cls in range(kinds.size):
        classes[cls, KIND], classes[cls, A], classes[cls, B] = kinds[cls], a[cls], b[cls]
    values = np.zeros((count + 1, VALUE_FIELDS), np.int64)
    now = np.zeros(NOW_FIELDS, np.int64)
    spare = _list_crashed(classes, _crashed(operations, kinds.size), now)
    for cls in class_of:
        if cls != NONE:
            values[a[cls], LEFT + kinds[cls]] += 1
            now[LEFT + kinds[cls]] += 1
    now[TOP] = NONE
    return events, operations, classes, values, now, spare, np.zeros(spare.size, np.int64), enough


@leaf
def go_past(operations: Any, classes: Any, values: Any, now: Any, event: int, by: int) -> None:
    """Update the tables of pending operations for one event: apply it if `by` is 1, and undo it if `by` is -1."""
    op = event >> 1
    cls = operations[op, CLASS]
    kind = classes[cls, KIND]
    a = classes[cls, A]
    if operations[op, RETURNED] >= NEVER:
        classes[cls, INVOKED] += by
        if kind == CAS:
            values[a, SWAPPERS] += by
        return
    slot = operations[op, SLOT]
    now[OPERATION + slot] = op
    values[a, kind] ^= 1 << slot
    now[kind] ^= 1 << slot
    if event & 1:
        values[a, LEFT + kind] -= by
        now[LEFT + kind] -= by


@leaf
def lowest(bits: int) -> int:
    """Return the number of the lowest bit that is set."""
    return int(_NUMBERS[(bits & -bits) % 67])


@njit(cache=True)
def room(capacity: int, width: int) -> Any:
    """Allocate rows for `capacity` configurations, and an empty hash table that indexes the rows."""
    size = 16
    while size < 2 * capacity:
        size *= 2
    return np.empty((capacity, width), np.int64), np.full(size, NONE, np.int64)


@leaf
def find(rows: Any, heads: Any, one: Any) -> int:
    """Return the hash table index for configurations with the same position, state and effects as `one`.

    The entry at that index is empty if no such configuration is stored.
    """
    hashed = 1469598103934665603
    for i in (POSITION, STATE, EFFECTS):
        hashed = (hashed ^ one[i]) * 7046029254386353131
        hashed ^= hashed >> 29
    mask = heads.size - 1
    at = hashed & mask
    while heads[at] != NONE:
        row = heads[at]
        if (
            rows[row, POSITION] == one[POSITION]
            and rows[row, STATE] == one[STATE]
            and rows[row, EFFECTS] == one[EFFECTS]
        ):
            break
        at = (at + 1) & mask
    return int(at)


@njit(cache=True)
def more_room(rows: Any, count: int) -> Any:
    """Copy the stored configurations into an array four times as large, and return it with a new hash table."""
    wider, heads = room(4 * rows.shape[0], rows.shape[1])
    for row in range(count):
        for i in range(rows.shape[1]):
            wider[row, i] = rows[row, i]
        at = find(wider, heads, wider[row])
        wider[row, BEFORE] = heads[at]
        heads[at] = row
    return wider, heads
