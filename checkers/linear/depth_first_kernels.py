"""The compiled search of a register. `depth_first.py` says what is searched and why it is correct."""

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
    """Let reads take effect that see the present value, and compare-and-sets that fail. Mark writes of
    the present value."""
    state = here[STATE]
    here[EFFECTS] |= values[state, READ] | (now[MISS] & ~values[state, MISS])
    here[MARKS] |= values[state, WRITE] & ~here[EFFECTS]


@leaf
def _go_on(events: Any, operations: Any, classes: Any, values: Any, now: Any, here: Any) -> bool:
    """Move on while there is nothing to choose: up to the return of an operation that has not taken
    effect and is not marked as a write that nobody needs. Return False at the end."""
    for at in range(here[POSITION], events.size):
        event = events[at]
        if event & 1:
            _absorb(values, now, here)
            op = event >> 1
            cls, bit = operations[op, CLASS], 1 << operations[op, SLOT]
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
    """Return whether a row at the same event, with equal state and effects, can do all that is possible
    from here: it has marked no fewer writes, and used no more crashed operations of any class."""
    needless = here[MARKS] & ~rows[row, MARKS] == 0
    for w in range(COUNTS, spare.size):
        needless &= ((here[w] | spare[w]) - rows[row, w]) & spare[w] == spare[w]
    return bool(needless)


@leaf
def _remember(values: Any, now: Any, here: Any, spare: Any, rows: Any, heads: Any) -> bool:
    """Record the configuration, for which there must be room. Return False if an earlier one can do all that it can.

    All values that no remaining operation looks for count as the same state.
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
    """Return whether it may be of use that `value` is written before an operation of the class `last`
    returns: an operation waits to see it, or it is there already and other open writes may go unseen
    before it. An operation that waits to see any other value can go on waiting until it returns, or until
    another write of the present value returns."""
    state, effects = here[STATE], here[EFFECTS]
    if value == state:
        return bool(now[WRITE] & ~effects & ~here[MARKS] & ~bit)
    if values[value, SWAPPERS] > 0 or (values[value, READ] | values[value, CAS]) & ~effects:
        return True
    kind = classes[last, KIND]
    urgent = kind == MISS or (kind == WRITE and classes[last, A] == state)
    return urgent and bool(now[MISS] & ~values[value, MISS] & ~effects)


@leaf
def _is_first(operations: Any, now: Any, op: int, equal: int) -> bool:
    """Return whether no open operation in the mask `equal` is equal to `op` and returns earlier.

    Otherwise `op` need not be tried, since the two could be exchanged.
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
    """Return the open operations that may take effect next."""
    state, last, found = here[STATE], operations[returning, CLASS], 0
    left = (now[WRITE] | values[state, CAS]) & ~here[EFFECTS]
    while left:
        bit = left & -left
        left ^= bit
        op = now[OPERATION + lowest(bit)]
        cls = operations[op, CLASS]
        kind, a = classes[cls, KIND], classes[cls, A]
        must = kind == CAS or (op == returning and a != state)
        if (must or _worth(classes, values, now, here, last, a, bit)) and _is_first(
            operations, now, op, values[a, kind] & ~here[EFFECTS]
        ):
            found |= bit
    return found


@leaf
def _best(operations: Any, classes: Any, now: Any, untried: int, returning: int) -> int:
    """Return the open operation to try first: the one that returns, one that writes the value it looks
    for, a compare-and-set, since a write may still go unseen."""
    last = operations[returning, CLASS]
    wanted = classes[last, A] if classes[last, KIND] in (READ, CAS) else NONE
    best, most = NONE, NONE
    while untried:
        op = now[OPERATION + lowest(untried)]
        untried &= untried - 1
        cls = operations[op, CLASS]
        swaps = classes[cls, KIND] == CAS
        left = classes[cls, B if swaps else A]
        points = 4 * (op == returning) + 2 * (left == wanted) + swaps
        if points > most:
            best, most = op, points
    return int(best)


@leaf
def _next_crashed(
    operations: Any, classes: Any, values: Any, now: Any, here: Any, last: int, begin: int
) -> int:
    """Return the listed class, from `begin` on, of which a crashed operation may take effect next; NONE
    if there is none. Equal operations that returned come first."""
    for i in range(begin, now[LISTED_COUNT]):
        cls = classes[i, LISTED]
        kind, a = classes[cls, KIND], classes[cls, A]
        left = a if kind == WRITE else classes[cls, B]
        if here[classes[cls, WORD]] >> classes[cls, SHIFT] & classes[cls, FIELD] >= classes[cls, INVOKED]:
            continue
        if kind == CAS and (a != here[STATE] or left == a):
            continue
        equal, found = values[a, kind] & ~here[EFFECTS], False
        while equal and not found:
            found = operations[now[OPERATION + lowest(equal)], CLASS] == cls
            equal &= equal - 1
        if not found and _worth(classes, values, now, here, last, left, 0):
            return i
    return NONE


@leaf
def _take(classes: Any, now: Any, here: Any, cls: int, bit: int) -> None:
    """Let an operation take effect; `bit` is 0 for a crashed one. All open writes may have done so before
    it."""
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
    """Take the next untried choice of a row, which `here` must equal. Return False if none is left."""
    event = events[here[POSITION]]
    returning = event >> 1
    if here[UNTRIED_LISTED] == NONE:
        rows[row, UNTRIED_LISTED], rows[row, TRIED] = 0, NONE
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
    """Return DONE: there is an order, the tried operations from TOP back. BLOCKED: there is none. FULL:
    there is no room left. BUDGET, STOPPED: a limit was reached. After the last three, `run` continues
    where it was."""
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
            row, returning = now[TOP], events[here[POSITION]] >> 1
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
