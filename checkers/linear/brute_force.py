"""A reference checker that tries every order: far too slow for a real history, but too simple to be wrong."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation

# Ten operations all at once have 3.6 million orders.
MOST_OPERATIONS = 10


def brute_force(model: Model, operations: Sequence[Operation]) -> bool:
    """Return whether the operations are linearizable, by trying every order that real time allows.

    An operation that returned takes effect; one that crashed may or may not.
    Raises ValueError for more than MOST_OPERATIONS operations.
    """
    if len(operations) > MOST_OPERATIONS:
        raise ValueError(
            f"{len(operations)} operations have too many orders to try them all;"
            f" brute force takes at most {MOST_OPERATIONS}"
        )
    return _can_linearize(model, model.initial, tuple(operations))


def _can_linearize(model: Model, state: Any, remaining: tuple[Operation, ...]) -> bool:
    if all(operation.crashed for operation in remaining):
        return True
    for position, operation in enumerate(remaining):
        others = remaining[:position] + remaining[position + 1 :]
        if any(other.returned < operation.invoked for other in others):
            continue
        next_state = model.step(state, operation)
        if next_state is not IMPOSSIBLE and _can_linearize(model, next_state, others):
            return True
    return False
