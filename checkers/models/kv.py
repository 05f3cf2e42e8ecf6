"""A model of a key-value store, with the operations get, put, compare-and-set, and append (for strings)."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import replace
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, Decision, Effect, Model, Operation
from crosswind.checkers.linear.texts import texts
from crosswind.checkers.models import sources
from crosswind.checkers.models.register import ANYTHING, zones
from crosswind.checkers.models.register import step as register_step
from crosswind.checkers.prepare.returns import nothing_of_key, query, swapped

# The state of a key whose text no operation expects, not even as a prefix. Appending to such a text gives another.
LOST: Any = object()


def step(state: Any, operation: Operation) -> Any:
    """Apply a `get`, a `put` of a value, an `append` of a text, or any operation of a register.

    Return the new state, or IMPOSSIBLE. For a `get`, "" and nil both mean that the key holds nothing.
    """
    f = operation.f
    if state is LOST and f in ("get", "append"):
        # LOST stands for a text that is no prefix of any text that was read or expected. Appending to it cannot change
        # that, and no completed get can have returned it.
        return LOST if f == "append" or operation.crashed else IMPOSSIBLE
    if f == "get":
        # `there` turns "" into None, so that the two compare equal.
        matches = operation.crashed or operation.result is ANYTHING or there(operation.result) == there(state)
        return state if matches else IMPOSSIBLE
    if f == "put":
        return operation.argument
    if f == "append":
        return (state or "") + operation.argument if isinstance(state, str | None) else IMPOSSIBLE
    return register_step(state, operation)


def there(value: Any) -> Any:
    """Return None if `value` is the empty string, and otherwise `value`. Both "" and nil mean that a key is empty."""
    return None if value == "" else value


def _effects(operations: Sequence[Operation]) -> list[Effect]:
    """Return the dependencies that say which operations must be removed together when a history is shrunk.

    Without appends, the rules for a register apply. With appends, a read returns the text of one put followed by the
    texts of appends. So the read depends on every put or append whose text occurs in its result, and on every write of
    "" or nil. Any other write that took effect before the read must have been overwritten.
    """
    if not any(op.f == "append" for op in operations):
        return sources.effects(operations, _produced, _observed)
    # An Effect is (the texts that the operation wrote, the texts that it depends on).
    produced = [_produced(op) for op in operations]
    parts = {name for names in produced for name in names}
    lengths = sorted({len(part) for part in parts if isinstance(part, str)})
    return [
        (names, _contained(_observed(op), parts, lengths))
        for op, names in zip(operations, produced, strict=True)
    ]


def _settle(operations: Sequence[Operation]) -> Callable[[Any], Any]:
    """Return a function that maps a text to LOST unless it is a prefix of a text that an operation read or expected."""
    values = {op.argument[0] for op in operations if op.f in ("cas", "miss")}
    values |= {op.result for op in operations if op.f in ("get", "read") and not op.crashed}
    expected_texts = sorted({str(value or "") for value in values})

    def settled(state: Any) -> Any:
        if not isinstance(state, str | None):
            return state
        # The texts that begin with the state are neighbours in sorted order, and the first of them stands where the
        # state itself would be inserted. So only the text at that index needs to be checked.
        nearest = bisect_left(expected_texts, state or "")
        is_prefix = nearest < len(expected_texts) and expected_texts[nearest].startswith(state or "")
        return state if is_prefix else LOST

    return settled


def _zones(operations: Sequence[Operation]) -> Decision | None:
    """Check a key without appends by the linear-time algorithm for registers; return None if that does not apply.

    A compare-and-set distinguishes nil from the empty string. So a history with an empty string is left to the search,
    unless it has only gets and puts.
    """
    if any(operation.argument == "" or operation.result == "" for operation in operations):
        if any(operation.f not in ("get", "put") for operation in operations):
            return None
        operations = [replace(op, argument=there(op.argument), result=there(op.result)) for op in operations]
    return zones(operations)


def _needless(operations: Sequence[Operation]) -> Collection[int]:
    if any(op.f == "append" for op in operations):
        return ()
    return sources.needless(operations, _produced, _observed)


def _produced(operation: Operation) -> Sequence[Hashable]:
    if operation.f in ("put", "write", "append"):
        return (there(operation.argument),)
    return (there(operation.argument[1]),) if operation.f == "cas" else ()


def _observed(operation: Operation) -> Sequence[Hashable] | None:
    if operation.f == "miss":
        return None
    if operation.f == "cas":
        return (there(operation.argument[0]),)
    has_result = operation.f in ("get", "read") and not operation.crashed and operation.result is not ANYTHING
    return (there(operation.result),) if has_result else ()


def _contained(
    seen: Sequence[Hashable] | None, parts: Collection[Hashable], lengths: Sequence[int]
) -> Sequence[Hashable] | None:
    """Return the values in `seen`, nil, and all `parts` that occur in them. `lengths` are the lengths of the parts."""
    if not seen:
        return seen
    names = {None, *seen}
    for text in seen:
        if isinstance(text, str):
            pieces = (
                text[start : start + length] for length in lengths for start in range(len(text) - length + 1)
            )
            names.update(piece for piece in pieces if piece in parts)
    return tuple(names)


KV = Model(
    "kv",
    "keys of their own, each with get, put, append and compare-and-set",
    None,
    step,
    functions=frozenset({"get", "put", "append", "read", "write", "cas", "miss"}),
    reads=frozenset({"get", "read", "miss"}),
    blind=frozenset({"put", "write", "append"}),
    effects=_effects,
    needless=_needless,
    settle=_settle,
    keyed=True,
    algorithms=(texts, _zones),
    returns={"get": query, "read": query, "cas": swapped, "delete": nothing_of_key},
)
