"""A parser for HTTP/2 (RFC 9113) and gRPC. It decodes frames with hyperframe, and headers with hpack.

A request or reply is labelled when its first headers arrive, because a gRPC client no longer retries once it has
received the reply's first headers. Frames that only manage the connection get no name.

An error that follows those headers is named `end of PATH -> STATUS`. No error is injected while a frame in the other
direction is only partly sent.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from crosswind.clusters.proxies import http2 as framing
from crosswind.clusters.proxies.exchanges import operations
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece, Side
from crosswind.clusters.proxies.exchanges.http1 import route
from crosswind.clusters.proxies.exchanges.parser import Parser, starts_with
from crosswind.clusters.proxies.exchanges.stream import ById, Parsing, Stream, Unreadable

if TYPE_CHECKING:
    from hpack import Decoder
    from hyperframe.frame import Frame

Headers = list[tuple[bytes, bytes]]

_PUSH_PROMISE = 0x5
_END_STREAM = 0x1
_NO_ERROR = 0x0
_CANCEL = 0x8
_STREAM_ID_BYTES = 4
# A gRPC message starts with a flag for compression (1 byte) and its length (4).
_GRPC_PREFIX_BYTES = 5
# HPACK's instruction that sets the size of the dynamic table to 0.
_EMPTY_TABLE = b"\x20"
_MAX_HEADER_BYTES = 256 * 1024
# An encoder announces its table's size among the headers, so the limit in SETTINGS need not be followed.
_MAX_TABLE_BYTES = 1024 * 1024
# Every peer accepts frames of this size.
_FRAME_BYTES = 16384
_GRPC_PATH = re.compile(r"/[A-Za-z_][\w.]{0,120}/[A-Za-z_]\w{0,80}", re.ASCII)
_ROUTINE = ("/grpc.health.", "/grpc.reflection.")
# gRPC's statuses, in the order of their codes.
_STATUSES = (
    *("ok", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS"),
    *("PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE"),
    *("UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"),
)
_BAD_GATEWAY = [(b":status", b"502"), (b"content-length", b"0")]
_UNAVAILABLE = [
    (b":status", b"200"),
    (b"content-type", b"application/grpc"),
    (b"grpc-status", b"14"),
    (b"grpc-message", b"upstream connect error or disconnect/reset before headers"),
]


@dataclass(frozen=True, slots=True)
class _Unit:
    """A frame, or the frames of one block of headers."""

    frame: Frame
    size: int
    headers: Headers | None = None

    @property
    def ends_stream(self) -> bool:
        return "END_STREAM" in self.frame.flags


@dataclass(slots=True)
class _Messages:
    """Counts the gRPC messages in one direction of a stream. Each message starts with a flag and a length."""

    complete: int = 0
    has_ended: bool = False
    _prefix: bytes = b""
    _left_bytes: int = 0

    def take(self, data: bytes) -> None:
        """Count the messages that end within the next bytes of the stream."""
        position = 0
        while position < len(data):
            if len(self._prefix) < _GRPC_PREFIX_BYTES:
                prefix_part = data[position : position + _GRPC_PREFIX_BYTES - len(self._prefix)]
                self._prefix += prefix_part
                position += len(prefix_part)
                # The length follows the flag. Its value is right only once the prefix is complete.
                self._left_bytes = int.from_bytes(self._prefix[1:])
            else:
                size = min(self._left_bytes, len(data) - position)
                self._left_bytes -= size
                position += size
            if len(self._prefix) == _GRPC_PREFIX_BYTES and not self._left_bytes:
                self._prefix = b""
                self.complete += 1


Call = dict[Side, _Messages]


class Http2(Parser):
    requires = {"hpack": "pip install hpack", "hyperframe": "pip install hyperframe"}

    def __init__(self) -> None:
        self._calls: ById[Call] = ById()
        self._newest_stream_id = 0
        # The sides that are between two units, after their first.
        self._sides_between_units: set[Side] = set()
        self._gateway = _Gateway()

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        if side == "request":
            return starts_with(first, framing.CLIENT_PREFACE)
        # A server starts with a short SETTINGS frame. Its header has a length (3 bytes, of which the last may have any
        # value), the type 4, no flags and the stream 0.
        return starts_with(first[:2] + first[3:], b"\0\0\4" + b"\0" * 5)

    def requests(self, stream: Stream) -> Parsing[None]:
        preface = yield from stream.begin("http2")
        preface.routine = True
        if (yield from stream.read(len(framing.CLIENT_PREFACE))) != framing.CLIENT_PREFACE:
            raise Unreadable
        yield from self._read_units(stream)

    def replies(self, stream: Stream) -> Parsing[None]:
        yield from self._read_units(stream)

    def _read_units(self, stream: Stream) -> Parsing[None]:
        """Read one direction for ever, unit by unit. A unit is a frame, or all frames of one block of headers."""
        from hpack import Decoder

        decoder = Decoder(_MAX_HEADER_BYTES)
        decoder.max_allowed_table_size = _MAX_TABLE_BYTES
        while True:
            # A frame counts as routine until it turns out to be part of a call.
            frame_exchange = yield from stream.begin("http2")
            frame_exchange.routine = True
            # While a unit is being read, no injected frame may be inserted into this direction.
            self._sides_between_units.discard(stream.side)
            frame, size = yield from _read_frame(stream)
            # `call` counts the gRPC messages of each direction. Both are None if the frame belongs to no open call.
            exchange, call = self._calls.get(frame.stream_id, (None, None))
            if exchange and frame.type in (framing.DATA, framing.HEADERS):
                stream.answer(exchange)  # The frame belongs to the exchange of its call.

            headers = None
            if frame.type in (framing.HEADERS, _PUSH_PROMISE):
                headers = yield from _read_headers(stream, frame, size, decoder)
            elif frame.type == framing.DATA and exchange and call and exchange.protocol == "grpc":
                yield from _read_grpc_data(stream, frame, size, call[stream.side])
            else:
                yield from stream.read(size, keep=0)

            unit = _Unit(frame, size, headers)
            if call and unit.ends_stream:
                call[stream.side].has_ended = True
            if stream.side == "request":
                self._note_request(stream, unit)
            else:
                self._note_reply(stream, unit)
            stream.cut(unit)  # End the piece here, and attach the unit for `_Gateway`.
            self._sides_between_units.add(stream.side)

    def _may_insert(self, side: Side) -> bool:
        """Return whether the imitated gateway can insert a frame into one direction without splitting another frame.

        This is always possible after the gateway has failed a stream, because it then forwards only whole frames and
        header blocks.
        """
        return side in self._sides_between_units or bool(self._gateway.failed)

    def _note_request(self, stream: Stream, unit: _Unit) -> None:
        """Name a unit from the caller if it cancels a call or starts a new one."""
        stream_id = unit.frame.stream_id
        exchange = stream.exchange
        if unit.frame.type == framing.RST_STREAM and stream_id in self._calls:
            cancelled_exchange, _ = self._calls.pop(stream_id)
            exchange.protocol = cancelled_exchange.protocol
            exchange.name = "cancel"
            exchange.one_way = True

        # Stream ids only grow, so headers with an id that is not new start no call.
        if unit.headers is None or stream_id <= self._newest_stream_id:
            return
        headers = dict(unit.headers)
        self._newest_stream_id = stream_id
        method = headers.get(b":method", b"")
        path = headers.get(b":path", b"").decode("latin-1")
        if not re.fullmatch(rb"[A-Z-]{1,20}", method):
            raise Unreadable

        is_grpc = re.match(rb"application/grpc($|[+;])", headers.get(b"content-type", b""))
        if is_grpc:
            exchange.protocol = "grpc"
            if _GRPC_PATH.fullmatch(path):
                exchange.name = path
            else:
                exchange.name = route(path) or "*"
            # A fault may refuse the call with an error from the proxy. The call's headers reach the server even then.
            # So a refusal is possible only if the call's message is still to come, because the proxy must keep that
            # message from the server.
            if self._may_insert("reply") and not unit.ends_stream:
                exchange.refusal = _GatewayError("UNAVAILABLE", _UNAVAILABLE, self._gateway)
        else:
            exchange.name = f"{method.decode()} {route(path)}".strip()
            exchange.operation = operations.in_head(path, headers)
        exchange.routine = exchange.name.startswith(_ROUTINE)
        self._calls.add(
            stream_id, exchange, {"request": _Messages(has_ended=unit.ends_stream), "reply": _Messages()}
        )

    def _note_reply(self, stream: Stream, unit: _Unit) -> None:
        """Give a call its outcome if this unit from the server has one, and forget the call when it ends."""
        stream_id = unit.frame.stream_id
        frame_type = unit.frame.type
        if stream_id not in self._calls:
            return
        exchange, call = self._calls[stream_id]

        outcome = None
        if frame_type == framing.RST_STREAM:
            outcome = "reset"
        elif frame_type == framing.HEADERS:
            outcome = _outcome(exchange, dict(unit.headers or ()), unit.ends_stream)
        elif unit.ends_stream and exchange.protocol == "grpc" and exchange.outcome == "ok":
            outcome = "UNKNOWN"  # A gRPC call that ends without trailers has no status, and so has failed.

        if outcome and not exchange.outcome:  # This unit begins the reply.
            stream.answer(exchange)
            exchange.outcome = outcome
            # A fault may replace the reply by a gateway's error. The proxy must then send the server a cancel, so it
            # must be able to insert a frame into the requests.
            if frame_type == framing.HEADERS and self._may_insert("request"):
                is_request_open = not call["request"].has_ended
                if exchange.protocol == "grpc":
                    exchange.failure = _GatewayError(
                        "UNAVAILABLE", _UNAVAILABLE, self._gateway, is_request_open
                    )
                else:
                    exchange.failure = _GatewayError(
                        "502 Bad Gateway", _BAD_GATEWAY, self._gateway, is_request_open
                    )
        elif outcome not in (None, "ok"):  # An error after the reply has begun is an exchange of its own.
            stream.exchange = Exchange(
                exchange.protocol, f"end of {exchange.name}", outcome, exchange.routine
            )
        if unit.ends_stream or frame_type == framing.RST_STREAM:
            del self._calls[stream_id]


def _outcome(exchange: Exchange, headers: dict[bytes, bytes], is_last: bool) -> str | None:
    """Return the outcome in a block of headers, such as an HTTP or gRPC status; None if it has none."""
    status = headers.get(b":status", b"")
    code = headers.get(b"grpc-status")
    if exchange.protocol == "grpc" and code is not None:
        return next((name for number, name in enumerate(_STATUSES) if code == b"%d" % number), "UNKNOWN")
    if exchange.protocol == "grpc" and status in (b"200", b""):
        # These headers have no gRPC status. If they end the stream, none will follow, so the call has failed.
        is_grpc = headers.get(b"content-type", b"").startswith(b"application/grpc")
        return "ok" if is_grpc and not is_last else "UNKNOWN"
    return status.decode() if re.fullmatch(rb"[2-9]\d\d", status) else None


def _read_frame(stream: Stream) -> Parsing[tuple[Frame, int]]:
    """Read a frame's header. Return the frame, and the size of its payload."""
    header = yield from stream.read(framing.HEADER_BYTES)
    try:
        return framing.parse_header(header)
    except ValueError:
        raise Unreadable from None


def _read_headers(stream: Stream, frame: Frame, size: int, decoder: Decoder) -> Parsing[Headers]:
    """Read a whole block of headers. The decoder needs every block, since later ones refer to it."""
    from hpack import HPACKError

    block = bytearray()
    part = frame
    total_bytes = 0
    try:
        while True:
            total_bytes += framing.HEADER_BYTES + size
            if total_bytes > _MAX_HEADER_BYTES:
                raise Unreadable
            if part.type not in (framing.HEADERS, _PUSH_PROMISE, framing.CONTINUATION):
                raise Unreadable
            payload = yield from stream.read(size, keep=size)
            block += framing.content_of(part, payload)
            if "END_HEADERS" in part.flags:
                return [(bytes(name), bytes(value)) for name, value in decoder.decode(bytes(block), raw=True)]
            part, size = yield from _read_frame(stream)
    except (HPACKError, ValueError):
        raise Unreadable from None


def _read_grpc_data(stream: Stream, frame: Frame, size: int, messages: _Messages) -> Parsing[None]:
    """Read a DATA frame of a gRPC call. In a streaming call, each message after the first is a separate exchange."""
    # Count the messages that need no new exchange. These are the messages that were complete before this frame, and
    # in any case the first message, which is part of the call's own exchange.
    messages_with_exchange = max(messages.complete, 1)
    padding = 0
    if "PADDED" in frame.flags:
        (padding,) = yield from stream.read(1)
        size -= 1
    if padding > size:
        raise Unreadable

    while size > padding:
        data = yield from stream.peek(size - padding)
        stream.skip(len(data))
        messages.take(data)
        size -= len(data)
    yield from stream.read(padding, keep=0)

    # If a further message has ended in this frame, give the frame an exchange of its own.
    if messages.complete > messages_with_exchange:
        call = stream.exchange
        is_reply = stream.side == "reply"
        stream.exchange = Exchange(
            "grpc", f"message of {call.name}", "pushed" if is_reply else None, call.routine
        )
        stream.exchange.one_way = not is_reply


@dataclass(slots=True)
class _Gateway:
    """Imitates a gateway that answers some streams with an error, while the other streams continue.

    The caller never gets the server's headers for the failed streams, but later HPACK headers may refer to them. So
    after the first error, all headers from the server are encoded again without such references.
    """

    failed: set[int] = field(default_factory=set)
    _held: dict[Side, bytearray] = field(
        default_factory=lambda: {"request": bytearray(), "reply": bytearray()}
    )

    def fail(self, piece: Piece, headers: Headers, is_request_open: bool) -> tuple[bytes, bytes]:
        """Fail the piece's stream: the caller gets an error with these headers, and the server gets a cancel.

        Return (bytes for the piece's receiver, bytes for its sender).

        is_request_open: whether the caller has not yet sent the end of its request
        """
        assert isinstance(piece.detail, _Unit)
        stream_id = piece.detail.frame.stream_id
        self.failed.add(stream_id)
        to_caller = _build_headers(framing.HEADERS, stream_id, _END_STREAM, b"", headers)
        cancel = framing.build(framing.RST_STREAM, _CANCEL.to_bytes(4), stream=stream_id)
        if is_request_open:  # Without a reset, the caller would wait for room to send the rest.
            to_caller += framing.build(framing.RST_STREAM, _NO_ERROR.to_bytes(4), stream=stream_id)

        if piece.side == "request":
            # The receiver is the server. It gets the request's headers, but never the message.
            return piece.data + cancel, to_caller

        # The piece is a reply, so the receiver is the caller. A stream that both sides have ended needs no cancel.
        has_stream_ended = piece.detail.ends_stream and not is_request_open
        to_server = b"" if has_stream_ended else cancel
        return to_caller, to_server

    def forward(self, piece: Piece) -> tuple[bytes, bytes]:
        """Return (bytes for the receiver, bytes for the sender) of a piece that comes after the first error."""
        # Forward only whole units: a frame, or all frames of a block of headers. The last piece of a unit has the unit
        # as its `detail`. Earlier pieces have none, and are held until it comes.
        held = self._held[piece.side]
        unit = piece.detail
        held += piece.data
        if unit is None and piece.exchange.protocol in ("http2", "grpc"):
            return b"", b""
        data = bytes(held)
        held.clear()
        if not isinstance(unit, _Unit):
            # The parser has given up on this connection, so the bytes pass unchanged.
            return data, b""

        frame = unit.frame
        promised_id = _promised_stream_id(frame, data)
        if promised_id and frame.stream_id in self.failed:  # the caller never learns of the pushed stream
            pushed_stream_id = int.from_bytes(promised_id) % 2**31  # the highest bit is reserved
            self.failed.add(pushed_stream_id)
            return b"", framing.build(framing.RST_STREAM, _CANCEL.to_bytes(4), stream=pushed_stream_id)

        # Of a failed stream, the caller gets no further frame, and the server gets no data.
        if frame.stream_id in self.failed and (piece.side == "reply" or frame.type == framing.DATA):
            # The frame is dropped. Its data counts against the connection's window, so the sender gets that room back.
            window_update = b""
            if frame.type == framing.DATA and unit.size:
                window_update = framing.build(framing.WINDOW_UPDATE, unit.size.to_bytes(4))
            return b"", window_update

        # Only the server's headers are encoded again, because they may refer to headers that the caller never got.
        if piece.side == "request" or unit.headers is None:
            return data, b""
        flags = _END_STREAM if unit.ends_stream else 0
        return _build_headers(frame.type or 0, frame.stream_id, flags, promised_id, unit.headers), b""


def _promised_stream_id(frame: Frame, data: bytes) -> bytes:
    """Return the encoded id of the stream that a PUSH_PROMISE announces, or b"" for any other frame."""
    if frame.type != _PUSH_PROMISE:
        return b""
    start = framing.HEADER_BYTES
    if "PADDED" in frame.flags:
        start += 1  # the length of the padding comes first
    return data[start : start + _STREAM_ID_BYTES]


@dataclass(frozen=True, slots=True)
class _GatewayError:
    name: str
    headers: Headers
    gateway: _Gateway
    is_request_open: bool = True  # whether the caller has not yet ended its request

    def rewrite(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes]:
        if piece is struck:
            return self.gateway.fail(piece, self.headers, self.is_request_open)
        return self.gateway.forward(piece)


def _build_headers(frame_type: int, stream_id: int, flags: int, prefix: bytes, headers: Headers) -> bytes:
    """Return frames that encode the headers without HPACK's dynamic table.

    The header block first sets the size of the table to 0, which every peer accepts. The first frame has `frame_type`
    and `flags`, and any further ones are CONTINUATION frames.

    prefix: the bytes before the headers, which is the promised stream's id in a PUSH_PROMISE, and otherwise b""
    """
    from hpack import Encoder, NeverIndexedHeaderTuple

    block = prefix + _EMPTY_TABLE + Encoder().encode([NeverIndexedHeaderTuple(*pair) for pair in headers])
    frames = b""
    for start in range(0, len(block), _FRAME_BYTES):
        if start + _FRAME_BYTES >= len(block):
            flags |= framing.END_HEADERS
        frames += framing.build(
            frame_type, block[start : start + _FRAME_BYTES], flags=flags, stream=stream_id
        )
        frame_type = framing.CONTINUATION
        flags = 0
    return frames
