"""Decodes JSON on plain TCP: objects that follow each other, as lines do, or each after its length."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple

from crosswind.clusters.wire.decoders.call import MAX_MESSAGE_BYTES, Call, Unreadable, check_size
from crosswind.clusters.wire.decoders.json_body import JsonObjects

# The bytes so far may still become a length, or the start of an object.
UNDECIDED_BEGINNING = re.compile(rb"..|(?=.*\x00).{3,8}|[\s\d:]+|\s*\{\s*\"?", re.DOTALL)
_OBJECT = re.compile(rb'\s*\{\s*("[^\x00]|\})')
_DIGITS = re.compile(rb"\s*(\d{1,12})[\s:]*(?=\{)")
_UNFINISHED_DIGITS = re.compile(rb"\s*(\d{1,12}[\s:]*)?")
# A short length is a long one in the other byte order. Only up to this size is it worth waiting for that message.
_MAX_RIVAL_BYTES = 2**17
_MAX_WIDTH = 8
_REMEDY = "read the connection with Raft(decode=…)"


class _Framing(NamedTuple):
    """How a length is written.

    width:         its bytes, or 0 for decimal digits
    counts_itself: whether it includes these bytes
    """

    width: int
    byte_order: Literal["big", "little"] = "big"
    counts_itself: bool = False

    def body_in(self, data: bytes | bytearray) -> slice | None:
        """Return where the first message's body is; None if bytes of its length are missing. Raises ValueError."""
        if not self.width:
            if digits := _DIGITS.match(data):
                return slice(digits.end(), digits.end() + int(digits[1]))
            if _UNFINISHED_DIGITS.fullmatch(data):
                return None
            raise ValueError("there is no length")
        if len(data) < self.width:
            return None
        length = int.from_bytes(data[: self.width], self.byte_order)
        return slice(self.width, length if self.counts_itself else self.width + length)


_FRAMINGS = (
    _Framing(0),
    *(
        _Framing(width, byte_order, counts_itself)
        for width in (2, 4, _MAX_WIDTH)
        for byte_order in ("big", "little")
        for counts_itself in (False, True)
    ),
)


def decoder_for(first: bytes) -> JsonInTurn | JsonAfterLength | None:
    """Return the decoder for a connection that begins with these bytes; None if they do not show JSON."""
    ends = {
        framing: body.stop
        for framing, body in _bodies(first, _FRAMINGS).items()
        if body and body.stop <= MAX_MESSAGE_BYTES and first[body].startswith(b"{")
    }
    if ends:
        limit = max(_MAX_RIVAL_BYTES, min(ends.values()) + _MAX_WIDTH)
        return JsonAfterLength([framing for framing, end in ends.items() if end <= limit])
    return JsonInTurn() if _OBJECT.match(first) else None


class JsonInTurn:
    """The decoder of a connection whose objects have only white space between them, if it has several."""

    def __init__(self) -> None:
        self._objects = (JsonObjects(), JsonObjects())

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        objects = self._objects[is_reply]
        yield from map(_call, objects.feed(data))
        if not objects.is_json:
            raise Unreadable(f"a connection began with a JSON object, but has other bytes too; {_REMEDY}")


class JsonAfterLength:
    """The decoder of a connection on which each object follows its length.

    framings: those that fit the bytes so far. Each message may rule some out
    """

    def __init__(self, framings: list[_Framing]) -> None:
        self._framings = framings
        self._buffers = (bytearray(), bytearray())

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        buffer = self._buffers[is_reply]
        buffer += data
        while self._framings:
            bodies = _bodies(buffer, self._framings)
            known_bodies = [body for body in bodies.values() if body]
            if bodies and not known_bodies:
                return
            if not bodies:
                break
            shortest = min(known_bodies, key=lambda body: body.stop)
            check_size(shortest.stop)
            if len(buffer) < shortest.stop:
                return

            fields = _parse(buffer[shortest])
            if fields is None:
                self._framings = [framing for framing in bodies if bodies[framing] != shortest]
                continue
            self._framings = [framing for framing in bodies if bodies[framing] == shortest]
            del buffer[: shortest.stop]
            yield _call(fields)
        raise Unreadable(f"a message is no JSON object after its length; {_REMEDY}")


def _bodies(data: bytes | bytearray, framings: Sequence[_Framing]) -> dict[_Framing, slice | None]:
    """Return the result of `body_in` for each framing that the bytes do not contradict."""
    bodies = {}
    for framing in framings:
        with contextlib.suppress(ValueError):
            bodies[framing] = framing.body_in(data)
    return bodies


def _parse(body: bytearray) -> dict[str, Any] | None:
    try:
        value = json.loads(body)
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


def _call(fields: dict[str, Any]) -> Call:
    return Call("", 0, fields, is_stream=True, has_schema=False)
