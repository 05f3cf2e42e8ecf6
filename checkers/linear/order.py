"""Turns the steps of a search into an order of all operations."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator

import numpy as np

from crosswind.checkers.linear.depth_first_layout import NEVER, READ, WRITE
from crosswind.checkers.linear.registers import Registers


def explained(problem: Registers, found: Iterable[tuple[int, int]]) -> list[int]:
    """Extend the result of the register search to a full linearization, and return the positions of its operations.

    `found` lists, in order, the updates whose values other operations saw. Each comes with the rank of the return at
    which the search chose it. A crashed operation is encoded as `-2 - c`, where c is the number of its class (its
    group of equal operations).

    The other operations are inserted as follows. A read goes to the first state that matches its result. A write that
    was never seen goes right before a concurrent write, or to a point where it does not change the value.
    """
    class_of, kinds, first, _ = problem.classes
    path = list(_named(problem, found))
    placed = {op for op, _ in path}
    before: dict[int, list[int]] = {}
    looks: dict[int, list[int]] = {}
    states = list(_states(problem, path))
    ends = [rank for _, rank in path] + [NEVER]  # ends[i]: when the state before path[i] was gone
    for op in range(len(class_of)):
        if class_of[op] < 0 or op in placed or problem.returned[op] >= NEVER:
            continue
        at = bisect_right(ends, problem.invoked[op])
        if kinds[class_of[op]] == WRITE:
            while states[at] != first[class_of[op]] and kinds[class_of[path[at][0]]] != WRITE:
                at += 1
            unseen = looks if states[at] == first[class_of[op]] else before
            unseen.setdefault(at, []).append(op)
        else:
            while not _shows(problem, states[at], op):
                at += 1
            looks.setdefault(at, []).append(op)
    order: list[int] = []
    for at in range(len(path) + 1):
        order += looks.get(at, ())
        order += before.get(at, ())
        if at < len(path):
            order.append(path[at][0])
    return order


def _named(problem: Registers, found: Iterable[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Yield the entries of `found`, replacing each class of crashed operations with its earliest unused operation."""
    crashed: dict[int, Iterator[int]] = {}
    for op, rank in found:
        if op >= 0:
            yield op, rank
            continue
        cls = -2 - op
        if cls not in crashed:
            equal = np.nonzero((problem.classes[0] == cls) & (problem.returned >= NEVER))[0]
            crashed[cls] = iter(equal.tolist())
        yield next(crashed[cls]), rank


def _states(problem: Registers, path: list[tuple[int, int]]) -> Iterator[int]:
    """Yield the register's state before each operation in `path`, and then the final state."""
    class_of, kinds, first, second = problem.classes
    state = 0
    yield state
    for op, _ in path:
        cls = class_of[op]
        state = int(first[cls] if kinds[cls] == WRITE else second[cls])
        yield state


def _shows(problem: Registers, state: int, op: int) -> bool:
    class_of, kinds, first, _ = problem.classes
    cls = class_of[op]
    return bool((state == first[cls]) == (kinds[cls] == READ))
