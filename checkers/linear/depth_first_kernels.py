"""The compiled linearizability search for a register. `depth_first.py` explains the algorithm and why it is correct."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.kernels.compiled import leaf, njit
from crosswind.checkers.linear.depth_first_layout import (
    BEFORE,
    BLOCKED,
    BUDGET,
    CAS,
    CLASS,
    COUNT,
    COUNTS,
    DONE,
    EFFECTS,
    FIELD,
    FULL,
    FURTHEST,
    INVOKED,
    KIND,
    LEFT,
    LIMIT,
    LISTED,
    LISTED_COUNT,
    MARKS,
    MISS,
    NONE,
    OPERATION,
    PARENT,
    POSITION,
    READ,
    RETURNED,
    SHIFT,
    SLOT,
    STATE,
    STOP,
    STOPPED,
    SWAPPERS,
    TOP,
    TRIED,
    UNTRIED,
    UNTRIED_LISTED,
    VISITED,
    WORD,
    WRITE,
    A,
    B,
)
from crosswind.checkers.linear.depth_first_tables_kernels import find, go_past, lowest


@leaf
def _absorb(values: Any, now: Any, here: Any) -> None:
    """Linearize the pending reads and failed compare-and-sets that agree with the register's current value.

    Also mark the pending writes of that value, since they can take effect without changing it.
    """
    state = here[STATE]
    here[EFFECTS] |= values[state, READ] | (now[MISS] & ~values[state, MISS])
    here[MARKS] |= values[state, WRITE] & ~here[EFFECTS]


@leaf
def _go_on(events: Any, operations: Any, classes: Any, values: Any, now: Any, here: Any) -> bool:
    """Advance through the events until the search must make a choice. Return False at the end of the history.

    A choice is needed at the return of an operation that has not taken effect yet. The exception is a write that is
    marked as possibly overwritten, if no remaining operation depends on its value.
    """
    for at in range(here[POSITION], events.size):
        event = events[at]
        if event & 1:
            _absorb(values, now, here)
            op = event >> 1
            cls = operations[op, CLASS]
            bit = 1 << operations[op, SLOT]
            if not here[EFFECTS] & bit:
                a = classes[cls, A]
                looked_for = values[a, LEFT + READ] + values[a, LEFT + CAS] + now[LEFT + MISS] > 0
                if looked_for or not here[MARKS] & bit:
                    here[POSITION] = at
                    return True
            here[EFFECTS] &= ~bit
            here[MARKS] &= ~bit
        go_past(operations, classes, values, now, event, 1)
    here[POSITION] = events.size
    return False


@leaf
def _go_back(
    events: Any, operations: Any, classes: Any, values: Any, now: Any, here: Any, rows: Any, row: int
) -> None:
    for at in range(here[POSITION] - 1, rows[row, POSITION] - 1, -1):
        go_past(operations, classes, values, now, events[at], -1)
    for i in range(here.size):
        here[i] = rows[row, i]


@leaf
def _needless(here: Any, spare: Any, rows: Any, row: int) -> bool:
    """Return whether the stored configuration `row` makes it unnecessary to explore the configuration `here`.

    Both must be at the same event, with the same state and the same linearized operations. The result is True if
    two more conditions hold. Every write that is marked as possibly overwritten in `here` is also marked in `row`.
    And for each class of equal operations, `row` has used no more crashed operations than `here`.
    """
    needless = here[MARKS] & ~rows[row, MARKS] == 0
    for w in range(COUNTS, spare.size):
        needless &= ((here[w] | spare[w]) - rows[row, w]) & spare[w] == spare[w]
    return bool(needless)


@leaf
def _remember(values: Any, now: Any, here: Any, spare: Any, rows: Any, heads: Any) -> bool:
    """Store the current configuration in `rows`, which must have a free row, and return True.

    Return False instead if a stored configuration can be continued in every way that the current one can.
    All values that no remaining operation expects count as the same state.
    """
    state = here[STATE]
    if values[state, LEFT + READ] + values[state, LEFT + CAS] + values[state, LEFT + MISS] == 0:
        here[STATE] = values.shape[0] - 1
    at = find(rows, heads, here)
    other = heads[at]
    while other != NONE:
        if _needless(here, spare, rows, other):
            return False
        other = rows[other, BEFORE]
    row = now[COUNT]
    here[BEFORE], here[PARENT] = heads[at], now[TOP]
    for i in range(here.size):
        rows[row, i] = here[i]
    heads[at] = now[TOP] = row
    now[COUNT] = row + 1
    return True


@leaf
def _worth(classes: Any, values: Any, now: Any, here: Any, last: int, value: int, bit: int) -> bool:
    """Return whether writing `value` is useful before the next operation returns.

    last: the class (group of equal operations) of the operation that returns next

    The write is useful if a pending operation expects `value`. It may also be useful if the register already holds
    `value`, because other pending writes can then be placed just before it without being read.

    A pending compare-and-set that failed is consistent with every value except one. It makes the write useful only in
    two cases: the next operation to return is a failed compare-and-set, or it is a write of the current value.
    """
    state = here[STATE]
    effects = here[EFFECTS]
    if value == state:
        return bool(now[WRITE] & ~effects & ~here[MARKS] & ~bit)
    if values[value, SWAPPERS] > 0 or (values[value, READ] | values[value, CAS]) & ~effects:
        return True
    kind = classes[last, KIND]
    urgent = kind == MISS or (kind == WRITE and classes[last, A] == state)
    return urgent and bool(now[MISS] & ~values[value, MISS] & ~effects)


@leaf
def _is_first(operations: Any, now: Any, op: int, equal: int) -> bool:
    """Return whether `op` returns first among the pending operations of its class in the bit mask `equal`.

    If not, the search can skip `op`, since it is interchangeable with an operation that returns earlier.
    """
    while equal:
        other = now[OPERATION + lowest(equal)]
        equal &= equal - 1
        if (
            operations[other, CLASS] == operations[op, CLASS]
            and operations[other, RETURNED] < operations[op, RETURNED]
        ):
            return False
    return True


@leaf
def _untried(operations: Any, classes: Any, values: Any, now: Any, here: Any, returning: int) -> int:
    """Return a bit mask of the pending operations that are worth linearizing next."""
    state = here[STATE]
    last = operations[returning, CLASS]
    found = 0
    left = (now[WRITE] | values[state, CAS]) & ~here[EFFECTS]
    while left:
        bit = left & -left
        left ^= bit
        op = now[OPERATION + lowest(bit)]
        cls = operations[op, CLASS]
        kind = classes[cls, KIND]
        a = classes[cls, A]
        must = kind == CAS or (op == returning and a != state)
        if (must or _worth(classes, values, now, here, last, a, bit)) and _is_first(
            operations, now, op, values[a, kind] & ~here[EFFECTS]
        ):
            found |= bit
    return found


@leaf
def _best(operations: Any, classes: Any, now: Any, untried: int, returning: int) -> int:
    """Return the pending operation in the mask `untried` that the search should try first.

    The best choice is the operation that returns next, then one that writes the value which that operation expects.
    A compare-and-set is preferred to a write, since the write may still be overwritten without being read.
    """
    last = operations[returning, CLASS]
    wanted = classes[last, A] if classes[last, KIND] in (READ, CAS) else NONE
    best = NONE
    most = NONE
    while untried:
        op = now[OPERATION + lowest(untried)]
        untried &= untried - 1
        cls = operations[op, CLASS]
        swaps = classes[cls, KIND] == CAS
        left = classes[cls, B if swaps else A]
        points = 4 * (op == returning) + 2 * (left == wanted) + swaps
        if points > most:
            best = op
            most = points
    return int(best)


@leaf
def _next_crashed(
    operations: Any, classes: Any, values: Any, now: Any, here: Any, last: int, begin: int
) -> int:
    """Find the next class (group of equal operations) with a crashed operation that may take effect now.

    Return its index in the LISTED column, which is at least `begin`. Return NONE if there is no such class.
    A class is skipped if it has a pending operation that did not crash, because the search uses that operation first.
    """
    for i in range(begin, now[LISTED_COUNT]):
        cls = classes[i, LISTED]
        kind = classes[cls, KIND]
        a = classes[cls, A]
        left = a if kind == WRITE else classes[cls, B]
        if here[classes[cls, WORD]] >> classes[cls, SHIFT] & classes[cls, FIELD] >= classes[cls, INVOKED]:
            continue
        if kind == CAS and (a != here[STATE] or left == a):
            continue
        equal = values[a, kind] & ~here[EFFECTS]
        found = False
        while equal and not found:
            found = operations[now[OPERATION + lowest(equal)], CLASS] == cls
            equal &= equal - 1
        if not found and _worth(classes, values, now, here, last, left, 0):
            return i
    return NONE


@leaf
def _take(classes: Any, now: Any, here: Any, cls: int, bit: int) -> None:
    """Apply an operation of class `cls` to the current configuration. `bit` is its slot's bit, or 0 if it crashed.

    If the operation is a write, mark all pending writes, since they may have taken effect just before it.
    """
    if classes[cls, KIND] == WRITE:
        here[MARKS] |= now[WRITE] & ~here[EFFECTS]
        here[STATE] = classes[cls, A]
    else:
        here[STATE] = classes[cls, B]
    if bit == 0:
        here[classes[cls, WORD]] += 1 << classes[cls, SHIFT]
    here[EFFECTS] |= bit
    here[MARKS] &= ~bit


@leaf
def _try(
    events: Any, operations: Any, classes: Any, values: Any, now: Any, here: Any, rows: Any, row: int
) -> bool:
    """Apply the next untried choice of the stored configuration `row`. Return False if no choice is left.

    The current configuration `here` must equal that row.
    """
    event = events[here[POSITION]]
    returning = event >> 1
    if here[UNTRIED_LISTED] == NONE:
        rows[row, UNTRIED_LISTED] = 0
        rows[row, TRIED] = NONE
        here[MARKS] &= ~(1 << operations[returning, SLOT])
        go_past(operations, classes, values, now, event, 1)
        here[POSITION] += 1
    elif here[UNTRIED]:
        op = _best(operations, classes, now, here[UNTRIED], returning)
        bit = 1 << operations[op, SLOT]
        rows[row, UNTRIED] ^= bit
        rows[row, TRIED] = op
        _take(classes, now, here, operations[op, CLASS], bit)
    else:
        last = operations[returning, CLASS]
        i = _next_crashed(operations, classes, values, now, here, last, here[UNTRIED_LISTED])
        if i == NONE:
            return False
        rows[row, UNTRIED_LISTED], rows[row, TRIED] = i + 1, -2 - classes[i, LISTED]
        _take(classes, now, here, classes[i, LISTED], 0)
    return True


@njit(cache=True, nogil=True)
def run(
    events: Any,
    operations: Any,
    classes: Any,
    values: Any,
    now: Any,
    spare: Any,
    here: Any,
    rows: Any,
    heads: Any,
) -> int:
    """Search for a linearization, and return a status that says why the search stopped.

    DONE:    a linearization exists. Following PARENT from the row TOP gives its operations in reverse order
    BLOCKED: no linearization exists
    FULL:    `rows` has no free row left
    BUDGET, STOPPED: the limit of configurations was reached, or the caller asked the search to stop

    After FULL, BUDGET or STOPPED, another call continues the search.
    """
    while _go_on(events, operations, classes, values, now, here):
        if now[COUNT] == rows.shape[0]:
            return FULL
        if now[STOP]:
            return STOPPED
        if now[VISITED] >= now[LIMIT]:
            return BUDGET
        now[VISITED] += 1
        now[FURTHEST] = max(now[FURTHEST], here[POSITION])
        if _remember(values, now, here, spare, rows, heads):
            row = now[TOP]
            returning = events[here[POSITION]] >> 1
            rows[row, UNTRIED] = _untried(operations, classes, values, now, here, returning)
            marked = here[MARKS] >> operations[returning, SLOT] & 1
            rows[row, UNTRIED_LISTED] = NONE if marked else 0
        while True:
            row = now[TOP]
            if row == NONE:
                return BLOCKED
            _go_back(events, operations, classes, values, now, here, rows, row)
            if _try(events, operations, classes, values, now, here, rows, row):
                break
            now[TOP] = rows[row, PARENT]
    return DONE
