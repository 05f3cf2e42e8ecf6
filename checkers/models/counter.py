"""Models of counters. In `counter`, an addition returns nothing. In `fetch-add`, it returns the previous value."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation
from crosswind.checkers.prepare.returns import argument_and_answer, query


def step(state: Any, operation: Operation) -> Any:
    """Apply an operation: `add` a delta, `read` the number, or `fetch-add`, which returns [delta, previous number]."""
    if operation.f == "read":
        return state if operation.crashed or operation.result == state else IMPOSSIBLE
    if operation.f == "fetch-add" and not operation.crashed and operation.result[1] != state:
        return IMPOSSIBLE
    return state + operation.argument


def _observes(operation: Operation) -> tuple[()] | None:
    """Return () if the operation did not read the counter. Otherwise return None: it may depend on any addition."""
    return () if operation.f == "add" or operation.crashed else None


COUNTER = Model(
    "counter",
    "blind additions, and reads of the sum",
    0,
    step,
    functions=frozenset({"add", "read"}),
    reads=frozenset({"read"}),
    blind=frozenset({"add"}),
    observes=_observes,
    returns={"read": query},
)
FETCH_ADD = Model(
    "fetch-add",
    "additions that return the number before",
    0,
    step,
    functions=frozenset({"fetch-add", "read"}),
    reads=frozenset({"read"}),
    observes=_observes,
    returns={"read": query, "fetch-add": argument_and_answer},
)
