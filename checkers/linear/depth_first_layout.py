"""The layout of the arrays used by the compiled linearizability search for a register.

There are few arrays, because numba compiles functions with few arguments faster. Each operation that did not crash
is assigned a slot, which is a bit position, while it is pending. A set of pending operations thus fits in one integer.
"""

from __future__ import annotations

NONE = -1
NEVER = 1 << 60
# Kinds of operations, as zones.py numbers them.
READ, WRITE, CAS, MISS = range(4)
# This many operations may be pending at once: the bits of a 64-bit word that stays positive.
SLOTS = 62

# Why `run` returned.
DONE, BLOCKED, FULL, BUDGET, STOPPED, CROWDED = range(6)

# The array `operations` has a row for each operation, with these columns:
(
    CLASS,  # its class, which is a group of equal operations
    RETURNED,  # the rank of its return, or NEVER if it crashed
    SLOT,  # its bit in the masks of pending operations
) = range(3)

# The array `classes` has a row for each class, with these columns:
(
    KIND,  # READ, WRITE, CAS or MISS
    VALUE,  # the value that is read, written or expected
    NEW_VALUE,  # the value that a compare-and-set writes
    WORD,  # where a configuration counts the crashed operations of this class that took effect: the column,
    SHIFT,  # the lowest bit within that column,
    FIELD_MASK,  # and the mask of the count after shifting
    CRASHED_INVOKED,  # how many of its crashed operations have been invoked so far
    CRASHED_CLASS,  # unrelated to the row's class: from row 0 on, a list of the classes that have crashed operations
) = range(8)
CLASS_FIELDS = 8

# The array `values` has a row for each value, and a last row that stands for all values that no operation expects any
# more. The column `kind` is a mask of the pending operations of that kind with this VALUE.
# The column REMAINING + kind counts the operations of that kind with this VALUE that have not returned.
REMAINING = 4
CRASHED_CAS = 8  # counts the crashed compare-and-sets that have been invoked, and that expect this value
VALUE_FIELDS = 9

# The array `search` (or `now`) is the state of the whole search. Its entries `kind` and REMAINING + kind are like those
# of `values`, for all values together. The other entries are:
(
    VISITED,  # the number of configurations visited so far
    LIMIT,  # the search pauses when VISITED reaches this
    STOP,  # another thread sets this to stop the search
    ROW_COUNT,  # how many rows of `rows` are in use
    TOP,  # the row of the configuration that the current one came from
    FURTHEST,  # the last event that was reached
    CRASHED_CLASS_COUNT,  # the length of the list CRASHED_CLASS
    OPERATION,  # the entry OPERATION + slot is the operation that has this slot
) = range(8, 16)
NOW_FIELDS = OPERATION + SLOTS

# The array `current` (or `here`) is a configuration, and `rows` has a row for each configuration that was entered.
(
    POSITION,  # the next event
    STATE,  # the register's value
    LINEARIZED,  # a mask of the pending operations that have taken effect
    OVERWRITABLE,  # a mask of the pending writes that may have taken effect unseen, just before another write
    # The next five matter only in `rows`.
    NEXT_IN_BUCKET,  # the next older row in the same bucket of the hash table
    PARENT,  # the row that this one came from
    UNTRIED,  # a mask of the pending operations that are still to be tried here
    NEXT_CRASHED,  # the index in CRASHED_CLASS to try next; NONE if the returning write is first tried as unseen
    TRIED,  # the last choice: an operation, or -2 - class for a crashed one, or NONE for an unseen write
    COUNTS,  # the columns from here on count the crashed operations of each class that have taken effect
) = range(10)
