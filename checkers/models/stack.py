"""A last-in, first-out stack."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.linear.lifo import lifo
from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation
from crosswind.checkers.models.queue import effects, needless
from crosswind.checkers.prepare.returns import query


def step(state: Any, operation: Operation) -> Any:
    """Apply an operation: `push` adds an element, and `pop` returns the newest, or None if there is none."""
    if operation.f == "push":
        return (*state, operation.argument)
    if operation.crashed:
        return state[:-1]
    return state[:-1] if operation.result == (state[-1] if state else None) else IMPOSSIBLE


STACK = Model(
    "stack",
    "a last-in, first-out stack: push and pop",
    (),
    step,
    functions=frozenset({"push", "pop"}),
    blind=frozenset({"push"}),
    produces=lambda operation: (operation.argument,) if operation.f == "push" else (),
    observes=lambda operation: (
        (operation.result,)
        if operation.f == "pop" and not operation.crashed and operation.result is not None
        else ()
    ),
    effects=lambda operations: effects(operations, "push"),
    needless=lambda operations: needless(operations, "push"),
    algorithms=(lifo,),
    returns={"pop": query},
)
