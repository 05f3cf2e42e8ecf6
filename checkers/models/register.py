"""One register: read, write, and compare-and-set."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, Decision, Effect, Model, Operation
from crosswind.checkers.models import sources
from crosswind.checkers.prepare.returns import nothing_of_key, query, swapped


class Anything:
    """The result of a read whose value the client did not record."""

    def __repr__(self) -> str:
        return "anything"


ANYTHING = Anything()


def step(state: Any, operation: Operation) -> Any:
    """Apply a `read`, a `write`, a `cas` [expected, new], or a `miss`, which is a cas that found another value."""
    f = operation.f
    argument = operation.argument
    if f == "read":
        matches = operation.result == state or operation.crashed or operation.result is ANYTHING
        return state if matches else IMPOSSIBLE
    if f == "write":
        return argument
    expected, new = argument
    if f == "miss":
        return IMPOSSIBLE if state == expected else state
    if state == expected:
        return new
    # The cas found another value, so it failed. That fits only a cas whose outcome is unknown.
    return state if operation.crashed else IMPOSSIBLE


@dataclass(frozen=True, slots=True)
class Unwritten:
    """The state of a register before the first write, if its initial value is unknown.

    excluded: the values that the register is known not to hold
    """

    excluded: frozenset[Hashable] = frozenset()

    def __str__(self) -> str:
        return "the unknown initial value"


def step_from_unknown(state: Any, operation: Operation) -> Any:
    """Apply an operation to a register whose initial value is unknown.

    The first operation that observes the initial value determines it.
    """
    if not isinstance(state, Unwritten) or operation.f == "write":
        return step(state, operation)
    if operation.f == "read" and (operation.crashed or operation.result is ANYTHING):
        return state
    # The value that a read returned, or that a cas or a miss expected.
    seen = operation.result if operation.f == "read" else operation.argument[0]
    if operation.f == "miss":
        # A cas that failed shows only that the register does not hold the expected value.
        return Unwritten(state.excluded | {seen})
    if seen in state.excluded:
        return state if operation.crashed else IMPOSSIBLE
    return seen if operation.f == "read" else operation.argument[1]


def produces(operation: Operation) -> Sequence[Hashable]:
    if operation.f == "write":
        return (operation.argument,)
    return (operation.argument[1],) if operation.f == "cas" else ()


def observes(operation: Operation) -> Sequence[Hashable] | None:
    if operation.f == "read":
        return () if operation.crashed or operation.result is ANYTHING else (operation.result,)
    if operation.f == "miss":
        return None
    return (operation.argument[0],) if operation.f == "cas" else ()


def effects(operations: Sequence[Operation]) -> list[Effect]:
    return sources.effects(operations, produces, observes)


def needless(operations: Sequence[Operation]) -> Collection[int]:
    return sources.needless(operations, produces, observes)


def zones(operations: Sequence[Operation], initial: Hashable = None) -> Decision | None:
    """Decide in linear time if all written values are unique (checkers/linear/zones.py); otherwise return None."""
    from crosswind.checkers.linear import zones as algorithm

    return algorithm.zones(operations, initial)


REGISTER = Model(
    "register",
    "reads and writes of one value",
    None,
    step,
    functions=frozenset({"read", "write"}),
    reads=frozenset({"read"}),
    blind=frozenset({"write"}),
    produces=produces,
    observes=observes,
    algorithms=(zones,),
    effects=effects,
    needless=needless,
    returns={"read": query, "delete": nothing_of_key},
)
CAS_REGISTER = replace(
    REGISTER,
    name="cas-register",
    summary="reads, writes and compare-and-sets of one value",
    functions=frozenset({"read", "write", "cas", "miss"}),
    reads=frozenset({"read", "miss"}),
    returns={"read": query, "cas": swapped, "delete": nothing_of_key},
)
