"""Maps other programs' spellings of fields and operations to ours, such as ClientId to process."""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import product
from typing import Any

# {our name of a field: its other spellings}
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


def _spellings() -> dict[str, str]:
    """Return {spelling: our name}. The two times of a call may have a suffix and a unit, as in start_time_ms."""
    names = {}
    for field, others in _FIELDS.items():
        for spelling in (field, *others.split()):
            names[spelling] = field

    for spelling, field in list(names.items()):
        if field in ("call", "return"):
            for suffix, unit in product(("", "time", "timestamp", "ts", "at"), ("", "ns", "us", "ms", "s")):
                names[spelling + suffix + unit] = field
    return names


_NAMES = _spellings()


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
    # Keys that differ from our name only in case or punctuation get the first choice.
    positions = sorted(range(len(keys)), key=lambda position: plain(keys[position]) not in _FIELDS)
    for position in positions:
        field = _NAMES.get(plain(keys[position]))
        if field is not None and field not in fields:
            fields[position] = field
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
