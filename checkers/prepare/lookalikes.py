"""Detects keys and results that look like others but are different, such as "1" and 1, or "Ann" and "ann".

This happens if a client does not parse the values that it reads, or if the system normalizes texts.
"""

from __future__ import annotations

import json
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

from crosswind.checkers.classics.calls import named
from crosswind.checkers.history import NEMESIS, History
from crosswind.checkers.prepare.preparing import is_pair, looks_keyed
from crosswind.checkers.table import OPEN, Calls
from crosswind.checkers.verdict import Anomaly

_AT_ONCE = 1000
_MICRO_OPERATIONS = ("r", "w", "append", "read", "write", "send", "poll")
_TYPES = {str: "text", int: "number", float: "decimal number", bool: "boolean"}


def lookalikes(history: History) -> Iterator[str]:
    """Yield a hint about the first answer that differs from a written value only in its form, such as "7" and 7."""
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
                    f"{named(calls.table[row])} returned {_described(seen, meant)},"
                    f" but {_described(meant, seen)} was written; these are different values"
                    f"{_cause_of_value(seen, meant)}"
                )
                return


def _cause_of_value(seen: Any, meant: Any) -> str:
    if isinstance(seen, str) and isinstance(meant, str):
        return f" that differ only in {_difference(seen, meant)}, so check what changes them"
    return ", so check how the client parses its answers"


def lookalike_keys(history: History, anomalies: Sequence[Anomaly]) -> Iterator[str]:
    """Yield a hint about the first key of an anomaly that looks like another key, such as "Ann" and "ann"."""
    keyed = looks_keyed(history)
    blamed_indices = {index for anomaly in anomalies for index in anomaly.ops}
    # 1, 1.0 and true are equal in Python, so each key stands beside its type.
    all_keys: dict[tuple[type, Any], None] = {}
    blamed_keys: dict[tuple[type, Any], int] = {}
    invocation_of: dict[object, int] = {}
    rows = zip(*map(history.column, ("index", "process", "type", "value")), strict=True)
    for index, process, op_type, value in rows:
        if process == NEMESIS:
            continue
        if op_type == "invoke":
            invocation_of[process] = index
        # An anomaly may name an invocation, while only the completion has the keys.
        invocation = invocation_of.get(process, index)
        for key in _keys(value, keyed):
            if type(key) in _TYPES:
                all_keys[type(key), key] = None
                if index in blamed_indices or invocation in blamed_indices:
                    blamed_keys.setdefault((type(key), key), invocation)

    by_looks: dict[str, list[Any]] = defaultdict(list)
    for _, key in all_keys:
        by_looks[_looks(key)].append(key)
    for (kind, key), index in blamed_keys.items():
        for other in by_looks[_looks(key)]:
            if (type(other), other) != (kind, key):
                yield (
                    f"the key of #{index} is {_described(key, other)}, and another key is {_described(other, key)};"
                    f" they differ only in {_difference(key, other)}, but were judged as two keys."
                    " If the system treats them as one, record them in one spelling"
                )
                return


def _keys(value: Any, keyed: bool) -> Iterator[Any]:
    """Yield the keys in an operation's value: of a pair, a map of accounts, or micro-operations."""
    if isinstance(value, dict):
        yield from value
    elif not isinstance(value, list):
        return
    elif all(isinstance(step, list) and step and step[0] in _MICRO_OPERATIONS for step in value):
        for step in value:
            if len(step) == 3:
                yield step[1]
            elif isinstance(step[-1], dict):  # a poll
                yield from step[-1]
    elif keyed and is_pair(value):
        yield value[0]


def _only_whole_numbers(level: list[Any]) -> bool:
    """Return whether nested lists hold only integers and nil, which cannot be mistaken for each other."""
    while (others := set(map(type, level)) - {int, type(None)}) == {list}:
        level = list(chain.from_iterable([value for value in level if type(value) is list]))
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
    text = _without_blanks(_in_one_form(text)).removeprefix("b'").strip("'\"").removesuffix(".0")
    return text.casefold()


def _in_one_form(text: str) -> str:
    return unicodedata.normalize("NFKC", text)


def _without_blanks(text: str) -> str:
    """Remove invisible characters and surrounding spaces, and make each other space a plain one."""
    if not text.isascii():
        text = "".join(character for character in text if unicodedata.category(character) != "Cf")
    return " ".join(text.split())


def _difference(one: Any, other: Any) -> str:
    """Name what tells two lookalikes apart."""
    if type(one) is not type(other):
        return "their type"
    normalizers = {
        "upper and lower case": str.casefold,
        "spaces or invisible characters": _without_blanks,
        "their Unicode form": _in_one_form,
    }
    for name, normalize in normalizers.items():
        if normalize(str(one)) == normalize(str(other)):
            return name
    return "their spelling (case, spaces, quotes or Unicode form)"


def _described(value: Any, lookalike: Any) -> str:
    """Describe a value. A text gets escapes unless a reader can tell it from its lookalike without them."""
    are_texts = isinstance(value, str) and isinstance(lookalike, str)
    needs_escapes = are_texts and value.casefold() != lookalike.casefold()
    return f"the {_TYPES[type(value)]} {json.dumps(value, ensure_ascii=needs_escapes):.60}"
