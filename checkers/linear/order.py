"""Turns the steps of a search into an order of all operations."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator

import numpy as np

from crosswind.checkers.linear.depth_first_layout import NEVER, READ, WRITE
from crosswind.checkers.linear.registers import Registers


def explained(problem: Registers, found: Iterable[tuple[int, int]]) -> list[int]:
    """Complete the partial order that the register search found, and return the positions of the full linearization.

    The search orders only some of the writes and compare-and-sets. This function inserts the other operations. A read
    goes to the first state that matches its result. A write that was never seen goes right before a concurrent write,
    or to a point where it does not change the value.

    found: a pair (update, rank) for each update that the search ordered. A rank is an index in the real-time order of
           all invocations and returns, and the update takes effect just before the return that has this rank.
           `_resolve_crashed` explains how an update is encoded
    """
    class_of, kinds, class_values, _ = problem.classes
    path = list(_resolve_crashed(problem, found))
    placed = {op for op, _ in path}
    # Gap i is the point right before path[i]. The register holds states[i] there, until the rank state_ends[i].
    states = list(_states(problem, path))
    state_ends = [rank for _, rank in path] + [NEVER]

    # By gap: the operations that leave the state as it is, and the writes that path[gap] overwrites at once.
    unchanging: dict[int, list[int]] = {}
    overwritten: dict[int, list[int]] = {}
    for op in range(len(class_of)):
        # Skip the operations that the search ignored (class -1), those that it placed, and the other crashed ones.
        if class_of[op] < 0 or op in placed or problem.returned[op] >= NEVER:
            continue
        # Start at the gap in which the operation was invoked.
        gap = bisect_right(state_ends, problem.invoked[op])
        if kinds[class_of[op]] == WRITE:
            value = class_values[class_of[op]]
            # Find the first gap in which this write would go unnoticed. Either the register holds the written value
            # there already, or the gap ends with another write, which overwrites the value. A gap that ends with a cas
            # does not qualify, because the cas would see the value.
            while states[gap] != value:
                next_update, _ = path[gap]
                if kinds[class_of[next_update]] == WRITE:
                    break
                gap += 1
            group = unchanging if states[gap] == value else overwritten
            group.setdefault(gap, []).append(op)
        else:
            while not _agrees_with(problem, states[gap], op):
                gap += 1
            unchanging.setdefault(gap, []).append(op)

    order: list[int] = []
    for gap in range(len(path) + 1):
        order += unchanging.get(gap, ())
        order += overwritten.get(gap, ())
        if gap < len(path):
            update, _ = path[gap]
            order.append(update)
    return order


def _resolve_crashed(problem: Registers, found: Iterable[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Yield the entries of `found`, each with the position of an operation as its update.

    In `found`, an update that completed is given by its position already. A crashed one is given as `-2 - c`, where c
    is the number of its class (its group of equal operations). It becomes the earliest unused operation of that class.
    """
    class_of, _, _, _ = problem.classes
    unused_by_class: dict[int, Iterator[int]] = {}
    for op, rank in found:
        if op >= 0:
            yield op, rank
            continue
        op_class = -2 - op
        if op_class not in unused_by_class:
            crashed_ops = np.flatnonzero((class_of == op_class) & (problem.returned >= NEVER))
            unused_by_class[op_class] = iter(crashed_ops.tolist())
        yield next(unused_by_class[op_class]), rank


def _states(problem: Registers, path: list[tuple[int, int]]) -> Iterator[int]:
    """Yield the register's state before each operation in `path`, and then the final state."""
    class_of, kinds, class_values, class_new_values = problem.classes
    state = 0
    yield state
    for op, _ in path:
        op_class = class_of[op]
        state = int(class_values[op_class] if kinds[op_class] == WRITE else class_new_values[op_class])
        yield state


def _agrees_with(problem: Registers, state: int, op: int) -> bool:
    """Return whether a read or a failed cas is possible in `state`: the first needs its value, the second any other."""
    class_of, kinds, class_values, _ = problem.classes
    op_class = class_of[op]
    holds_value = bool(state == class_values[op_class])
    return holds_value if kinds[op_class] == READ else not holds_value
