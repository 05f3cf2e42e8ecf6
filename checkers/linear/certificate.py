"""Checks a linearization against the definition (Herlihy and Wing 1990), independently of the search."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation


def verify(model: Model, operations: Sequence[Operation], order: Sequence[int]) -> str | None:
    """Return what is wrong with `order` (positions in `operations`), or None if it is a valid linearization.

    A valid linearization contains each completed operation exactly once, and each crashed one at most once.
    It respects the real-time order, and the model allows each of its steps, starting from the initial state.
    """
    has_taken_effect = [False] * len(operations)
    # Among the operations that the loop has passed, `last_invoked` has the latest invocation. The order violates real
    # time if an operation further on had returned before that invocation.
    last_invoked: Operation | None = None
    state = model.initial
    step = model.step
    count = len(operations)
    for position in order:
        if not 0 <= position < count:
            return f"position {position} is none of the {len(operations)} operations"
        operation = operations[position]
        if has_taken_effect[position]:
            return f"{_name(operation)} takes effect twice"
        has_taken_effect[position] = True
        if last_invoked is None or operation.invoked > last_invoked.invoked:
            last_invoked = operation
        elif operation.returned < last_invoked.invoked:
            return f"{_name(operation)} had returned before {_name(last_invoked)} was invoked, yet comes after it"
        state = step(state, operation)
        if state is IMPOSSIBLE:
            return f"{_name(operation)} cannot have had its result where it stands in the order"

    for position, operation in enumerate(operations):
        if not has_taken_effect[position] and not operation.crashed:
            return f"{_name(operation)} returned, yet never takes effect"
    return None


def _name(operation: Operation) -> str:
    return f"{operation.f} {operation.index}"
