"""Decodes gRPC: single calls and streams, in HTTP/2's frames (RFC 9113)."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import hpack

from crosswind.clusters.proxies.http2 import (
    CLIENT_PREFACE,
    CONTINUATION,
    DATA,
    HEADER_BYTES,
    HEADERS,
    RST_STREAM,
    content_of,
    parse_header,
)
from crosswind.clusters.wire.decoders.call import (
    GZIP_OR_DEFLATE,
    MAX_MESSAGE_BYTES,
    Call,
    Unreadable,
    check_size,
)

if TYPE_CHECKING:
    from hyperframe.frame import Frame

    from crosswind.clusters.wire.decoders.protos import Methods

# A message starts with a flag for compression (1 byte) and its length (4).
_PREFIX_BYTES = 5
_MAX_HEADER_BYTES = 2**20


@dataclass(slots=True)
class _Stream:
    path: str
    buffers: tuple[bytearray, bytearray] = field(default_factory=lambda: (bytearray(), bytearray()))


class Grpc:
    """The decoder of one connection. It skips the server's headers, since a call that fails has no reply message."""

    def __init__(self, methods: Methods) -> None:
        self._methods = methods
        self._buffers = (bytearray(), bytearray())
        self._preface_left = len(CLIENT_PREFACE)
        self._streams: dict[int, _Stream] = {}
        self._header_block = bytearray()
        self._headers = hpack.Decoder(_MAX_HEADER_BYTES)
        self._headers.max_allowed_table_size = _MAX_HEADER_BYTES

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        if self._preface_left and not is_reply:
            skipped = min(self._preface_left, len(data))
            self._preface_left -= skipped
            data = data[skipped:]
        buffer = self._buffers[is_reply]
        buffer += data

        for frame, content in _take_frames(buffer):
            if frame.type == DATA and frame.stream_id in self._streams:
                yield from self._read_data(frame.stream_id, is_reply, content)
            elif frame.type in (HEADERS, CONTINUATION) and not is_reply:
                self._read_headers(frame, content)
            elif frame.type == RST_STREAM or (frame.type == HEADERS and "END_STREAM" in frame.flags):
                # Whoever has ended a stream reads no more of it, so frames that still come do not matter.
                self._streams.pop(frame.stream_id, None)

    def _read_headers(self, frame: Frame, content: bytes) -> None:
        self._header_block += content
        if len(self._header_block) > _MAX_HEADER_BYTES:
            raise Unreadable("HTTP/2's headers are too long")
        if "END_HEADERS" not in frame.flags:
            return

        try:
            headers = self._headers.decode(bytes(self._header_block), raw=True)
        except (hpack.HPACKError, ValueError):
            raise Unreadable("HTTP/2's headers are malformed") from None
        self._header_block.clear()
        for name, value in headers:
            # gRPC's own services, such as health checks, are in no user's file.
            if name == b":path" and not value.startswith((b"/grpc.health.", b"/grpc.reflection.")):
                self._streams[frame.stream_id] = _Stream(value.decode("latin-1"))

    def _read_data(self, stream_id: int, is_reply: bool, data: bytes) -> Iterator[Call]:
        stream = self._streams[stream_id]
        buffer = stream.buffers[is_reply]
        buffer += data
        while len(buffer) >= (end := _PREFIX_BYTES + int.from_bytes(buffer[1:_PREFIX_BYTES])):
            message = bytes(buffer[_PREFIX_BYTES:end])
            if buffer[0]:
                message = _decompress(message)
            del buffer[:end]

            name = stream.path.rpartition("/")[2]
            if method := self._methods.get(stream.path):
                yield Call(
                    name, stream_id, method.parse(is_reply, message), is_stream=method.has_many_replies
                )
            else:
                problem = f'gRPC\'s {stream.path!r:.100} needs its definition, as in Raft("raft.proto")'
                yield Call(name, stream_id, problem=problem, unparsed=message)
        check_size(end)


def _take_frames(buffer: bytearray) -> Iterator[tuple[Frame, bytes]]:
    """Remove the complete frames from a buffer, and yield each with its data or headers."""
    try:
        while len(buffer) >= HEADER_BYTES:
            frame, size_bytes = parse_header(buffer[:HEADER_BYTES])
            end = HEADER_BYTES + size_bytes
            if len(buffer) < end:
                return
            payload = buffer[HEADER_BYTES:end]
            del buffer[:end]
            yield frame, content_of(frame, payload) if frame.type in (DATA, HEADERS, CONTINUATION) else b""
    except ValueError:
        raise Unreadable("a frame of HTTP/2 is malformed") from None


def _decompress(message: bytes) -> bytes:
    decompressor = zlib.decompressobj(GZIP_OR_DEFLATE)
    try:
        plain = decompressor.decompress(message, MAX_MESSAGE_BYTES)
    except zlib.error:
        raise Unreadable("a gRPC message is compressed with neither gzip nor deflate") from None
    if not decompressor.eof:
        raise Unreadable("a compressed gRPC message is cut off, or too long")
    return plain
