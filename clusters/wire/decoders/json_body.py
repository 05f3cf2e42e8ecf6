"""Reads the JSON objects in a body of HTTP, or on plain TCP, as the bytes arrive."""

from __future__ import annotations

import json
import re
import zlib
from collections.abc import Iterator
from typing import Any

from crosswind.clusters.wire.decoders.call import GZIP_OR_DEFLATE, MAX_MESSAGE_BYTES, Unreadable, check_size

_BRACKET_OR_QUOTE = re.compile(rb'[][{}"]')
_INSIDE_OF_TEXT = re.compile(rb'(?:[^"\\]++|\\.)*+', re.DOTALL)
_SPACE = re.compile(rb"\s*")


class Decompressor:
    """Decompresses gzip or deflate. A stream may consist of several members, such as one for each message."""

    def __init__(self) -> None:
        self._member = zlib.decompressobj(GZIP_OR_DEFLATE)

    def feed(self, data: bytes) -> bytes:
        plain = bytearray()
        while data:
            try:
                plain += self._member.decompress(data, MAX_MESSAGE_BYTES + 1)
            except zlib.error:
                raise Unreadable("a body is not the gzip or deflate that its header says") from None
            check_size(len(plain))
            data = self._member.unused_data
            if self._member.eof:
                self._member = zlib.decompressobj(GZIP_OR_DEFLATE)
        return bytes(plain)


class JsonObjects:
    """Splits a body into objects. They may follow each other, or stand in lists.

    is_json: False from the first byte that belongs to no such object. `take_rest` returns these bytes
    """

    def __init__(self) -> None:
        self.is_json = True
        self._buffer = bytearray()
        # How far the first value in the buffer has been scanned, and what is open there.
        self._position = 0
        self._depth = 0
        self._is_in_text = False

    def feed(self, data: bytes) -> Iterator[dict[str, Any]]:
        # Most bodies arrive in one piece, and need no scan.
        if self.is_json and not self._buffer and (objects := _parse(data)) is not None:
            yield from objects
            return

        self._buffer += data
        while self.is_json and self._scan():
            objects = _parse(self._buffer[: self._position])
            if objects is None:
                self.is_json = False
                break
            del self._buffer[: self._position]
            self._position = 0
            yield from objects
        check_size(len(self._buffer))

    def take_rest(self) -> bytes:
        """Remove the bytes that are no JSON objects, and return them."""
        rest = bytes(self._buffer)
        self._buffer.clear()
        return b"" if self.is_json and not rest.strip() else rest

    def _scan(self) -> bool:
        """Advance to the end of the first value, and return whether that has arrived."""
        buffer = self._buffer
        if self._depth == 0:
            self._skip(_SPACE)
            if self._position < len(buffer) and buffer[self._position] not in b"[{":
                self.is_json = False
                return False

        while True:
            if self._is_in_text:
                self._skip(_INSIDE_OF_TEXT)
            token = _BRACKET_OR_QUOTE.search(buffer, self._position)
            if token is None:
                if not self._is_in_text:
                    self._position = len(buffer)
                return False
            self._position = token.end()
            if token[0] == b'"':
                self._is_in_text = not self._is_in_text
                continue
            self._depth += 1 if token[0] in b"[{" else -1
            if self._depth == 0:
                return True

    def _skip(self, pattern: re.Pattern[bytes]) -> None:
        match = pattern.match(self._buffer, self._position)
        assert match is not None, "the pattern also matches nothing"
        self._position = match.end()


def _parse(data: bytes | bytearray) -> list[dict[str, Any]] | None:
    """Return the objects in one value of JSON; None if it is neither an object nor a list of objects."""
    try:
        value = json.loads(data)
    except (ValueError, RecursionError):
        return None
    objects = value if isinstance(value, list) else [value]
    return objects if all(isinstance(item, dict) for item in objects) else None
