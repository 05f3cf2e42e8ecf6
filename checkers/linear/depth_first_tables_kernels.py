"""Builds the tables for the compiled register search, and updates them as the search moves between events.

Columns are copied element by element, since numba is slow to compile array assignments.
`depth_first_layout.py` describes the tables. The input has an entry for each operation or class in these arrays:

kind:     READ, WRITE, CAS or MISS (a compare-and-set that failed)
a:        the number of the value that it reads, writes or expects
b:        the number of the value that a compare-and-set writes
returned: the rank of its return among all events, or NEVER if it crashed

An event is 2 * i for the invocation of operation i, and 2 * i + 1 for its return.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from crosswind.checkers.kernels.compiled import leaf, njit
from crosswind.checkers.linear.depth_first_layout import (
    CAS,
    CLASS,
    CLASS_FIELDS,
    COUNTS,
    CRASHED_CAS,
    CRASHED_CLASS,
    CRASHED_CLASS_COUNT,
    CRASHED_INVOKED,
    FIELD_MASK,
    KIND,
    LINEARIZED,
    MISS,
    NEVER,
    NEW_VALUE,
    NEXT_IN_BUCKET,
    NONE,
    NOW_FIELDS,
    OPERATION,
    POSITION,
    READ,
    REMAINING,
    RETURNED,
    SHIFT,
    SLOT,
    SLOTS,
    STATE,
    TOP,
    VALUE,
    VALUE_FIELDS,
    WORD,
    WRITE,
)

# Maps a power of two, modulo 67, to its exponent. That works because all 62 powers leave different remainders.
_BIT_NUMBERS = np.zeros(67, np.int64)
_BIT_NUMBERS[[(1 << bit) % 67 for bit in range(SLOTS)]] = np.arange(SLOTS)


@njit(cache=True)
def _matters(kind: Any, a: Any, b: Any, returned: Any, values: int) -> Any:
    """Return a boolean array that says which operations the search must consider.

    A crashed operation is needed only if another operation may have seen the value that it writes. If any
    compare-and-set failed, all crashed updates are kept, since any of their values may have caused the failure.
    """
    is_needed = np.ones(kind.size, np.bool_)
    observers = np.zeros(values, np.int64)  # for each value, how many needed operations expect it
    has_miss = False
    for i in range(kind.size):
        has_miss |= kind[i] == MISS
        changes_nothing = kind[i] in (READ, MISS) or (kind[i] == CAS and a[i] == b[i])
        if returned[i] >= NEVER and changes_nothing:
            is_needed[i] = False
        elif kind[i] in (READ, CAS):
            observers[a[i]] += 1

    # Dropping a crashed cas takes an observer from its expected value, so further operations may become needless.
    needs_another_pass = not has_miss
    while needs_another_pass:
        needs_another_pass = False
        for i in range(kind.size):
            written = a[i] if kind[i] == WRITE else b[i]
            if is_needed[i] and returned[i] >= NEVER and observers[written] == 0:
                is_needed[i] = False
                if kind[i] == CAS:
                    observers[a[i]] -= 1
                    needs_another_pass = True
    return is_needed


@njit(cache=True)
def register_classes(kind: Any, a: Any, b: Any, returned: Any, values: int) -> Any:
    """Group a register's operations into classes of equal operations.

    Return the class of each operation (NONE if the search can ignore it), then the kind, `a` and `b` of each class.

    values: the number of distinct values
    """
    is_needed = _matters(kind, a, b, returned, values)
    class_of = np.full(kind.size, NONE, np.int64)
    class_kinds = np.empty(kind.size, np.int64)
    class_values = np.empty(kind.size, np.int64)
    class_new_values = np.empty(kind.size, np.int64)
    class_count = 0

    # A hash table with linear probing maps (kind, value, new value) to a class. Its size is a power of two.
    size = 8
    while size < 2 * kind.size:
        size *= 2
    table = np.full(size, NONE, np.int64)

    for i in range(kind.size):
        if not is_needed[i]:
            continue
        # A cas that writes the value which it expects is in effect a read.
        op_kind = READ if kind[i] == CAS and a[i] == b[i] else kind[i]
        new_value = b[i] if op_kind == CAS else 0

        # The constants only mix the bits. Any hash would do, since the loop compares the classes themselves.
        hashed = (((op_kind * 1000003 + a[i]) * 1000003 + new_value) * 2654435761) >> 8
        bucket = hashed & (size - 1)
        while table[bucket] != NONE:
            other = table[bucket]
            if (
                class_kinds[other] == op_kind
                and class_values[other] == a[i]
                and class_new_values[other] == new_value
            ):
                break
            bucket = (bucket + 1) & (size - 1)

        if table[bucket] == NONE:  # the first operation of a new class
            class_kinds[class_count] = op_kind
            class_values[class_count] = a[i]
            class_new_values[class_count] = new_value
            table[bucket] = class_count
            class_count += 1
        class_of[i] = table[bucket]
    return class_of, class_kinds[:class_count], class_values[:class_count], class_new_values[:class_count]


@njit(cache=True)
def _events_in_order(class_of: Any, invoked: Any, returned: Any) -> Any:
    """Return all events in real-time order. Operation i's invocation is encoded as 2 * i, its return as 2 * i + 1."""
    rank_count = 0
    for i in range(class_of.size):
        rank_count = max(rank_count, invoked[i] + 1, returned[i] + 1 if returned[i] < NEVER else 0)
    at_rank = np.full(rank_count, NONE, np.int64)
    for i in range(class_of.size):
        if class_of[i] != NONE:
            at_rank[invoked[i]] = 2 * i
            if returned[i] < NEVER:
                at_rank[returned[i]] = 2 * i + 1
    return at_rank[at_rank != NONE]


@njit(cache=True)
def _operations_table(class_of: Any, returned: Any, events: Any) -> Any:
    """Build the table of operations, and give each completed operation a slot that no concurrent one uses.

    A slot is the operation's bit in the masks of pending operations. It is taken at the invocation, and freed at the
    return. Return the table, and whether there were enough slots.
    """
    operations = np.empty((class_of.size, 3), np.int64)  # the columns are CLASS, RETURNED and SLOT
    for i in range(class_of.size):
        operations[i, CLASS] = class_of[i]
        operations[i, RETURNED] = returned[i]

    free_slots = np.arange(SLOTS)  # a stack
    free_count = SLOTS
    for event in events:
        op = event >> 1
        if event & 1:  # a return
            free_slots[free_count] = operations[op, SLOT]
            free_count += 1
        elif returned[op] < NEVER:  # the invocation of an operation that will return
            if free_count == 0:
                return operations, False
            free_count -= 1
            operations[op, SLOT] = free_slots[free_count]
    return operations, True


@njit(cache=True)
def _count_crashed(operations: Any, class_count: int) -> Any:
    counts = np.zeros(class_count, np.int64)
    for i in range(operations.shape[0]):
        if operations[i, CLASS] != NONE and operations[i, RETURNED] >= NEVER:
            counts[operations[i, CLASS]] += 1
    return counts


@njit(cache=True)
def _reserve_counters(classes: Any, crashed: Any, search: Any) -> Any:
    """Reserve a bit field in the configuration for each class, to count the crashed operations used from that class.

    Each field has a guard bit above it, which lets one subtraction compare all fields of a word.
    Return a mask of these guard bits, in the layout of a configuration.

    classes: gets the location of each field: its WORD (a column of the configuration), SHIFT and FIELD_MASK
    crashed: the number of crashed operations of each class
    """
    word = COUNTS  # the first column that is free for counters
    shift = 0
    # This is long enough even if each class needs a word of its own. The unused end is cut off below.
    guard_bits = np.zeros(COUNTS + 1 + crashed.size, np.int64)
    for op_class in np.nonzero(crashed)[0]:
        # The field needs enough bits for the class's number of crashed operations, and one more for the guard bit.
        # For example, 5 crashed operations give a width of 3 + 1.
        width = 2
        while crashed[op_class] >> (width - 1):
            width += 1
        if shift + width > 63:  # the sign bit stays unused
            word += 1
            shift = 0
        classes[op_class, WORD] = word
        classes[op_class, SHIFT] = shift
        classes[op_class, FIELD_MASK] = (1 << (width - 1)) - 1
        # From row 0 on, the column CRASHED_CLASS lists the classes that have crashed operations. Append this one.
        classes[search[CRASHED_CLASS_COUNT], CRASHED_CLASS] = op_class
        search[CRASHED_CLASS_COUNT] += 1
        guard_bits[word] |= 1 << (shift + width - 1)
        shift += width
    return guard_bits[: word + 1]


@njit(cache=True)
def tables(class_of: Any, kinds: Any, a: Any, b: Any, invoked: Any, returned: Any, count: int) -> Any:
    """Build the arrays of the search. The register has `count` distinct values, and value 0 is the initial one.

    Return (events, operations, classes, values, search, guard bits, initial configuration, whether there were enough
    slots). depth_first_layout.py describes the arrays.

    class_of, invoked, returned: have an entry for each operation
    kinds, a, b:                 have an entry for each class of equal operations
    """
    events = _events_in_order(class_of, invoked, returned)
    operations, has_enough_slots = _operations_table(class_of, returned, events)
    classes = np.zeros((kinds.size, CLASS_FIELDS), np.int64)
    for op_class in range(kinds.size):
        classes[op_class, KIND] = kinds[op_class]
        classes[op_class, VALUE] = a[op_class]
        classes[op_class, NEW_VALUE] = b[op_class]

    # The extra row stands for all values that no operation expects any more.
    values = np.zeros((count + 1, VALUE_FIELDS), np.int64)
    search = np.zeros(NOW_FIELDS, np.int64)
    guard_bits = _reserve_counters(classes, _count_crashed(operations, kinds.size), search)
    # Count the operations that remain, by kind: for each value, and for all values together.
    for op_class in class_of:
        if op_class != NONE:
            values[a[op_class], REMAINING + kinds[op_class]] += 1
            search[REMAINING + kinds[op_class]] += 1
    search[TOP] = NONE
    return (
        events,
        operations,
        classes,
        values,
        search,
        guard_bits,
        np.zeros(guard_bits.size, np.int64),
        has_enough_slots,
    )


@leaf
def go_past(operations: Any, classes: Any, values: Any, now: Any, event: int, by: int) -> None:
    """Update the tables of pending operations for one event: apply it if `by` is 1, and undo it if `by` is -1.

    now: the state of the whole search. `now[kind]` is the mask of all pending operations of a kind, and
         `values[value, kind]` is that for one value. The entries REMAINING + kind count those that have not returned
    """
    op = event >> 1
    op_class = operations[op, CLASS]
    kind = classes[op_class, KIND]
    value = classes[op_class, VALUE]
    if operations[op, RETURNED] >= NEVER:  # the invocation of a crashed operation, which has no slot
        classes[op_class, CRASHED_INVOKED] += by
        if kind == CAS:
            values[value, CRASHED_CAS] += by
        return

    # An invocation sets the operation's bit in the masks, and a return clears that bit. Undoing an event does the
    # opposite. So in all four cases it is enough to flip the bit.
    slot = operations[op, SLOT]
    now[OPERATION + slot] = op
    values[value, kind] ^= 1 << slot
    now[kind] ^= 1 << slot
    if event & 1:  # a return
        values[value, REMAINING + kind] -= by
        now[REMAINING + kind] -= by


@leaf
def lowest(bits: int) -> int:
    """Return the number of the lowest bit that is set."""
    return int(_BIT_NUMBERS[(bits & -bits) % 67])


@njit(cache=True)
def room(capacity: int, width: int) -> Any:
    """Allocate rows for `capacity` configurations, and an empty hash table that indexes the rows."""
    size = 16
    while size < 2 * capacity:
        size *= 2
    return np.empty((capacity, width), np.int64), np.full(size, NONE, np.int64)


@leaf
def find(rows: Any, heads: Any, one: Any) -> int:
    """Return the hash table's index for configurations with the position, state and linearized operations of `one`.

    The entry at that index is NONE if no such configuration is stored.

    one:   the configuration to look up
    rows:  the stored configurations
    heads: the hash table. Each entry is the newest row of such a group of configurations
    """
    # The table uses linear probing, and its size is a power of two. The constants only mix the bits.
    hashed = 1469598103934665603
    for column in (POSITION, STATE, LINEARIZED):
        hashed = (hashed ^ one[column]) * 7046029254386353131
        hashed ^= hashed >> 29
    mask = heads.size - 1
    bucket = hashed & mask
    while heads[bucket] != NONE:
        row = heads[bucket]
        if (
            rows[row, POSITION] == one[POSITION]
            and rows[row, STATE] == one[STATE]
            and rows[row, LINEARIZED] == one[LINEARIZED]
        ):
            break
        bucket = (bucket + 1) & mask
    return int(bucket)


@njit(cache=True)
def more_room(rows: Any, count: int) -> Any:
    """Copy the stored configurations into an array four times as large, and return it with a new hash table."""
    new_rows, heads = room(4 * rows.shape[0], rows.shape[1])
    for row in range(count):
        for i in range(rows.shape[1]):
            new_rows[row, i] = rows[row, i]
        bucket = find(new_rows, heads, new_rows[row])
        new_rows[row, NEXT_IN_BUCKET] = heads[bucket]
        heads[bucket] = row
    return new_rows, heads
