"""Checks a linearization against the definition (Herlihy and Wing 1990), independently of the search."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation


def verify(model: Model, operations: Sequence[Operation], order: Sequence[int]) -> str | None:
    """Return what is wrong with `order` (positions in `operations`), or None if it is a valid linearization.

    A valid linearization contains each completed operation exactly once, and each crashed one at most once.
    It respects the real-time order, and the model allows each of its steps, starting from the initial state.
    """
    taken = [False] * len(operations)
    latest: Operation | None = None  # of the operations so far, the one that was invoked last
    state = model.initial
    step = model.step
    count = len(operations)
    for position in order:
        if not 0 <= position < count:
            return f"position {position} is none of the {len(operations)} operations"
        operation = operations[position]
        if taken[position]:
            return f"{_name(operation)} takes effect twice"
        taken[position] = True
        if latest is None or operation.invoked > latest.invoked:
            latest = operation
        elif operation.returned < latest.invoked:
            return f"{_name(operation)} had returned before {_name(latest)} was invoked, yet comes after it"
        state = step(state, operation)
        if state is IMPOSSIBLE:
            return f"{_name(operation)} cannot have had its result where it stands in the order"

    for position, operation in enumerate(operations):
        if not taken[position] and not operation.crashed:
            return f"{_name(operation)} returned, yet never takes effect"
    return None


def _name(operation: Operation) -> str:
    return f"{operation.f} {operation.index}"
