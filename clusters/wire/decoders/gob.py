"""Decodes Go's net/rpc, and its encoding gob (https://pkg.go.dev/encoding/gob).

A gob stream is a sequence of frames, each with its length in front. It defines each type before its first value, with
the names of the fields. A call of net/rpc is two values: a header and a body.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from crosswind.clusters.wire.decoders.call import Call, Typed, Unreadable, check_size

_MALFORMED = "a message is not valid gob"
_MAX_HANDSHAKE_BYTES = 4096
_BOOL, _INT, _UINT, _FLOAT, _BYTES, _STRING, _COMPLEX, _INTERFACE = range(1, 9)
_ZEROS = {_BOOL: False, _INT: 0, _UINT: 0, _FLOAT: 0.0, _BYTES: b"", _STRING: ""}
_FIRST_USER_TYPE = 64


@dataclass(frozen=True)
class _Struct:
    fields: list[tuple[str, int]]


@dataclass(frozen=True)
class _List:
    element: int


@dataclass(frozen=True)
class _Map:
    key: int
    element: int


class _Opaque:
    """A type that encodes itself, such as time.Time."""


_Type = _Struct | _List | _Map | _Opaque

# A definition is itself a value. These are its types.
_DEFINITION, _ARRAY, _NAMED, _SLICE, _STRUCT, _FIELDS, _MAP, _OPAQUE = range(16, 24)
_BUILT_IN: dict[int, _Type] = {
    _DEFINITION: _Struct(
        [("list", _ARRAY), ("list", _SLICE), ("struct", _STRUCT), ("map", _MAP), *[("opaque", _OPAQUE)] * 3]
    ),
    _NAMED: _Struct([("name", _STRING), ("id", _INT)]),
    _ARRAY: _Struct([("common", _NAMED), ("element", _INT), ("length", _INT)]),
    _SLICE: _Struct([("common", _NAMED), ("element", _INT)]),
    _STRUCT: _Struct([("common", _NAMED), ("fields", _FIELDS)]),
    _FIELDS: _List(_NAMED),
    _MAP: _Struct([("common", _NAMED), ("key", _INT), ("element", _INT)]),
    _OPAQUE: _Struct([("common", _NAMED)]),
}


class _Incomplete(Exception):
    """Raised if the next frame has not arrived whole."""


class Gob:
    """Reads the values of one stream. A struct becomes a dict with all its fields."""

    def __init__(self) -> None:
        self._types = dict(_BUILT_IN)
        self._buffer = bytearray()
        self._position = 0
        self._frame_end = 0
        self._needed_bytes = 1

    def feed(self, data: bytes) -> Iterator[Any]:
        self._buffer += data
        while len(self._buffer) >= self._needed_bytes:
            # A value may span frames. If one is missing, the value is read again from its start.
            self._position = 0
            self._frame_end = 0
            try:
                value = self._whole_value(self._type_id())
            except _Incomplete:
                return
            except RecursionError:
                raise Unreadable(_MALFORMED) from None
            if self._position != self._frame_end:
                raise Unreadable(_MALFORMED)
            del self._buffer[: self._position]
            self._needed_bytes = 1
            yield value

    def _begin_frame(self) -> None:
        self._extend_frame(1)
        first = self._buffer[self._position]
        if first >= 248:
            self._extend_frame(256 - first)
        self._extend_frame(self._uint())

    def _extend_frame(self, size: int) -> None:
        self._frame_end += size
        check_size(self._frame_end)
        if self._frame_end > len(self._buffer):
            self._needed_bytes = self._frame_end
            raise _Incomplete

    def _type_id(self) -> int:
        """Read definitions, which have negative ids, up to the id of a value's type."""
        while True:
            if self._position == self._frame_end:
                self._begin_frame()
            type_id = self._int()
            if type_id >= 0:
                return type_id
            self._define(-type_id, self._value(_DEFINITION))
            if self._position < self._frame_end:
                self._uint()  # Within an interface, the next frame is nested in this one. This is its length.

    def _define(self, type_id: int, definition: dict[str, Any]) -> None:
        if type_id < _FIRST_USER_TYPE:
            raise Unreadable(_MALFORMED)
        if shape := definition["struct"]:
            self._types[type_id] = _Struct([(field["name"], field["id"]) for field in shape["fields"] or ()])
        elif shape := definition["list"]:
            self._types[type_id] = _List(shape["element"])
        elif shape := definition["map"]:
            self._types[type_id] = _Map(shape["key"], shape["element"])
        else:
            self._types[type_id] = _Opaque()

    def _whole_value(self, type_id: int) -> Any:
        """Read a value that is no part of another. Unless it is a struct, a zero precedes it."""
        if not isinstance(self._types.get(type_id), _Struct) and self._uint():
            raise Unreadable(_MALFORMED)
        return self._value(type_id)

    def _value(self, type_id: int) -> Any:
        # Every value takes at least one byte, so a wrong count soon meets the end of the frame.
        match self._types.get(type_id):
            case None:
                return self._interface() if type_id == _INTERFACE else self._scalar(type_id)
            case _Struct(fields):
                return self._struct(fields)
            case _List(element):
                return [self._value(element) for _ in range(self._uint())]
            case _Map(key, element):
                return {str(self._value(key)): self._value(element) for _ in range(self._uint())}
            case _Opaque():
                return self._scalar(_BYTES)

    def _struct(self, fields: list[tuple[str, int]]) -> dict[str, Any]:
        values = {name: _ZEROS.get(type_id) for name, type_id in fields}
        index = -1
        while step := self._uint():
            index += step
            if index >= len(fields):
                raise Unreadable(_MALFORMED)
            name, type_id = fields[index]
            values[name] = self._value(type_id)
        return values

    def _interface(self) -> Any:
        type_name = self._scalar(_BYTES)
        if not type_name:
            return None
        type_id = self._type_id()
        self._uint()  # the value's length
        value = self._whole_value(type_id)
        # Put{Key: "x"} and Delete{Key: "x"} differ only in their types. A program's own types have a package's name.
        base: type = type(value)
        if b"." in type_name and base in (dict, list, str, bytes, int):
            return _typed_class(type_name, base)(value)
        return value

    def _scalar(self, type_id: int) -> Any:
        if type_id == _INT:
            return self._int()
        if type_id == _UINT:
            return self._uint()
        if type_id == _BOOL:
            return bool(self._uint())
        if type_id in (_BYTES, _STRING):
            data = self._take(self._uint())
            return bytes(data) if type_id == _BYTES else data.decode(errors="backslashreplace")
        if type_id == _FLOAT:
            return struct.unpack("<d", self._uint().to_bytes(8))[0]
        if type_id == _COMPLEX:
            return [self._scalar(_FLOAT), self._scalar(_FLOAT)]
        raise Unreadable(_MALFORMED)

    def _int(self) -> int:
        number = self._uint()
        return ~(number >> 1) if number & 1 else number >> 1

    def _uint(self) -> int:
        """Read a number: one small byte, or the negated count of up to eight bytes that follow."""
        (first,) = self._take(1)
        if first < 128:
            return first
        if first < 248:
            raise Unreadable(_MALFORMED)
        return int.from_bytes(self._take(256 - first))

    def _take(self, size: int) -> bytearray:
        start = self._position
        self._position += size
        if self._position > self._frame_end:
            raise Unreadable(_MALFORMED)
        return self._buffer[start : self._position]


@lru_cache(maxsize=256)
def _typed_class(type_name: bytes, base: type) -> type:
    name = re.sub(rb"\W", b"", type_name.rpartition(b".")[2])
    return type(name.decode(), (base, Typed), {})


class NetRpc:
    """The decoder of one connection. With `over_http`, it begins with HTTP's CONNECT and the answer to that."""

    def __init__(self, *, over_http: bool) -> None:
        self._streams = (Gob(), Gob())
        self._handshakes = {False: b"", True: b""} if over_http else {}
        self._begun: dict[bool, Call] = {}

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        if is_reply in self._handshakes:
            data = self._skip_handshake(is_reply, data)
        for value in self._streams[is_reply].feed(data):
            call = self._begun.pop(is_reply, None)
            if call is None:
                self._begun[is_reply] = _from_header(value)
                continue
            if isinstance(value, dict) and not call.is_error:
                call.fields = value
            yield call

    def _skip_handshake(self, is_reply: bool, data: bytes) -> bytes:
        data = self._handshakes.pop(is_reply) + data
        if empty_line := re.search(rb"\n\r?\n", data):
            return data[empty_line.end() :]
        if len(data) > _MAX_HANDSHAKE_BYTES:
            raise Unreadable("the handshake of net/rpc does not end")
        self._handshakes[is_reply] = data
        return b""


def _from_header(header: object) -> Call:
    match header:
        case {"ServiceMethod": str(method), "Seq": int(number), **others}:
            return Call(method.rpartition(".")[2], number, is_error=bool(others.get("Error")))
    raise Unreadable("a message has no header of net/rpc")
