"""Detects keys and results that look like others but are different, such as "1" and 1, or "Ann" and "ann".

This happens if a client does not parse the values that it reads, or if the system normalizes texts.
"""

from __future__ import annotations

import json
import re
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

_CALLS_PER_BATCH = 1000
_MICRO_OPERATIONS = ("r", "w", "append", "read", "write", "send", "poll")
_TYPE_NAMES = {str: "text", int: "number", float: "decimal number", bool: "boolean"}


def lookalikes(history: History) -> Iterator[str]:
    """Yield a hint about the first answer that differs from a written value only in its form, such as "7" and 7."""
    keyed = looks_keyed(history)
    calls = Calls.of(history.paired)
    if _has_only_integers(calls, keyed):
        return

    # `calls.rows` are the table's rows of the invocations, and `calls.ends[row]` is the row of the completion.
    values = calls.table.column("value")
    # The (type, value) pairs in all arguments. This is a dict to keep their order.
    written = dict.fromkeys(_scalars(_distinct_values(calls, calls.rows, keyed)))
    written_by_appearance = {_appearance(value): value for _, value in written}
    for row in _successful_rows(calls):
        # Skip the operation that lists the attempts of a job. Its result holds no written data, but a task in it may be
        # named after its record, and that name would look like a written value.
        if calls.table[row].f == "attempts":
            continue
        result = _without_key(values[calls.ends[row]], keyed)
        for value_type, value in _scalars(result):
            if (value_type, value) in written:
                continue
            lookalike = written_by_appearance.get(_appearance(value))
            if lookalike is not None:
                yield (
                    f"{named(calls.table[row])} returned {_described(value, lookalike)},"
                    f" but {_described(lookalike, value)} was written; these are different values"
                    f"{_cause_of_value(value, lookalike)}"
                )
                return


def _cause_of_value(result: Any, written: Any) -> str:
    if isinstance(result, str) and isinstance(written, str):
        return f" that differ only in {_difference(result, written)}, so check what changes them"
    return ", so check how the client parses its answers"


def lookalike_keys(history: History, anomalies: Sequence[Anomaly]) -> Iterator[str]:
    """Yield a hint about the first key of an anomaly that looks like another key, such as "Ann" and "ann"."""
    keyed = looks_keyed(history)
    blamed_indices = {index for anomaly in anomalies for index in anomaly.ops}
    # 1, 1.0 and true are equal in Python, so each key is stored with its type. This dict is used as an ordered set.
    all_keys: dict[tuple[type, Any], None] = {}
    # {(type, key) that occurs in an anomaly: the index of the first such invocation}
    blamed_keys: dict[tuple[type, Any], int] = {}
    # {process: the index of its latest invocation}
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
            if type(key) in _TYPE_NAMES:
                all_keys[type(key), key] = None
                if index in blamed_indices or invocation in blamed_indices:
                    blamed_keys.setdefault((type(key), key), invocation)

    # Look for another key that has the same normalized text as a key of an anomaly.
    keys_by_appearance: dict[str, list[Any]] = defaultdict(list)
    for _, key in all_keys:
        keys_by_appearance[_appearance(key)].append(key)
    for (kind, key), index in blamed_keys.items():
        for other in keys_by_appearance[_appearance(key)]:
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
        yield from map(_key_of_map, value)
    elif not isinstance(value, list):
        return
    elif all(isinstance(step, list) and step and step[0] in _MICRO_OPERATIONS for step in value):
        for step in value:
            if len(step) == 3:
                yield step[1]
            elif isinstance(step[-1], dict):  # a poll
                yield from map(_key_of_map, step[-1])
    elif keyed and is_pair(value):
        yield value[0]


def _key_of_map(key: Any) -> Any:
    """Read a map's key "7" as the number 7. JSON allows only text there, so the client had no other way to write it."""
    is_number = isinstance(key, str) and re.fullmatch(r"0|-?[1-9][0-9]{0,18}", key)
    return int(key) if is_number else key


def _successful_rows(calls: Calls) -> list[int]:
    """Return the rows of the invocations whose completion is ok."""
    types = calls.table.column("type")
    ends = calls.ends
    return [row for row in calls.rows if ends[row] != OPEN and types[ends[row]] == "ok"]


def _without_key(value: Any, keyed: bool) -> Any:
    return value[1] if keyed and is_pair(value) else value


def _distinct_values(calls: Calls, rows: Iterable[int], keyed: bool) -> list[Any]:
    """Return the values in these rows without their keys. Rows that share one value object count once."""
    values = calls.table.column("value")
    by_id = {id(value): value for value in map(values.__getitem__, rows)}
    return [_without_key(value, keyed) for value in by_id.values()]


def _has_only_integers(calls: Calls, keyed: bool) -> bool:
    """Return whether all arguments and results hold only integers and nil, which cannot be mistaken for each other."""
    # Work in batches, which needs little memory and stops early at the first value of another type.
    for start in range(0, len(calls), _CALLS_PER_BATCH):
        batch = calls[start : start + _CALLS_PER_BATCH]
        completion_rows = [calls.ends[row] for row in _successful_rows(batch)]
        level = _distinct_values(calls, [*batch.rows, *completion_rows], keyed)
        # Go through nested lists one level at a time.
        while level:
            other_types = set(map(type, level)) - {int, type(None)}
            if not other_types:
                break
            if other_types != {list}:
                return False
            level = list(chain.from_iterable([value for value in level if type(value) is list]))
    return True


def _scalars(value: Any) -> Iterator[tuple[type, Any]]:
    """Yield (type, value) for each string, number and boolean in a nested value, in order."""
    stack = [value]
    while stack:
        value = stack.pop()
        if type(value) in _TYPE_NAMES:
            yield type(value), value
        elif isinstance(value, list | dict):
            stack += reversed(value.values() if isinstance(value, dict) else value)


def _appearance(value: Any) -> str:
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


def _difference(value: Any, lookalike: Any) -> str:
    """Name what tells two lookalikes apart."""
    if type(value) is not type(lookalike):
        return "their type"
    normalizers = {
        "upper and lower case": str.casefold,
        "spaces or invisible characters": _without_blanks,
        "their Unicode form": _in_one_form,
    }
    for name, normalize in normalizers.items():
        if normalize(str(value)) == normalize(str(lookalike)):
            return name
    return "their spelling (case, spaces, quotes or Unicode form)"


def _described(value: Any, lookalike: Any) -> str:
    """Describe a value. A text gets escapes unless a reader can tell it from its lookalike without them."""
    are_texts = isinstance(value, str) and isinstance(lookalike, str)
    needs_escapes = are_texts and value.casefold() != lookalike.casefold()
    return f"the {_TYPE_NAMES[type(value)]} {json.dumps(value, ensure_ascii=needs_escapes):.60}"
