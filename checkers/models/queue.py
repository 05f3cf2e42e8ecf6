"""A first-in, first-out queue."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Any

from crosswind.checkers.linear.fifo import fifo
from crosswind.checkers.linear.operations import IMPOSSIBLE, Effect, Model, Operation
from crosswind.checkers.prepare.returns import query


def step(state: Any, operation: Operation) -> Any:
    """Apply an operation: `enqueue` adds an element, and `dequeue` returns the oldest, or None if there is none."""
    if operation.f == "enqueue":
        return (*state, operation.argument)
    if operation.crashed:
        return state[1:]
    return state[1:] if operation.result == (state[0] if state else None) else IMPOSSIBLE


def effects(operations: Sequence[Operation], brings: str = "enqueue") -> list[Effect]:
    """Return which operations of a queue or stack must be removed together when a history is shrunk.

    All operations that inserted or removed the same element are removed together. The other elements keep their order,
    so the remaining dequeues and pops still return the same results.

    A dequeue or pop that returned empty changed nothing, so it may be removed, unless nil is also an element.
    A crashed dequeue or pop must stay, since it is unknown which element it removed.

    brings: the name of the operation that inserts an element
    """
    has_nil = any(op.f == brings and op.argument is None for op in operations)
    return [_effect(op, brings, has_nil) for op in operations]


def _effect(operation: Operation, insert: str, has_nil: bool) -> Effect:
    if operation.f == insert:
        return (operation.argument,), (operation.argument,)
    if operation.crashed:
        return None, ()
    if operation.result is None:
        return (None, (None,)) if has_nil else ((), ())
    return (operation.result,), (operation.result,)


def needless(operations: Sequence[Operation], brings: str = "enqueue") -> Collection[int]:
    """Return the positions of the crashed dequeues or pops that can be dropped without changing the verdict.

    A crashed dequeue or pop can only have removed an element that no completed operation returned. If there are n such
    elements, at most n crashed operations are needed. The earliest n are kept, since they can replace any later ones.

    brings: the name of the operation that inserts an element
    """
    inserted = Counter(op.argument for op in operations if op.f == brings)
    if None in inserted:
        # With nil as an element, it is unknown whether a result of nil removed one. So all crashed operations stay.
        return ()
    removed = Counter(op.result for op in operations if op.f != brings and not op.crashed)
    crashed = [position for position, op in enumerate(operations) if op.f != brings and op.crashed]
    crashed.sort(key=lambda position: operations[position].invoked)
    unaccounted_elements = (inserted - removed).total()
    return crashed[unaccounted_elements:]


QUEUE = Model(
    "queue",
    "a first-in, first-out queue: enqueue and dequeue",
    (),
    step,
    functions=frozenset({"enqueue", "dequeue"}),
    blind=frozenset({"enqueue"}),
    produces=lambda operation: (operation.argument,) if operation.f == "enqueue" else (),
    observes=lambda operation: (
        (operation.result,)
        if operation.f == "dequeue" and not operation.crashed and operation.result is not None
        else ()
    ),
    effects=effects,
    needless=needless,
    algorithms=(fifo,),
    returns={"dequeue": query},
)
