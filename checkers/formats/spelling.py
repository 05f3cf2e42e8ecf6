"""Maps other programs' spellings of fields and operations to ours, such as ClientId to process."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any

_FIELDS = {
    "process": "processid clientid client threadid thread",
    "type": "",
    "f": "op operation function",
    "value": "val",
    "key": "",
    "time": "",
    "index": "",
    "node": "",
    "error": "err",
    "final": "",
    "call": "start begin invoke invoked started",
    "return": "end finish complete completed returned finished ended",
    "input": "argument arg",
    "output": "result",
}
_NAMES = {other: field for field, others in _FIELDS.items() for other in (field, *others.split())}
_NAMES |= {
    name + suffix + unit: field
    for name, field in _NAMES.items()
    if field in ("call", "return")
    for suffix in ("", "time", "timestamp", "ts", "at")
    for unit in ("", "ns", "us", "ms", "s")
}


def plain(name: Any) -> str:
    """Return a name in lower case, without spaces and punctuation."""
    text = str(name).lower()
    return text if text.isalnum() else re.sub(r"[\W_]+", "", text)


@lru_cache(1024)
def fields_of(keys: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return our field name for each key of a record.

    A key is left unchanged if it is unknown, or if another key of the record is a better match for the same field.
    """
    fields = list(keys)
    for at, key in sorted(enumerate(keys), key=lambda item: plain(item[1]) not in _FIELDS):
        field = _NAMES.get(plain(key))
        if field is not None and field not in fields:
            fields[at] = field
    return tuple(fields)


def respelled(record: Any) -> Any:
    """Return a record with our names for its fields. Anything but a map is returned as it is."""
    if type(record) is not dict:
        return record
    keys = tuple(record)
    fields = fields_of(keys)
    return record if fields == keys else dict(zip(fields, record.values(), strict=True))


def uncapitalized(name: str) -> str:
    """Convert an enum name to the spelling that the models use, such as Read to read and FETCH_ADD to fetch-add."""
    return name.lower().replace("_", "-") if name.isupper() or name.istitle() else name
