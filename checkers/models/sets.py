"""A model of a set, with the operations add, remove, contains, and a read of the whole set."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from crosswind.checkers.linear.grow_only import grow_only
from crosswind.checkers.linear.operations import IMPOSSIBLE, Effect, Model, Operation
from crosswind.checkers.prepare.returns import argument_and_answer, query


def step(state: Any, operation: Operation) -> Any:
    """Apply an `add`, `remove`, `contains` or `read` to the set.

    The result of `contains` is [element, bool]. The result of `read` is the whole set, as a frozenset.
    """
    f = operation.f
    if f == "add":
        return state | {operation.argument}
    if f == "remove":
        return state - {operation.argument}
    if operation.crashed:
        return state
    seen = state if f == "read" else (operation.argument, operation.argument in state)
    return state if operation.result == seen else IMPOSSIBLE


def _observes(operation: Operation) -> Any:
    if operation.crashed or operation.f in ("add", "remove"):
        return ()
    return operation.result if operation.f == "read" else (operation.argument,)


def _effects(operations: Sequence[Operation]) -> list[Effect]:
    """Return which operations of a set must be removed together when a history is shrunk.

    The adds and removes of an element are dropped together with all operations that saw the element. Other operations
    return the same results without them. A remove cannot be dropped alone, because a read that lacks the element
    depends on it.
    """
    return [
        ((op.argument,), (op.argument,)) if op.f in ("add", "remove") else ((), _observes(op))
        for op in operations
    ]


SET = Model(
    "set",
    "additions to a set, removals, and reads of all of it",
    frozenset(),
    step,
    functions=frozenset({"add", "remove", "contains", "read"}),
    reads=frozenset({"contains", "read"}),
    blind=frozenset({"add", "remove"}),
    produces=lambda operation: (operation.argument,) if operation.f in ("add", "remove") else (),
    observes=_observes,
    effects=_effects,
    algorithms=(grow_only,),
    returns={"read": query, "contains": argument_and_answer},
)
