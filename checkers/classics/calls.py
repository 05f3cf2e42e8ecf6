"""Helpers for the checkers in this package: which operations happened, in what order, and which values are equal."""

from __future__ import annotations

import json
import math
from collections.abc import Hashable, Iterable, Iterator
from typing import Any

from crosswind.checkers.history import Call, History, HistoryError, Op, order

# No real balance or count has more bits, and adding up longer numbers would take long.
_MAX_BITS = 4096


def acknowledged(calls: Iterable[Call], f: str) -> Iterator[tuple[Op, Op]]:
    """Yield (invocation, completion) for each successful call of the function `f`."""
    for call in calls:
        if call.invoke.f == f and call.completion is not None and call.type == "ok":
            yield call.invoke, call.completion


def attempted(calls: Iterable[Call], f: str) -> Iterator[tuple[Op, Op | None]]:
    """Yield (invocation, completion) for each call of `f` that did not fail. A crashed call has completion None."""
    for call in calls:
        if call.invoke.f == f and call.type != "fail":
            yield call.invoke, call.completion if call.type == "ok" else None


def precedes(one: Op, other: Op) -> bool:
    return order(one) < order(other)


def is_recorded(history: History, read: Op) -> bool:
    """Return whether the history contains the result of a read. Some clients record nil instead of the result."""
    return read.value is not None or history.facts.get("nil_reads") != "unrecorded"


def named(op: Op) -> str:
    """Return a name such as "add #12", with the index of the invocation.

    An operation with a negative index stands for the object's initial state (beginnings.begun).
    """
    return f"{op.f} #{op.index}" if op.index >= 0 else "the initial state"


def place(op: Op) -> str:
    """Return a completion's index for a message, such as " (#13)"; "" for the initial state."""
    return f" (#{op.index})" if op.index >= 0 else ""


def failure(refused: Op) -> str:
    """Return the error and the index of a failed operation for a message, such as " (timeout), #13"."""
    return (f" ({refused.error})" if refused.error else "") + f", #{refused.index}"


def identity(value: Any) -> Hashable:
    """Return a hashable key for a JSON value. Raises HistoryError if the value cannot be compared.

    Only equal values have equal keys. 1, 1.0 and true are all different, and the order of a list matters.
    """
    if type(value) is int or type(value) is str:
        return value
    try:
        return "json", json.dumps(value, sort_keys=True, default=_members)
    except (TypeError, RecursionError):
        raise HistoryError(
            "a value cannot be compared: it is nested too deeply, or is not a JSON value"
        ) from None


def _members(value: Any) -> Any:
    if isinstance(value, set | frozenset):
        return sorted(str(identity(member)) for member in value)
    raise TypeError


def elements(op: Op) -> list[Any]:
    """Return the elements that a read of a set, or a drain of a queue, returned. Raises HistoryError."""
    if isinstance(op.value, list | tuple | set | frozenset):
        return list(op.value)
    if op.value is None:
        return []
    raise HistoryError(f"op {op.index}: {op.f} returned {op.value!r:.60}; expected a list of elements")


def number(op: Op, value: Any) -> int | float:
    """Return `value` if it is a finite number that is not too large. Raises HistoryError otherwise."""
    is_integer = type(value) is int and value.bit_length() <= _MAX_BITS
    is_finite_float = type(value) is float and math.isfinite(value)
    if is_integer or is_finite_float:
        return value  # type: ignore[no-any-return]

    if value is None:
        shown = "nil"
    elif type(value) is int:
        shown = "a huge number"
    else:
        shown = f"{value!r:.60}"
    raise HistoryError(f"op {op.index}: {op.f} has {shown} where a number was expected")


def whole_number(op: Op) -> int:
    """Return the operation's value if it is a whole number. Raises HistoryError."""
    value = number(op, op.value)
    if isinstance(value, int):
        return value
    raise HistoryError(f"op {op.index}: {op.f} has {value} where a whole number was expected")
