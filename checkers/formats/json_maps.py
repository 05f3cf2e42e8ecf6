"""A fast reader for Jepsen's op maps in JSON. The file has either one op map per line, or one array of op maps."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated

import msgspec

from crosswind.checkers.formats.call_records import is_call_record
from crosswind.checkers.formats.json_text import parse, parse_checked
from crosswind.checkers.formats.op_maps import KNOWN_FIELDS, Columns, OpMap, columns_of
from crosswind.checkers.formats.pieces import shared, shared_values
from crosswind.checkers.formats.spelling import respelled
from crosswind.checkers.history import OpType

_Number = Annotated[int, msgspec.Meta(ge=-(1 << 63), lt=1 << 62)]
# The name of a micro-operation may begin with a colon, which OpMap.of removes.
_COLON_BEFORE_NAME = re.compile(rb'"(?::|\\u003[aA])[arw\\]')


class _Line(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """The schema of an op map that has only the common fields, which msgspec decodes directly."""

    process: _Number | str
    type: OpType
    f: str
    value: msgspec.Raw
    key: msgspec.Raw = msgspec.Raw()
    time: _Number | None = None
    index: _Number | None = None
    node: str | None = None
    error: str | None = None


_DECODER = msgspec.json.Decoder(_Line)
_ELEMENTS = msgspec.json.Decoder(list[msgspec.Raw])
# If this many bytes of an array hold no end of an op map, the array is read as a whole.
_UNCUT_BYTES = 1 << 22


def json_op_maps(piece: bytes) -> Columns:
    """Parse a chunk of complete lines into op maps. Raises ValueError if the file must be parsed as a whole."""
    return _op_maps(list(filter(bytes.strip, piece.split(b"\n"))))


def array_op_maps(pieces: Iterable[bytes]) -> Iterator[Columns]:
    """Yield the op maps of a JSON array, from pieces that may be cut anywhere.

    Raises ValueError if the file must be parsed as a whole.
    """
    # The part of the array that is not parsed yet. It starts with "[", so that adding "]" gives an array of its own.
    text = b""
    for piece in pieces:
        text += piece
        # Cut the text after its last complete op map. The last "}," may close a map within an op map instead,
        # so up to three are tried.
        end = len(text)
        for _ in range(3):
            end = text.rfind(b"},", 0, end)
            elements = _elements(text[:end] + b"}]") if end > 0 else []
            if elements:
                yield _op_maps(elements)
                text = b"[" + text[end + len(b"},") :]
                break
        if len(text) > _UNCUT_BYTES:
            raise ValueError("the end of an op map was not found")
    elements = _elements(text)
    if not elements:
        raise ValueError("the end of the array was not found")
    yield _op_maps(elements)


def _elements(text: bytes) -> list[bytes]:
    """Split a JSON array into the unparsed texts of its elements. Return [] if the text is not a valid array."""
    try:
        # The addition converts msgspec.Raw to bytes.
        return [b"" + element for element in _ELEMENTS.decode(text)]
    except msgspec.MsgspecError:
        return []


def _op_maps(texts: Sequence[bytes]) -> Columns:
    try:
        return _usual(list(map(_DECODER.decode, texts)))
    except (msgspec.MsgspecError, ValueError):
        return columns_of(map(_parse_unusual, texts))


def _usual(lines: list[_Line]) -> Columns:
    """Return the columns of OpMap for lines that have only the common fields. Raises ValueError.

    `shared` and `shared_values` convert each distinct item once, and let equal items share one object to save memory.
    """
    # A line with a key gets the value [key, value]. Adding to b"" converts msgspec.Raw to bytes.
    values = [b"[%b,%b]" % (line.key, line.value) if line.key else b"" + line.value for line in lines]
    if _COLON_BEFORE_NAME.search(b"".join(values)):
        # This fast path does not strip colons inside values. The error makes the caller use the general reader.
        raise ValueError("a micro-operation's name may start with a colon")
    return [
        shared([line.process for line in lines], lambda name: OpMap.of({"process": name}).process),
        [line.type for line in lines],
        shared([line.f for line in lines], lambda name: name.removeprefix(":")),
        shared_values(values, parse_checked),
        [line.time for line in lines],
        [line.index for line in lines],
        shared([line.node for line in lines]),
        shared([line.error for line in lines]),
        [None] * len(lines),  # No line is marked as final.
    ]


def _parse_unusual(text: bytes) -> OpMap:
    record = respelled(parse(text))
    op_map = OpMap.of(record)
    if record.keys() <= KNOWN_FIELDS:
        return op_map
    if op_map.time is None or is_call_record(record):
        raise ValueError("unknown fields may hold the times")
    if op_map.type == "ok" and "value" not in record:
        raise ValueError("unknown fields may hold the values")
    return op_map
