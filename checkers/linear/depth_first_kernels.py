"""The compiled linearizability search for a register. `depth_first.py` explains the algorithm and why it is correct.

`depth_first_layout.py` describes the arrays and their columns. In short:

- `events` lists the invocation of operation i as 2 * i, and its return as 2 * i + 1, in order of time.
- `operations`, `classes` (groups of equal operations) and `values` have a row for each of these.
- `search` is the state of the whole search, and `current` is the current configuration.
- `rows` stores the configurations that were entered, and `heads` is a hash table of them.

A set of pending operations is a bit mask, in which each operation has the bit of its SLOT.

The kind of an operation is READ, WRITE, CAS or MISS (a compare-and-set that failed). A kind is also an index:

- `values[value, kind]` is the mask of the pending operations of that kind which read, write or expect that value.
- `values[value, REMAINING + kind]` counts such operations that have not returned yet, pending or not.
- `search[kind]` and `search[REMAINING + kind]` are the same for all values together.

In a configuration, STATE is the register's value. LINEARIZED is the mask of the pending operations that have taken
effect. OVERWRITABLE marks the pending writes that may have taken effect unseen, just before another write.
"""

from __future__ import annotations

from typing import Any

from crosswind.checkers.kernels.compiled import leaf, njit
from crosswind.checkers.linear.depth_first_layout import (
    BLOCKED,
    BUDGET,
    CAS,
    CLASS,
    COUNTS,
    CRASHED_CAS,
    CRASHED_CLASS,
    CRASHED_CLASS_COUNT,
    CRASHED_INVOKED,
    DONE,
    FIELD_MASK,
    FULL,
    FURTHEST,
    KIND,
    LIMIT,
    LINEARIZED,
    MISS,
    NEW_VALUE,
    NEXT_CRASHED,
    NEXT_IN_BUCKET,
    NONE,
    OPERATION,
    OVERWRITABLE,
    PARENT,
    POSITION,
    READ,
    REMAINING,
    RETURNED,
    ROW_COUNT,
    SHIFT,
    SLOT,
    STATE,
    STOP,
    STOPPED,
    TOP,
    TRIED,
    UNTRIED,
    VALUE,
    VISITED,
    WORD,
    WRITE,
)
from crosswind.checkers.linear.depth_first_tables_kernels import find, go_past, lowest


@leaf
def _linearize_reads(values: Any, search: Any, current: Any) -> None:
    """Linearize the pending reads and failed compare-and-sets that agree with the register's current value.

    Also mark the pending writes of that value, since they can take effect without changing it.
    """
    state = current[STATE]
    current[LINEARIZED] |= values[state, READ] | (search[MISS] & ~values[state, MISS])
    current[OVERWRITABLE] |= values[state, WRITE] & ~current[LINEARIZED]


@leaf
def _advance(events: Any, operations: Any, classes: Any, values: Any, search: Any, current: Any) -> bool:
    """Advance through the events until the search must make a choice. Return False at the end of the history.

    A choice is needed at the return of an operation that has not taken effect yet. A write needs none if it is marked
    OVERWRITABLE and no remaining operation depends on its value: it then counts as overwritten unseen.
    """
    for position in range(current[POSITION], events.size):
        event = events[position]
        if event & 1:  # a return
            _linearize_reads(values, search, current)
            op = event >> 1
            op_class = operations[op, CLASS]
            bit = 1 << operations[op, SLOT]
            if not current[LINEARIZED] & bit:
                value = classes[op_class, VALUE]
                # A remaining read or compare-and-set depends on this value if it expects the value. A failed
                # compare-and-set (MISS) may depend on any value, so every remaining MISS counts.
                is_still_expected = (
                    values[value, REMAINING + READ]
                    + values[value, REMAINING + CAS]
                    + search[REMAINING + MISS]
                    > 0
                )
                if is_still_expected or not current[OVERWRITABLE] & bit:
                    current[POSITION] = position
                    return True
            # The operation has returned, so its slot becomes free.
            current[LINEARIZED] &= ~bit
            current[OVERWRITABLE] &= ~bit
        # Update the masks of the pending operations and the counts of the remaining ones. 1 means forwards in time.
        go_past(operations, classes, values, search, event, 1)
    current[POSITION] = events.size
    return False


@leaf
def _restore(
    events: Any, operations: Any, classes: Any, values: Any, search: Any, current: Any, rows: Any, row: int
) -> None:
    """Make the stored configuration `row` the current one, and undo the events since its position."""
    for position in range(current[POSITION] - 1, rows[row, POSITION] - 1, -1):
        go_past(operations, classes, values, search, events[position], -1)
    for i in range(current.size):
        current[i] = rows[row, i]


@leaf
def _is_dominated(current: Any, guard_bits: Any, rows: Any, row: int) -> bool:
    """Return whether the stored configuration `row` makes it unnecessary to explore the configuration `current`.

    Both must be at the same event, with the same state and the same linearized operations. The result is True if
    two more conditions hold. Every write that is marked as possibly overwritten in `current` is also marked in `row`.
    And for each class of equal operations, `row` has used no more crashed operations than `current`.
    """
    is_dominated = (current[OVERWRITABLE] & ~rows[row, OVERWRITABLE]) == 0
    for word in range(COUNTS, guard_bits.size):
        # One subtraction compares all counts in a word. A count that is higher in `row` borrows its guard bit.
        differences = (current[word] | guard_bits[word]) - rows[row, word]
        is_dominated &= (differences & guard_bits[word]) == guard_bits[word]
    return bool(is_dominated)


@leaf
def _remember(values: Any, search: Any, current: Any, guard_bits: Any, rows: Any, heads: Any) -> bool:
    """Store the current configuration in `rows`, which must have a free row, and return True.

    Return False instead if a stored configuration can be continued in every way that the current one can.
    All values that no remaining operation expects count as the same state.
    """
    state = current[STATE]
    if (
        values[state, REMAINING + READ] + values[state, REMAINING + CAS] + values[state, REMAINING + MISS]
        == 0
    ):
        # The last row of `values` stands for all values that no operation expects any more.
        current[STATE] = values.shape[0] - 1

    # The bucket lists the stored configurations with the same event, state and linearized operations.
    bucket = find(rows, heads, current)
    other = heads[bucket]
    while other != NONE:
        if _is_dominated(current, guard_bits, rows, other):
            return False
        other = rows[other, NEXT_IN_BUCKET]

    # Store the configuration at the front of its bucket's list, and make it the top of the search's path.
    row = search[ROW_COUNT]
    current[NEXT_IN_BUCKET] = heads[bucket]
    current[PARENT] = search[TOP]
    for i in range(current.size):
        rows[row, i] = current[i]
    heads[bucket] = row
    search[TOP] = row
    search[ROW_COUNT] = row + 1
    return True


@leaf
def _is_useful_write(
    classes: Any, values: Any, search: Any, current: Any, returning_class: int, value: int, bit: int
) -> bool:
    """Return whether writing `value` is useful before the next operation returns.

    returning_class: the class (group of equal operations) of the operation that returns next
    bit: the write's own bit in the masks of pending operations, or 0 if it crashed

    The write is useful if a pending operation expects `value`. It may also be useful if the register already holds
    `value`, because other pending writes can then be placed just before it without being read.

    A pending MISS (a compare-and-set that failed) needs any value except the one that it expected. The write is tried
    for its sake only if the operation that returns next is a MISS, or is a write of the current value.
    """
    state = current[STATE]
    linearized = current[LINEARIZED]
    if value == state:
        # The write is useful if another pending write has neither taken effect nor been marked as overwritable.
        return bool(search[WRITE] & ~linearized & ~current[OVERWRITABLE] & ~bit)
    # The write is useful if a pending read or compare-and-set expects the value, or a crashed compare-and-set does.
    if values[value, CRASHED_CAS] > 0 or (values[value, READ] | values[value, CAS]) & ~linearized:
        return True
    # Otherwise it can only serve a pending failed compare-and-set that expected a different value.
    kind = classes[returning_class, KIND]
    is_urgent = kind == MISS or (kind == WRITE and classes[returning_class, VALUE] == state)
    return is_urgent and bool(search[MISS] & ~values[value, MISS] & ~linearized)


@leaf
def _is_first(operations: Any, search: Any, op: int, equal: int) -> bool:
    """Return whether `op` returns first among the pending operations of its class in the bit mask `equal`.

    If not, the search can skip `op`, since it is interchangeable with an operation that returns earlier.
    """
    while equal:
        other = search[OPERATION + lowest(equal)]
        equal &= equal - 1  # clears the lowest bit
        if (
            operations[other, CLASS] == operations[op, CLASS]
            and operations[other, RETURNED] < operations[op, RETURNED]
        ):
            return False
    return True


@leaf
def _choices(operations: Any, classes: Any, values: Any, search: Any, current: Any, returning: int) -> int:
    """Return a bit mask of the pending writes and compare-and-sets that are worth linearizing next.

    returning: the operation that returns next, and has not taken effect yet
    """
    state = current[STATE]
    returning_class = operations[returning, CLASS]
    choices = 0
    # A compare-and-set is a candidate only if it expects the register's current value.
    candidates = (search[WRITE] | values[state, CAS]) & ~current[LINEARIZED]
    while candidates:
        bit = candidates & -candidates  # the lowest bit
        candidates ^= bit
        op = search[OPERATION + lowest(bit)]
        op_class = operations[op, CLASS]
        kind = classes[op_class, KIND]
        value = classes[op_class, VALUE]
        # A compare-and-set is always tried, because the value that it expects may never come back. The write that
        # returns next is always tried too, because this is its last chance to take effect. The exception is a write of
        # the current value: it is already marked as overwritable, and can return without a step of its own.
        is_always_tried = kind == CAS or (op == returning and value != state)
        if is_always_tried or _is_useful_write(classes, values, search, current, returning_class, value, bit):
            # Of equal operations, only the one that returns first is tried. They share their kind and their value.
            similar_ops = values[value, kind] & ~current[LINEARIZED]
            if _is_first(operations, search, op, similar_ops):
                choices |= bit
    return choices


@leaf
def _best_choice(operations: Any, classes: Any, search: Any, untried: int, returning: int) -> int:
    """Return the pending operation in the mask `untried` that the search should try first.

    The best choice is the operation that returns next, then one that writes the value which that operation expects.
    A compare-and-set is preferred to a write, since the write may still be overwritten without being read.
    """
    returning_class = operations[returning, CLASS]
    expected = classes[returning_class, VALUE] if classes[returning_class, KIND] in (READ, CAS) else NONE
    best = NONE
    best_score = NONE
    while untried:
        op = search[OPERATION + lowest(untried)]
        untried &= untried - 1  # clears the lowest bit
        op_class = operations[op, CLASS]
        is_cas = classes[op_class, KIND] == CAS
        written = classes[op_class, NEW_VALUE if is_cas else VALUE]

        # The scores are powers of two, so that each preference outweighs all the weaker preferences together.
        score = 0
        if op == returning:
            score += 4
        if written == expected:
            score += 2
        if is_cas:
            score += 1
        if score > best_score:
            best = op
            best_score = score
    return int(best)


@leaf
def _next_crashed(
    operations: Any, classes: Any, values: Any, search: Any, current: Any, returning_class: int, begin: int
) -> int:
    """Find the next class (group of equal operations) with a crashed operation that may take effect now.

    Return its index in the CRASHED_CLASS column, which is at least `begin`. Return NONE if there is no such class.
    A class is skipped if it has a pending operation that did not crash, because the search uses that operation first.
    """
    for i in range(begin, search[CRASHED_CLASS_COUNT]):
        op_class = classes[i, CRASHED_CLASS]
        kind = classes[op_class, KIND]
        value = classes[op_class, VALUE]
        written = value if kind == WRITE else classes[op_class, NEW_VALUE]
        # The configuration counts the crashed operations of this class that took effect, in a bit field.
        used = (current[classes[op_class, WORD]] >> classes[op_class, SHIFT]) & classes[op_class, FIELD_MASK]
        if used >= classes[op_class, CRASHED_INVOKED]:
            continue  # all that have been invoked so far have taken effect
        if kind == CAS and (value != current[STATE] or written == value):
            continue  # it would fail, or change nothing

        pending = values[value, kind] & ~current[LINEARIZED]
        has_pending_twin = False
        while pending and not has_pending_twin:
            has_pending_twin = operations[search[OPERATION + lowest(pending)], CLASS] == op_class
            pending &= pending - 1  # clears the lowest bit
        no_slot = 0  # a crashed operation has no bit in the masks
        if not has_pending_twin and _is_useful_write(
            classes, values, search, current, returning_class, written, no_slot
        ):
            return i
    return NONE


@leaf
def _linearize(classes: Any, search: Any, current: Any, op_class: int, bit: int) -> None:
    """Apply an operation of class `op_class` to the current configuration. `bit` is its slot's bit, or 0 if it crashed.

    If the operation is a write, mark all pending writes, since they may have taken effect just before it.
    """
    if classes[op_class, KIND] == WRITE:
        current[OVERWRITABLE] |= search[WRITE] & ~current[LINEARIZED]
        current[STATE] = classes[op_class, VALUE]
    else:
        current[STATE] = classes[op_class, NEW_VALUE]
    if bit == 0:
        current[classes[op_class, WORD]] += 1 << classes[op_class, SHIFT]
    current[LINEARIZED] |= bit
    current[OVERWRITABLE] &= ~bit


@leaf
def _try_next_choice(
    events: Any, operations: Any, classes: Any, values: Any, search: Any, current: Any, rows: Any, row: int
) -> bool:
    """Apply the next untried choice of the stored configuration `row`. Return False if no choice is left.

    The configuration `current` must equal that row. These columns of the row record how far its choices have got:

    NEXT_CRASHED: NONE while the first choice is untried, and then the index of the next crashed class to try
    UNTRIED:      the mask of the pending operations that are still to be tried
    TRIED:        the latest choice, from which the linearization is reconstructed in the end
    """
    event = events[current[POSITION]]
    returning = event >> 1
    if current[NEXT_CRASHED] == NONE:
        # First choice: the returning write was overwritten unseen, so its return is simply passed.
        rows[row, NEXT_CRASHED] = 0
        rows[row, TRIED] = NONE
        current[OVERWRITABLE] &= ~(1 << operations[returning, SLOT])
        go_past(operations, classes, values, search, event, 1)
        current[POSITION] += 1
    elif current[UNTRIED]:
        # Then the pending operations, the most promising first.
        op = _best_choice(operations, classes, search, current[UNTRIED], returning)
        bit = 1 << operations[op, SLOT]
        rows[row, UNTRIED] ^= bit
        rows[row, TRIED] = op
        _linearize(classes, search, current, operations[op, CLASS], bit)
    else:
        # Crashed operations come last.
        returning_class = operations[returning, CLASS]
        i = _next_crashed(
            operations, classes, values, search, current, returning_class, current[NEXT_CRASHED]
        )
        if i == NONE:
            return False
        rows[row, NEXT_CRASHED] = i + 1
        # A crashed class is stored as -2 - class, to tell it from an operation (0 or more) and from NONE (-1).
        rows[row, TRIED] = -2 - classes[i, CRASHED_CLASS]
        _linearize(classes, search, current, classes[i, CRASHED_CLASS], 0)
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
    # These three arguments keep their released names. The rest of this module calls them as follows.
    search = now
    current = here
    guard_bits = spare
    while _advance(events, operations, classes, values, search, current):
        if search[ROW_COUNT] == rows.shape[0]:
            return FULL
        if search[STOP]:
            return STOPPED
        if search[VISITED] >= search[LIMIT]:
            return BUDGET
        search[VISITED] += 1
        search[FURTHEST] = max(search[FURTHEST], current[POSITION])

        # A configuration that is new gets a row, with the choices that are to be tried there.
        if _remember(values, search, current, guard_bits, rows, heads):
            row = search[TOP]
            returning = events[current[POSITION]] >> 1
            rows[row, UNTRIED] = _choices(operations, classes, values, search, current, returning)
            # If the returning write may have been overwritten unseen, NONE makes `_try_next_choice` try that first.
            may_be_unseen = (current[OVERWRITABLE] >> operations[returning, SLOT]) & 1
            rows[row, NEXT_CRASHED] = NONE if may_be_unseen else 0

        # Take the next choice of the newest row that has one left.
        while True:
            row = search[TOP]
            if row == NONE:
                return BLOCKED
            _restore(events, operations, classes, values, search, current, rows, row)
            if _try_next_choice(events, operations, classes, values, search, current, rows, row):
                break
            search[TOP] = rows[row, PARENT]
    return DONE
