"""Runs the whole linearizability search for a register in one call, for histories that are stored as arrays."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.linear.depth_first_kernels import run
from crosswind.checkers.linear.depth_first_layout import CROWDED, FULL, LIMIT, ROW_COUNT
from crosswind.checkers.linear.depth_first_tables_kernels import more_room, register_classes, room, tables


def search_register(kind: Any, a: Any, b: Any, invoked: Any, returned: Any, values: int, limit: int) -> int:
    """Search for a linearization of one register, and return a status from depth_first_layout.

    DONE means that one exists, and BLOCKED that none does. BUDGET means that `limit` configurations were visited,
    and CROWDED that too many operations were concurrent.

    The arrays have an entry for each operation:

    kind:   READ, WRITE, CAS or MISS (a failed compare-and-set), from depth_first_layout
    a, b:   the value that it read, wrote or expected, and the value that a compare-and-set writes
    invoked, returned: ranks in the order of all events. A crashed operation has NEVER as its return

    Values are numbered from 0 to `values` - 1, and 0 is the initial value.
    """
    class_of, kinds, class_values, class_new_values = register_classes(kind, a, b, returned, values)
    events, operations, classes, table, search, guard_bits, current, has_enough_slots = tables(
        class_of, kinds, class_values, class_new_values, invoked, returned, values
    )
    if not has_enough_slots:
        return CROWDED
    search[LIMIT] = limit
    # Start with a row for each operation and a few more. Enlarge the table whenever the search has filled it.
    rows, heads = room(64 + kind.size, guard_bits.size)
    status = FULL
    while status == FULL:
        status = run(events, operations, classes, table, search, guard_bits, current, rows, heads)
        if status == FULL:
            rows, heads = more_room(rows, search[ROW_COUNT])
    return int(status)
