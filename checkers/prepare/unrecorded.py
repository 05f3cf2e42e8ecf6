"""Detects histories whose values were not recorded, or are in a field that the file parsers do not recognize."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.history import NEMESIS, History
from crosswind.checkers.prepare.preparing import is_pair, looks_keyed
from crosswind.checkers.words import listed

_FIELDS_NAMED = 5
_MICRO_OPERATIONS = ("r", "w", "append", "send", "poll")


def has_values(history: History) -> bool:
    """Return whether any client operation has an argument or a result. A key alone does not count."""
    keyed: bool | None = None
    for process, kind, value in zip(*map(history.column, ("process", "type", "value")), strict=True):
        if process == NEMESIS or kind not in ("invoke", "ok") or _is_blank(value):
            continue
        if not is_pair(value) or not _is_blank(value[1]):
            return True
        # The value is a pair whose first item may be only a key. Finding that out is slow, so it is done once.
        if keyed is None:
            keyed = looks_keyed(history)
        if not keyed:
            return True
    return False


def _is_blank(value: Any) -> bool:
    """Return whether a value carries no data: nil, "", a pair of these, or micro-operations with only such values."""
    if not isinstance(value, list) or not value:
        return value is None or value == ""
    if is_pair(value) and all(part in (None, "") for part in value):
        return True
    return all(map(_is_blank_micro_operation, value))


def _is_blank_micro_operation(micro: Any) -> bool:
    if not isinstance(micro, list) or not micro or micro[0] not in _MICRO_OPERATIONS:
        return False
    # The data follows the name and the key. A poll has no key.
    data = micro[1:] if micro[0] == "poll" else micro[2:]
    return data in ([], [None], [""])


def unused_fields(history: History) -> str:
    """Return a hint that names the file's unknown fields, which may hold the missing values; "" if there are none."""
    fields = [f"`{field:.40}`" for field in history.facts.get("unused_fields", ())[:_FIELDS_NAMED]]
    if not fields:
        return ""
    if len(fields) == 1:
        return f"the field {fields[0]} is not used: if it holds the values, rename it to `value`"
    return f"the fields {listed(fields)} are not used: if one holds the values, rename it to `value`"
