"""Decodes gRPC: single calls and streams, in HTTP/2's frames (RFC 9113)."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import hpack

from crosswind.clusters.proxies.http2 import CLIENT_PREFACE, DATA, END_HEADERS, HEADER_BYTES, HEADERS
from crosswind.clusters.wire.decoders.call import (
    GZIP_OR_DEFLATE,
    MAX_MESSAGE_BYTES,
    Call,
    Unreadable,
    check_size,
)

if TYPE_CHECKING:
    from crosswind.clusters.wire.decoders.protos import Methods

_RST_STREAM = 0x3
_CONTINUATION = 0x9
_END_STREAM = 0x1
_PADDED = 0x8
_PRIORITY = 0x20
_PRIORITY_BYTES = 5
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

        while len(buffer) >= (end := HEADER_BYTES + int.from_bytes(buffer[:3])):
            kind, flags = buffer[3:5]
            stream_id = int.from_bytes(buffer[5:HEADER_BYTES]) % 2**31
            payload = buffer[HEADER_BYTES:end]
            del buffer[:end]
            if kind == DATA and stream_id in self._streams:
                yield from self._read_data(stream_id, is_reply, _unpadded(payload, flags))
            elif kind in (HEADERS, _CONTINUATION) and not is_reply:
                self._read_headers(stream_id, kind, flags, payload)
            elif kind == _RST_STREAM or (kind == HEADERS and flags & _END_STREAM):
                # Whoever has ended a stream reads no more of it, so frames that still come do not matter.
                self._streams.pop(stream_id, None)

    def _read_headers(self, stream_id: int, kind: int, flags: int, payload: bytearray) -> None:
        if kind == HEADERS:
            payload = _unpadded(payload, flags)
            if flags & _PRIORITY:
                del payload[:_PRIORITY_BYTES]
        self._header_block += payload
        if len(self._header_block) > _MAX_HEADER_BYTES:
            raise Unreadable("HTTP/2's headers are too long")
        if not flags & END_HEADERS:
            return

        try:
            headers = self._headers.decode(bytes(self._header_block), raw=True)
        except (hpack.HPACKError, ValueError):
            raise Unreadable("HTTP/2's headers are malformed") from None
        self._header_block.clear()
        for name, value in headers:
            # gRPC's own services, such as health checks, are in no user's file.
            if name == b":path" and not value.startswith((b"/grpc.health.", b"/grpc.reflection.")):
                self._streams[stream_id] = _Stream(value.decode("latin-1"))

    def _read_data(self, stream_id: int, is_reply: bool, data: bytearray) -> Iterator[Call]:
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


def _unpadded(payload: bytearray, flags: int) -> bytearray:
    if not flags & _PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise Unreadable("a frame of HTTP/2 is shorter than its padding")
    return payload[1 : len(payload) - payload[0]]


def _decompress(message: bytes) -> bytes:
    decompressor = zlib.decompressobj(GZIP_OR_DEFLATE)
    try:
        plain = decompressor.decompress(message, MAX_MESSAGE_BYTES)
    except zlib.error:
        raise Unreadable("a gRPC message is compressed with neither gzip nor deflate") from None
    if not decompressor.eof:
        raise Unreadable("a compressed gRPC message is cut off, or too long")
    return plain
