"""Converts values to a hashable form for the checkers. In this form, 1, 1.0 and true are three different values."""

from __future__ import annotations

from collections.abc import Hashable
from types import NoneType
from typing import Any

# The types whose values are their own frozen form. Most lists hold nothing else, and are long.
_PLAIN = frozenset({int, str, NoneType})


class Typed:
    """A wrapper for a bool or a float, which keeps it distinct from equal values of other types, such as 1 and True."""

    __slots__ = ("_key", "value")

    def __init__(self, value: bool | float) -> None:
        self.value = value
        self._key = (type(value).__name__, repr(value))  # a NaN equals itself

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Typed) and self._key == other._key

    def __hash__(self) -> int:
        return hash(self._key)

    def __repr__(self) -> str:
        return str(self.value).lower() if isinstance(self.value, bool) else repr(self.value)


def frozen(value: Any) -> Hashable:
    """Return a hashable form of a JSON value: lists become tuples, and objects become frozensets of pairs.

    Recursion is safe here, since the readers of files limit the depth of values.
    """
    if isinstance(value, list) and _PLAIN.issuperset(map(type, value)):
        return tuple(value)
    if isinstance(value, (bool, float)):
        return Typed(value)
    if isinstance(value, (list, tuple)):
        return tuple(item if type(item) in _PLAIN else frozen(item) for item in value)
    if isinstance(value, dict):
        return frozenset((frozen(key), frozen(item)) for key, item in value.items())
    return value  # type: ignore[no-any-return]
