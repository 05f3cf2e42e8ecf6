"""Converts what clients return into JSON values, and refuses answers of the wrong shape."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import math
import textwrap
from collections.abc import Collection, Iterable, Mapping, Set
from decimal import Decimal
from enum import Enum
from numbers import Integral
from operator import eq
from reprlib import repr as brief
from typing import Any

_TEXT_TYPES = (str, bytes, bytearray, memoryview)


class ShapeError(Exception):
    """Raised if a client method returns a value in an unexpected form. The message is one line."""


def wrong_shape(method: str, answer: object, expected: str) -> ShapeError:
    return ShapeError(f"Client.{method} returned {brief(answer)}; expected {expected}")


def plain(value: Any) -> Any:
    """Return a JSON-serializable copy of the value. Paths, UUIDs, dates and similar objects become strings."""
    if value is None or type(value) in (int, str, bool):
        return value
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = dataclasses.asdict(value)
    if isinstance(value, Mapping):
        return {str(plain(key)): plain(item) for key, item in value.items()}
    if isinstance(value, Set):
        return sorted(map(plain, value), key=repr)
    if isinstance(value, Iterable) and not isinstance(value, _TEXT_TYPES):
        return [plain(item) for item in value]
    return _scalar(value)


def _scalar(value: Any) -> Any:
    if isinstance(value, Enum):
        return plain(value.value)
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value).decode("utf-8", "backslashreplace")
    if isinstance(value, Integral):
        return int(value)
    if isinstance(value, (float, Decimal)) and math.isfinite(value):
        return int(value) if value == int(value) else float(value)
    return str(value)


def number(value: Any) -> Any:
    """Convert a value that a client read into an integer, since many systems return integers as text.

    Clients write only integers. Any other value is returned unconverted, so that the checkers can report it.
    """
    plain_value = plain(value)
    if not isinstance(plain_value, str):
        return plain_value
    try:
        integer = int(plain_value)
    except ValueError:
        return plain_value
    # int() also accepts texts such as "007" and " 7", which no client has written.
    return integer if str(integer) == plain_value else plain_value


def one(method: str, answer: Any) -> Any:
    """Return a client method's answer as a single value. Raises ShapeError if it is a row or a driver object."""
    if answer is None or type(answer) is int:
        return answer
    if type(answer) is not str and not _is_single(answer):
        raise wrong_shape(method, answer, "one value; if you have a row, return row[0]")
    return number(answer)


def many(method: str, answer: Any) -> list[Any]:
    """Return a client method's answer as a list of values. An answer of None gives an empty list.

    Raises ShapeError if the answer is not a collection of single values, for example if it is a list of rows.
    """
    if answer is None or (isinstance(answer, _TEXT_TYPES) and not answer):
        return []
    if isinstance(answer, _TEXT_TYPES) or not isinstance(answer, Iterable):
        raise wrong_shape(method, answer, "a list of values")
    values = list(answer)
    numbers = _whole_numbers(values)
    if numbers is not None:
        return numbers
    if not all(map(_is_single, values)):
        raise wrong_shape(
            method, values, "a list of values; if you have rows, return [row[0] for row in rows]"
        )
    return [number(value) for value in values]


def _whole_numbers(values: list[Any]) -> list[int] | None:
    """Return the values as integers if all are integers, or all are integers in plain decimal text; otherwise None.

    This is a fast path, since most long answers have one of these forms.
    """
    types = set(map(type, values))
    if types <= {int}:
        return values
    if types not in ({str}, {bytes}):
        return None
    try:
        numbers = list(map(int, values))
    except ValueError:
        return None
    # int() also accepts texts such as "007", so check that each number converts back to its text.
    texts = map(str, numbers) if str in types else map(b"%d".__mod__, numbers)
    return numbers if all(map(eq, texts, values)) else None


def _is_single(value: Any) -> bool:
    """Return whether a value is a single value, such as a number or a UUID, and not a row or a driver's object."""
    if value is None or isinstance(value, (int, float, *_TEXT_TYPES)):
        return True
    if isinstance(value, Iterable):
        return False
    # An object counts as a value if it defines its own text form. The last base class, `object`, does not count.
    return any("__str__" in vars(base) for base in type(value).__mro__[:-1])


def expect_returns(client: type[Any], methods: Collection[str]) -> None:
    """Raise ShapeError if one of these client methods has no `return` with a value.

    Such a method returns None, which would look like lost data.
    """
    for name in sorted(methods):
        try:
            source = inspect.getsource(getattr(client, name).__code__)
            function = ast.parse(textwrap.dedent(source)).body[0]
        except (AttributeError, OSError, SyntaxError):
            continue  # the method is optional, or has no source of its own
        if not isinstance(function, (ast.FunctionDef, ast.AsyncFunctionDef)):
            continue
        # A method that ends with `raise` is a stub or always refuses, so it needs no `return`.
        ends_with_raise = isinstance(function.body[-1], ast.Raise)
        returns_a_value = any(
            isinstance(node, (ast.Return, ast.Yield, ast.YieldFrom)) and node.value
            for node in ast.walk(function)
        )
        if not (ends_with_raise or returns_a_value):
            raise ShapeError(f"Client.{name} returns nothing; add a `return` with the system's answer")
