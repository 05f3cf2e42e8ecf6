"""Parses the protobuf `Message` of etcd-io/raft and raft-rs, whose fields have the same numbers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

# {a field's number: (its name, its type)}
_Schema = Mapping[int, tuple[str, type]]

_MESSAGE: _Schema = {
    1: ("type", int),
    2: ("to", int),
    3: ("from", int),
    4: ("term", int),
    5: ("log_term", int),
    6: ("index", int),
    7: ("entries", list),
    8: ("commit", int),
    9: ("snapshot", bytes),
    10: ("reject", int),
    11: ("reject_hint", int),
}
_ENTRY: _Schema = {1: ("type", int), 2: ("term", int), 3: ("index", int), 4: ("data", bytes)}
_SNAPSHOT: _Schema = {2: ("metadata", bytes)}
_METADATA: _Schema = {2: ("index", int), 3: ("term", int)}
_MSG_SNAP = 7


def numbered_fields(data: bytes) -> list[tuple[int, Any]]:
    """Return the fields of any protobuf message by their numbers. A nested message stays bytes. Raises ValueError."""
    from google.protobuf.empty_pb2 import Empty
    from google.protobuf.message import DecodeError
    from google.protobuf.unknown_fields import UnknownFieldSet

    try:
        fields: Any = UnknownFieldSet(Empty.FromString(data))
    except DecodeError:
        raise ValueError("the bytes are no protobuf") from None
    return [(field.field_number, field.data) for field in fields]


def parse_message(data: bytes) -> dict[str, Any]:
    """Return the fields of a message, also those that are left out. Raises ValueError."""
    message = _parse(data, _MESSAGE)
    message["entries"] = list(map(parse_entry, message["entries"]))
    snapshot = message.pop("snapshot")
    if message["type"] == _MSG_SNAP:
        metadata = _parse(snapshot, _SNAPSHOT)["metadata"]
        message["snapshot"] = {"metadata": _parse(metadata, _METADATA)}
    return message


def parse_entry(data: bytes) -> dict[str, Any]:
    return _parse(data, _ENTRY)


def _parse(data: bytes, schema: _Schema) -> dict[str, Any]:
    fields = {name: expected() for name, expected in schema.values()}
    for number, value in numbered_fields(data):
        if number not in schema:
            continue  # The two libraries differ in their later fields.
        name, expected = schema[number]
        if expected is list and isinstance(value, bytes):
            fields[name].append(value)
        elif isinstance(value, expected):
            fields[name] = value
        else:
            raise ValueError(f"{name} has another type")
    return fields
