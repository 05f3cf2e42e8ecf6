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

_RST_STREAM = 0x3
_PUSH_PROMISE = 0x5
_END_STREAM = 0x1
_NO_ERROR = 0x0
_CANCEL = 0x8
_MOST_HEADER_BYTES = 256 * 1024
# An encoder announces its table's size among the headers, so the limit in SETTINGS need not be followed.
_MOST_TABLE_BYTES = 1024 * 1024
# Every peer accepts frames of this size.
_FRAME_BYTES = 16384
_GRPC_PATH = re.compile(r"/[A-Za-z_][\w.]{0,120}/[A-Za-z_]\w{0,80}", re.ASCII)
_ROUTINE = ("/grpc.health.", "/grpc.reflection.")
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
        at = 0
        while at < len(data):
            if len(self._prefix) < 5:
                more = data[at : at + 5 - len(self._prefix)]
                self._prefix = self._prefix + more
                at = at + len(more)
                self._left_bytes = int.from_bytes(self._prefix[1:])
            else:
                size = min(self._left_bytes, len(data) - at)
                self._left_bytes = self._left_bytes - size
                at = at + size
            if len(self._prefix) == 5 and not self._left_bytes:
                self._prefix = b""
                self.complete = self.complete + 1


Call = dict[Side, _Messages]


class Http2(Parser):
    requires = {"hpack": "pip install hpack", "hyperframe": "pip install hyperframe"}

    def __init__(self) -> None:
        self._calls: ById[Call] = ById()
        self._newest = 0
        # The sides that are between two units, after their first.
        self._between: set[Side] = set()
        self._gateway = _Gateway()

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        if side == "request":
            return starts_with(first, framing.CLIENT_PREFACE)
        return starts_with(first[:2] + first[3:], b"\0\0\4" + b"\0" * 5)  # short SETTINGS

    def requests(self, stream: Stream) -> Parsing[None]:
        (yield from stream.begin("http2")).routine = True
        if (yield from stream.read(len(framing.CLIENT_PREFACE))) != framing.CLIENT_PREFACE:
            raise Unreadable
        yield from self._units(stream)

    def replies(self, stream: Stream) -> Parsing[None]:
        yield from self._units(stream)

    def _units(self, stream: Stream) -> Parsing[None]:
        from hpack import Decoder

        decoder = Decoder(_MOST_HEADER_BYTES)
        decoder.max_allowed_table_size = _MOST_TABLE_BYTES
        while True:
            (yield from stream.begin("http2")).routine = True
            self._between.discard(stream.side)
            frame, size = yield from _frame(stream)
            exchange, call = self._calls.get(frame.stream_id, (None, None))
            if exchange and frame.type in (framing.DATA, framing.HEADERS):
                stream.answer(exchange)
            headers = None
            if frame.type in (framing.HEADERS, _PUSH_PROMISE):
                headers = yield from _headers(stream, frame, size, decoder)
            elif frame.type == framing.DATA and exchange and call and exchange.protocol == "grpc":
                yield from _data(stream, frame, size, call[stream.side])
            else:
                yield from stream.read(size, 0)
            unit = _Unit(frame, size, headers)
            if call and unit.ends_stream:
                call[stream.side].has_ended = True
            self._request(stream, unit) if stream.side == "request" else self._reply(stream, unit)
            stream.cut(unit)
            self._between.add(stream.side)

    def _may_insert(self, side: Side) -> bool:
        """Return whether the imitated gateway can insert a frame into one direction without splitting another frame.

        This is always possible after the gateway has failed a stream, because it then forwards only whole frames and
        header blocks.
        """
        return side in self._between or bool(self._gateway.failed)

    def _request(self, stream: Stream, unit: _Unit) -> None:
        number = unit.frame.stream_id
        exchange = stream.exchange
        if unit.frame.type == _RST_STREAM and (call := self._calls.pop(number, None)):
            exchange.protocol = call[0].protocol
            exchange.name = "cancel"
            exchange.one_way = True
        if unit.headers is None or number <= self._newest:
            return
        headers = dict(unit.headers)
        self._newest = number
        method = headers.get(b":method", b"")
        path = headers.get(b":path", b"").decode("latin-1")
        if not re.fullmatch(rb"[A-Z-]{1,20}", method):
            raise Unreadable
        if re.match(rb"application/grpc($|[+;])", headers.get(b"content-type", b"")):
            exchange.protocol, exchange.name = (
                "grpc",
                path if _GRPC_PATH.fullmatch(path) else route(path) or "*",
            )
            if self._may_insert("reply") and not unit.ends_stream:
                exchange.refusal = _GatewayError("UNAVAILABLE", _UNAVAILABLE, self._gateway)
        else:
            exchange.name = f"{method.decode()} {route(path)}".strip()
            exchange.operation = operations.in_head(path, headers)
        exchange.routine = exchange.name.startswith(_ROUTINE)
        self._calls.add(
            number, exchange, {"request": _Messages(has_ended=unit.ends_stream), "reply": _Messages()}
        )

    def _reply(self, stream: Stream, unit: _Unit) -> None:
        number = unit.frame.stream_id
        kind = unit.frame.type
        if number not in self._calls:
            return
        (exchange, call) = self._calls[number]
        outcome = None
        if kind == _RST_STREAM:
            outcome = "reset"
        elif kind == framing.HEADERS:
            outcome = _outcome(exchange, dict(unit.headers or ()), unit.ends_stream)
        elif unit.ends_stream and exchange.protocol == "grpc" and exchange.outcome == "ok":
            outcome = "UNKNOWN"  # there are no trailers
        if outcome and not exchange.outcome:
            stream.answer(exchange)
            exchange.outcome = outcome
            if kind == framing.HEADERS and self._may_insert("request"):
                error = (
                    ("UNAVAILABLE", _UNAVAILABLE)
                    if exchange.protocol == "grpc"
                    else ("502 Bad Gateway", _BAD_GATEWAY)
                )
                exchange.failure = _GatewayError(*error, self._gateway, not call["request"].has_ended)
        elif outcome not in (None, "ok"):  # an error after the reply has begun
            stream.exchange = Exchange(
                exchange.protocol, f"end of {exchange.name}", outcome, exchange.routine
            )
        if unit.ends_stream or kind == _RST_STREAM:
            del self._calls[number]


def _outcome(exchange: Exchange, headers: dict[bytes, bytes], is_last: bool) -> str | None:
    """Return the outcome in a block of headers, such as an HTTP or gRPC status; None if it has none."""
    status = headers.get(b":status", b"")
    code = headers.get(b"grpc-status")
    if exchange.protocol == "grpc" and code is not None:
        return next((name for at, name in enumerate(_STATUSES) if code == b"%d" % at), "UNKNOWN")
    if exchange.protocol == "grpc" and status in (b"200", b""):  # without a status, the call fails at its end
        is_grpc = headers.get(b"content-type", b"").startswith(b"application/grpc")
        return "ok" if is_grpc and not is_last else "UNKNOWN"
    return status.decode() if re.fullmatch(rb"[2-9]\d\d", status) else None


def _frame(stream: Stream) -> Parsing[tuple[Frame, int]]:
    """Read a frame's header. Return the frame, and the size of its payload."""
    from hyperframe.exceptions import HyperframeError
    from hyperframe.frame import Frame

    header = yield from stream.read(framing.HEADER_BYTES)
    try:
        return Frame.parse_frame_header(memoryview(header))
    except HyperframeError:
        raise Unreadable from None


def _headers(stream: Stream, frame: Frame, size: int, decoder: Decoder) -> Parsing[Headers]:
    """Read a whole block of headers. The decoder needs every block, since later ones refer to it."""
    from hpack import HPACKError
    from hyperframe.exceptions import HyperframeError
    from hyperframe.frame import ContinuationFrame, HeadersFrame, PushPromiseFrame

    block = bytearray()
    part = frame
    total = 0
    try:
        while True:
            total += framing.HEADER_BYTES + size
            if total > _MOST_HEADER_BYTES or not isinstance(
                part, HeadersFrame | PushPromiseFrame | ContinuationFrame
            ):
                raise Unreadable
            part.parse_body(memoryview((yield from stream.read(size, size))))
            block += part.data
            if "END_HEADERS" in part.flags:
                return [(bytes(name), bytes(value)) for name, value in decoder.decode(bytes(block), raw=True)]
            part, size = yield from _frame(stream)
    except (HPACKError, HyperframeError):
        raise Unreadable from None


def _data(stream: Stream, frame: Frame, size: int, messages: _Messages) -> Parsing[None]:
    """Read a DATA frame of a gRPC call. In a streaming call, each message after the first is a separate exchange."""
    padding = 0
    before = max(messages.complete, 1)
    if "PADDED" in frame.flags:
        padding = (yield from stream.read(1))[0]
        size = size - 1
    if padding > size:
        raise Unreadable
    while size > padding:
        data = yield from stream.peek(size - padding)
        stream.skip(len(data))
        messages.take(data)
        size -= len(data)
    yield from stream.read(padding, 0)
    if messages.complete > before:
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

    def fail(self, piece: Piece, headers: Headers, is_sending: bool) -> tuple[bytes, bytes]:
        assert isinstance(piece.detail, _Unit)
        number = piece.detail.frame.stream_id
        self.failed.add(number)
        error = _build_headers(framing.HEADERS, number, _END_STREAM, b"", headers)
        cancel = framing.build(_RST_STREAM, _CANCEL.to_bytes(4), stream=number)
        if is_sending:  # otherwise the caller would wait for room to send the rest
            error += framing.build(_RST_STREAM, _NO_ERROR.to_bytes(4), stream=number)
        if piece.side == "request":  # the server gets the headers, but never the message
            return piece.data + cancel, error
        return error, b"" if piece.detail.ends_stream and not is_sending else cancel

    def forward(self, piece: Piece) -> tuple[bytes, bytes]:
        held = self._held[piece.side]
        unit = piece.detail
        held += piece.data
        if unit is None and piece.exchange.protocol in ("http2", "grpc"):
            return b"", b""
        data = bytes(held)
        held.clear()
        if not isinstance(unit, _Unit):
            return data, b""
        frame = unit.frame
        start = framing.HEADER_BYTES + ("PADDED" in frame.flags)
        promised = data[start : start + 4] if frame.type == _PUSH_PROMISE else b""
        if promised and frame.stream_id in self.failed:  # the caller never learns of the pushed stream
            self.failed.add(number := int.from_bytes(promised) % 2**31)
            return b"", framing.build(_RST_STREAM, _CANCEL.to_bytes(4), stream=number)
        if frame.stream_id in self.failed and (piece.side == "reply" or frame.type == framing.DATA):
            is_counted = frame.type == framing.DATA and unit.size  # against the connection's window
            return b"", framing.build(framing.WINDOW_UPDATE, unit.size.to_bytes(4)) if is_counted else b""
        if piece.side == "request" or unit.headers is None:
            return data, b""
        return _build_headers(
            frame.type or 0, frame.stream_id, _END_STREAM * unit.ends_stream, promised, unit.headers
        ), b""


@dataclass(frozen=True, slots=True)
class _GatewayError:
    name: str
    headers: Headers
    gateway: _Gateway
    is_sending: bool = True  # whether the caller has not yet ended its request

    def rewrite(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes]:
        if piece is struck:
            return self.gateway.fail(piece, self.headers, self.is_sending)
        return self.gateway.forward(piece)


def _build_headers(kind: int, number: int, flags: int, prefix: bytes, headers: Headers) -> bytes:
    """Return frames that encode the headers without HPACK's dynamic table.

    The header block first sets the size of the table to 0, which every peer accepts.
    """
    from hpack import Encoder, NeverIndexedHeaderTuple

    block = prefix + b"\x20" + Encoder().encode([NeverIndexedHeaderTuple(*pair) for pair in headers])
    frames = b""
    for at in range(0, len(block), _FRAME_BYTES):
        flags |= framing.END_HEADERS * (at + _FRAME_BYTES >= len(block))
        frames += framing.build(kind, block[at : at + _FRAME_BYTES], flags=flags, stream=number)
        kind = framing.CONTINUATION
        flags = 0
    return frames
