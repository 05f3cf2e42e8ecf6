"""A model of an append-only list or log. A read returns the whole list."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation
from crosswind.checkers.linear.places import append_by_content, append_by_witness
from crosswind.checkers.prepare.returns import query


def step(state: Any, operation: Operation) -> Any:
    """Apply an operation: `append` adds an element, and `read` returns all elements as a tuple."""
    if operation.f == "append":
        return state + (operation.argument,)  # noqa: RUF005 — one copy, not two
    return state if (operation.result or ()) == state or operation.crashed else IMPOSSIBLE


APPEND = Model(
    "append",
    "appends to a list, and reads of all of it",
    (),
    step,
    functions=frozenset({"append", "read"}),
    reads=frozenset({"read"}),
    blind=frozenset({"append"}),
    produces=lambda operation: (operation.argument,) if operation.f == "append" else (),
    observes=lambda operation: () if operation.f == "append" or operation.crashed else operation.result or (),
    algorithms=(append_by_content, append_by_witness),
    returns={"read": query},
)
