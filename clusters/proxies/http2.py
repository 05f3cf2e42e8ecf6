"""Reads the frames of HTTP/2 (RFC 9113, section 4) with hyperframe, and separates control frames from messages.

hyperframe is imported late, because proxies also run where it is not installed, such as over SSH.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import hyperframe.frame

CLIENT_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEADER_BYTES = 9

DATA = 0x0
HEADERS = 0x1
RST_STREAM = 0x3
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


class _HeadersState(NamedTuple):
    """The highest stream that a HEADERS frame has named, and whether its CONTINUATION is still to come."""

    highest_stream: int = 0
    awaits_continuation: bool = False


class Frames:
    """Tracks the frames in one direction of a connection. The bytes may arrive in chunks of any size.

    client: whether this is the direction from the client to the server
    opaque: whether the connection uses a protocol other than HTTP/2
    """

    def __init__(self, *, client: bool, opaque: bool = False) -> None:
        self._is_client = client
        self._has_begun = False
        self._is_opaque = opaque
        self._pending = b""  # the start of a header, or of a frame that is passed whole
        self._left_bytes = 0  # of the current frame
        self._admitted = True  # whether that frame passes
        # The state after all frames, and after only those that have passed.
        self._seen = _HeadersState()
        self._passed = _HeadersState()

    def split(self, data: bytes, admit: Callable[[Frame], bool]) -> tuple[bytes, bytes]:
        """Split `data` into (bytes to forward, bytes to hold back). `admit` decides whether a frame is forwarded.

        `admit` is called once, at the start of each frame, and its answer applies to the whole frame. An incomplete
        header or an incomplete small frame is buffered until the next call.
        """
        forwarded: list[bytes] = []
        held: list[bytes] = []
        data = self._pending + data
        position = 0
        while position < len(data):
            if not self._left_bytes:  # The last frame is complete, so a new one begins here.
                frame = self._frame_at(data, position)
                if frame is None:
                    break
                self._left_bytes = frame.size_bytes
                self._admitted = admit(frame)
                self._note(frame)
            piece = data[position : position + self._left_bytes]
            if self._admitted:
                forwarded.append(piece)
            else:
                held.append(piece)
            position += len(piece)
            self._left_bytes -= len(piece)
        self._pending = data[position:]
        return b"".join(forwarded), b"".join(held)

    def says_of_itself(self, frame: Frame) -> bool:
        """Return whether a frame is a control frame that may overtake the messages that are held back.

        A WINDOW_UPDATE may overtake them only if the peer already knows its stream; otherwise it would be an error.
        If the start of a header block was forwarded, the rest must follow, since no other frame may come in between.
        """
        if frame.kind == WINDOW_UPDATE:
            is_opened_by_sender = self._is_client and frame.stream % 2 == 1  # a client's streams have odd ids
            return not is_opened_by_sender or frame.stream <= self._passed.highest_stream
        if frame.kind == CONTINUATION:
            return self._passed.awaits_continuation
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
            self._seen = _HeadersState(
                max(self._seen.highest_stream, frame.stream), not frame.flags & END_HEADERS
            )
            if self._admitted:
                self._passed = self._seen

    def _frame_at(self, data: bytes, position: int) -> Frame | None:
        """Return the frame that begins at `position`, or None if more bytes are needed.

        The client's preface counts as a frame. If the connection is not HTTP/2, all of the data is one OPAQUE frame.
        """
        if not self._has_begun and not self._is_opaque:
            self._is_opaque = not self._could_begin(data[position:])
        if self._is_opaque:
            return Frame(OPAQUE, 0, 0, len(data) - position)
        if not self._has_begun and self._is_client:
            if len(data) - position < len(CLIENT_PREFACE):
                return None
            self._has_begun = True
            return Frame(PREFACE, 0, 0, len(CLIENT_PREFACE))
        header = data[position : position + HEADER_BYTES]
        if len(header) < HEADER_BYTES:
            return None
        frame = parse(header)
        self._is_opaque = frame.kind == OPAQUE
        # A control frame may overtake held frames, so it is passed on only when it is complete.
        if frame.kind in _WHOLE and len(data) - position < frame.size_bytes:
            return None
        self._has_begun = True
        return frame

    def _could_begin(self, data: bytes) -> bool:
        """Return whether these bytes can be the start of an HTTP/2 connection.

        A client starts with the preface, and a server with a small SETTINGS frame.
        """
        if self._is_client:
            return CLIENT_PREFACE.startswith(data[: len(CLIENT_PREFACE)])
        return data[0] == 0 and (len(data) < 4 or data[3] == SETTINGS)


def parse_header(header: bytes | bytearray) -> tuple[hyperframe.frame.Frame, int]:
    """Return the frame that begins with these 9 bytes, and the size of its payload. Raises ValueError."""
    import hyperframe.exceptions
    import hyperframe.frame

    try:
        return hyperframe.frame.Frame.parse_frame_header(memoryview(header))
    except hyperframe.exceptions.HyperframeError as error:
        raise ValueError(error) from None


def content_of(frame: hyperframe.frame.Frame, payload: bytes | bytearray) -> bytes:
    """Return the data or the headers in a frame's payload, without padding and priority. Raises ValueError."""
    import hyperframe.exceptions
    import hyperframe.frame as frames

    if not isinstance(
        frame, (frames.DataFrame, frames.HeadersFrame, frames.PushPromiseFrame, frames.ContinuationFrame)
    ):
        raise ValueError("the frame has neither data nor headers")
    try:
        frame.parse_body(memoryview(payload))
    except hyperframe.exceptions.HyperframeError as error:
        raise ValueError(error) from None
    return frame.data


def parse(header: bytes) -> Frame:
    """Return what a link must know of a frame. An invalid header passes like a message, for its receiver to refuse."""
    try:
        frame, payload_bytes = parse_header(header)
    except ValueError:
        return Frame(OPAQUE, 0, 0, HEADER_BYTES)
    flags = sum(flag.bit for flag in frame.defined_flags if flag.name in frame.flags)
    return Frame(frame.type or DATA, flags, frame.stream_id, HEADER_BYTES + payload_bytes)


def build(kind: int, payload: bytes = b"", *, flags: int = 0, stream: int = 0) -> bytes:
    """Return the bytes of a frame."""
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload
