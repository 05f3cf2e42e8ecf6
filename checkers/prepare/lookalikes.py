"""Detects results that look like a written value but have another type, such as "1" instead of 1.

This happens if a client does not parse the values that it reads.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

from crosswind.checkers.classics.calls import named
from crosswind.checkers.history import History
from crosswind.checkers.prepare.preparing import is_pair, looks_keyed
from crosswind.checkers.table import OPEN, Calls

_AT_ONCE = 1000
_TYPES = {str: "text", int: "number", float: "decimal number", bool: "boolean"}


def lookalikes(history: History) -> Iterator[str]:
    """Yield a hint about the first answer that differs from a written value only in its type, such as "7" and 7."""
    keyed = looks_keyed(history)
    calls = Calls.of(history.paired)
    types, values = calls.table.columns("type", "value")

    def answered(some: Calls) -> list[int]:
        return [row for row in some.rows if (end := some.ends[row]) != OPEN and types[end] == "ok"]

    def without_keys(rows: Iterable[int]) -> list[Any]:
        distinct = {id(value): value for value in map(values.__getitem__, rows)}.values()
        return [value[1] if keyed and is_pair(value) else value for value in distinct]

    parts = (calls[start : start + _AT_ONCE] for start in range(0, len(calls), _AT_ONCE))
    if all(
        _only_whole_numbers(without_keys([*some.rows, *map(calls.ends.__getitem__, answered(some))]))
        for some in parts
    ):
        return
    written = dict.fromkeys(_scalars(without_keys(calls.rows)))
    by_looks = {_looks(value): value for _, value in written}
    for row in answered(calls):
        value = values[calls.ends[row]]
        for kind, seen in _scalars(value[1] if keyed and is_pair(value) else value):
            if (kind, seen) not in written and (meant := by_looks.get(_looks(seen))) is not None:
                yield (
                    f"{named(calls.table[row])} returned {_described(seen)}, but {_described(meant)} was written;"
                    " these are different values, so check how the client parses its answers"
                )
                return


def _only_whole_numbers(level: list[Any]) -> bool:
    """Return whether nested lists hold only integers and nil, which cannot be mistaken for each other."""
    while (others := {*map(type, level)} - {int, type(None)}) == {list}:
        level = [*chain.from_iterable([value for value in level if type(value) is list])]
    return not others


def _scalars(value: Any) -> Iterator[tuple[type, Any]]:
    left = [value]
    while left:
        value = left.pop()
        if type(value) in _TYPES:
            yield type(value), value
        elif isinstance(value, list | dict):
            left += reversed(value.values() if isinstance(value, dict) else value)


def _looks(value: Any) -> str:
    """Return the value as normalized text. For example, 7, 7.0, "7", " 7 ", "'7'" and "b'7'" all become "7"."""
    text = value if isinstance(value, str) else json.dumps(value)
    return text.strip().removeprefix("b'").strip("'\"").removesuffix(".0")


def _described(value: Any) -> str:
    return f"the {_TYPES[type(value)]} {json.dumps(value, ensure_ascii=False):.60}"
