"""The values that a class's `state` returns: copies them, and finds the first key at which two of them differ."""

from __future__ import annotations

import dataclasses
import math
import re
from collections.abc import Mapping, Sequence, Set
from enum import Enum
from itertools import takewhile
from typing import Any, NamedTuple

from crosswind.checkers.words import count
from crosswind.reports.secrets import HIDDEN, hide, is_secret_field, is_secret_table

_MAX_SHOWN = 60
_SEPARATOR = re.compile(r"([/:.])")


class _Mark(Enum):
    """A value that stands for something which has no comparable value of its own."""

    MISSING = "nothing"
    MEMBER = "this member"
    NAN = "NaN"
    # In Python, True equals 1.
    TRUE = "True"
    FALSE = "False"


@dataclasses.dataclass(frozen=True, slots=True)
class _Float:
    """A float that equals no integer. A snapshot in JSON may turn 1 into 1.0, and clients can see that."""

    value: float

    def __repr__(self) -> str:
        return repr(self.value)


class WrongShape(Exception):
    """Raised if `state` returns something else than an index and data. It quotes no value, which may be a secret."""


class NoPair(WrongShape):
    """Raised if the result does not even have two parts."""


class NoData(WrongShape):
    """Raised if the data is None. A node may say so until it has applied its first write, also after a restart."""


class State(NamedTuple):
    """The applied state of one node at one moment. Most indices have a single part."""

    applied: tuple[int, ...]
    data: object


def state_of(answer: object) -> State:
    """Return a copy of an answer of `state`. Raises WrongShape."""
    if not isinstance(answer, tuple | list) or len(answer) != 2:
        raise NoPair(f"it returned a value of type {type(answer).__name__} that is no pair")
    index, data = answer
    parts = index if isinstance(index, tuple) else (index,)
    if not parts:
        raise WrongShape("its index is an empty tuple")
    for part in parts:
        if type(part) is not int:
            raise WrongShape(f"its index has the type {type(part).__name__}, not int")
    if data is None:
        raise NoData("its data is None")
    if isinstance(data, bool):
        raise WrongShape(f"its data is {data}")
    return State(parts, _copy(data))


def shown_index(applied: Sequence[int]) -> str:
    return "/".join(map(str, applied))


def _copy(value: object) -> object:
    """Copy a value into dicts and lists, so that a class may reuse its own."""
    if value is None or isinstance(value, str | int | float | bytes | Enum):
        return _with_its_type(value)
    if dataclasses.is_dataclass(value):
        names = [field.name for field in dataclasses.fields(value) if field.compare]
        value = {name: getattr(value, name) for name in names}
    if isinstance(value, Mapping):
        return {key: _copy(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_copy, value))
    if isinstance(value, Set):
        return dict.fromkeys(value, _Mark.MEMBER)
    if type(value).__eq__ is object.__eq__:
        raise WrongShape(f"its data has a value of type {type(value).__name__}, which cannot be compared")
    return value


def _with_its_type(value: object) -> object:
    """Return a plain value in a form that equals itself, and no value of another type."""
    if isinstance(value, bool):
        return _Mark.TRUE if value else _Mark.FALSE
    if isinstance(value, float):
        return _Mark.NAN if math.isnan(value) else _Float(value)
    return value


def first_difference(states: Sequence[Any]) -> tuple[str, list[str]]:
    """Return the first key at which unequal data differ, and the value of each there. Both are without secrets.

    The key is "" if the data have no keys, as digests do.
    """
    path: list[object] = []
    values = list(states)
    while True:
        if all(isinstance(value, list) for value in values):
            values = [dict(enumerate(value)) for value in values]
        if not all(isinstance(value, dict) for value in values):
            break
        unequal_keys = (key for value in values for key in value if not _agree_at(key, values))
        key = min(unequal_keys, key=_order_of_key)
        path.append(key)
        values = [value.get(key, _Mark.MISSING) for value in values]

    names = [key.decode(errors="replace") if isinstance(key, bytes) else str(key) for key in path]
    return _show_path(names), _from_difference([_show_value(value, names) for value in values])


def _agree_at(key: object, dicts: Sequence[dict[object, object]]) -> bool:
    first = dicts[0].get(key, _Mark.MISSING)
    return all(other.get(key, _Mark.MISSING) == first for other in dicts[1:])


def _order_of_key(key: object) -> tuple[str, int]:
    return ("", key) if isinstance(key, int) else (str(key), 0)


def _show_path(names: Sequence[str]) -> str:
    """Join keys. Below a name such as `sessions`, the keys are secrets themselves."""
    parts = _SEPARATOR.split(hide("/".join(names)))
    for position, part in enumerate(parts[:-1]):
        if is_secret_table(part):
            parts[position + 2 :] = [HIDDEN]
            break
    return _shortened("".join(parts), 2 * _MAX_SHOWN)


def _show_value(value: object, names: Sequence[str]) -> str:
    if isinstance(value, _Mark):
        return value.value
    if isinstance(value, dict | list):
        return count(len(value), "key" if isinstance(value, dict) else "element")
    if any(is_secret_field(name, str(value), table=name) for name in names):
        return HIDDEN
    return hide(repr(value))


def _from_difference(texts: Sequence[str]) -> list[str]:
    """Shorten texts, so that each still shows the first place at which they differ."""
    columns = zip(*texts, strict=False)
    common_length = sum(1 for _ in takewhile(lambda column: len(set(column)) == 1, columns))
    if common_length >= _MAX_SHOWN and len(set(texts)) > 1:
        texts = [f"…{text[common_length - _MAX_SHOWN // 3 :]}" for text in texts]
    return [_shortened(text, _MAX_SHOWN) for text in texts]


def _shortened(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[:length]}…"
