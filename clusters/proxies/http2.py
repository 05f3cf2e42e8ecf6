"""Separates the control frames of an HTTP/2 connection (RFC 9113, section 4) from the frames that carry messages."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

CLIENT_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEADER_BYTES = 9

DATA = 0x0
HEADERS = 0x1
SETTINGS = 0x4
PING = 0x6
GOAWAY = 0x7
WINDOW_UPDATE = 0x8
CONTINUATION = 0x9
# Not frames, but treated like frames: the client's preface, and bytes that are not HTTP/2.
PREFACE = -1
OPAQUE = -2
END_HEADERS = 0x4
# Passed whole or not at all, so that other frames may come before or after them. All are small.
_WHOLE = (PREFACE, SETTINGS, PING, GOAWAY, WINDOW_UPDATE)


class Frame(NamedTuple):
    """An HTTP/2 frame. `size_bytes` includes the frame header."""

    kind: int
    flags: int
    stream: int
    size_bytes: int


class Frames:
    """Tracks the frames in one direction of a connection. The bytes may arrive in chunks of any size.

    client: whether this is the direction from the client to the server
    opaque: whether the connection uses a protocol other than HTTP/2
    """

    def __init__(self, *, client: bool, opaque: bool = False) -> None:
        self._client = client
        self._began = False
        self._opaque = opaque
        self._pending = b""  # the start of a header, or of a frame that is passed whole
        self._left_bytes = 0  # of the current frame
        self._admitted = True  # whether that frame passes
        # The highest stream that HEADERS named, and whether their CONTINUATION is still to come: of all, of
        # what passed.
        self._seen = self._passed = (0, False)

    def split(self, data: bytes, admit: Callable[[Frame], bool]) -> tuple[bytes, bytes]:
        """Split `data` into (bytes to forward, bytes to hold back). `admit` decides whether a frame is forwarded.

        `admit` is called once, at the start of each frame, and its answer applies to the whole frame. An incomplete
        header or an incomplete small frame is buffered until the next call.
        """
        parts: tuple[list[bytes], list[bytes]] = ([], [])
        data = self._pending + data
        at = 0
        while at < len(data):
            if not self._left_bytes:
                frame = self._frame(data, at)
                if frame is None:
                    break
                self._left_bytes = frame.size_bytes
                self._admitted = admit(frame)
                self._note(frame)
            piece = data[at : at + self._left_bytes]
            parts[0 if self._admitted else 1].append(piece)
            at += len(piece)
            self._left_bytes -= len(piece)
        self._pending = data[at:]
        return b"".join(parts[0]), b"".join(parts[1])

    def says_of_itself(self, frame: Frame) -> bool:
        """Return whether a frame is a control frame that may overtake the messages that are held back.

        A WINDOW_UPDATE may overtake them only if the peer already knows its stream; otherwise it would be an error.
        If the start of a header block was forwarded, the rest must follow, since no other frame may come in between.
        """
        if frame.kind == WINDOW_UPDATE:
            own = self._client and frame.stream % 2 == 1
            return not own or frame.stream <= self._passed[0]
        if frame.kind == CONTINUATION:
            return self._passed[1]
        return frame.kind in _WHOLE

    def admit_rest(self) -> None:
        """Record that the held bytes have been released, so that the rest of a partly held frame passes too."""
        self._admitted = True
        self._passed = self._seen

    def rest(self) -> bytes:
        """Return the buffered bytes of a frame that was still incomplete when the connection ended."""
        rest = self._pending
        self._pending = b""
        return rest

    def _note(self, frame: Frame) -> None:
        if frame.kind in (HEADERS, CONTINUATION):
            self._seen = (max(self._seen[0], frame.stream), not frame.flags & END_HEADERS)
            if self._admitted:
                self._passed = self._seen

    def _frame(self, data: bytes, at: int) -> Frame | None:
        """Return the frame that begins here, or None if more bytes are needed."""
        if not self._began and not self._opaque:
            self._opaque = not self._could_begin(data[at:])
        if self._opaque:
            return Frame(OPAQUE, 0, 0, len(data) - at)
        if not self._began and self._client:
            if len(data) - at < len(CLIENT_PREFACE):
                return None
            self._began = True
            return Frame(PREFACE, 0, 0, len(CLIENT_PREFACE))
        header = data[at : at + HEADER_BYTES]
        if len(header) < HEADER_BYTES:
            return None
        frame = parse(header)
        if frame.kind in _WHOLE and len(data) - at < frame.size_bytes:
            return None
        self._began = True
        return frame

    def _could_begin(self, data: bytes) -> bool:
        """Return whether these bytes can be the start of an HTTP/2 connection.

        A client starts with the preface, and a server with a small SETTINGS frame.
        """
        if self._client:
            return CLIENT_PREFACE.startswith(data[: len(CLIENT_PREFACE)])
        return data[0] == 0 and (len(data) < 4 or data[3] == SETTINGS)


def parse(header: bytes) -> Frame:
    """Parse a frame's 9-byte header."""
    stream = int.from_bytes(header[5:9], "big") & 0x7FFF_FFFF
    return Frame(header[3], header[4], stream, HEADER_BYTES + int.from_bytes(header[:3], "big"))


def build(kind: int, payload: bytes = b"", *, flags: int = 0, stream: int = 0) -> bytes:
    """Return the bytes of a frame."""
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload
