"""Asks etcd for the hash of its keys. Before 3.5, the HTTP gateway cannot reach that call, so this speaks gRPC.

One call needs only a few frames of HTTP/2. grpcio would add threads to a harness that forks.
"""

from __future__ import annotations

import io
import socket
from typing import NamedTuple

from crosswind.system.interface import Address

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_HEADER_BYTES = 9
_STREAM = 1
# A message of gRPC begins with a flag and its length. The empty request asks for the newest revision.
_EMPTY_MESSAGE = bytes(5)
_VARINT = 0


class KeyHash(NamedTuple):
    """The hash of all versions of all keys, from the last compaction up to a revision."""

    revision: int
    compact_revision: int
    hash: int


def hash_of_keys(address: Address, timeout_s: float) -> KeyHash:
    """Call Maintenance.HashKV at one member. Raises OSError."""
    numbers, messages = _fields(_call(address, "/etcdserverpb.Maintenance/HashKV", timeout_s))
    header, _ = _fields(messages[1])
    compact_revision = numbers.get(3, 0)
    if compact_revision >= 2**63:  # It is -1 until the first compaction.
        compact_revision = 0
    return KeyHash(header[3], compact_revision, numbers.get(2, 0))


def _call(address: Address, path: str, timeout_s: float) -> bytes:
    """Send an empty request, and return the reply's message."""
    from hpack import Encoder
    from hyperframe.frame import DataFrame, Frame, HeadersFrame, RstStreamFrame, SettingsFrame

    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":path": path,
        ":authority": str(address),
        "content-type": "application/grpc",
        "te": "trailers",
    }
    frames = [
        SettingsFrame(),
        HeadersFrame(_STREAM, Encoder().encode(list(headers.items())), flags=["END_HEADERS"]),
        DataFrame(_STREAM, _EMPTY_MESSAGE, flags=["END_STREAM"]),
    ]
    with (
        socket.create_connection((address.host, address.port), timeout_s) as connection,
        connection.makefile("rb") as replies,
    ):
        connection.sendall(_PREFACE + b"".join(frame.serialize() for frame in frames))
        body = b""
        while len(head := replies.read(_HEADER_BYTES)) == _HEADER_BYTES:
            frame, length = Frame.parse_frame_header(memoryview(head))
            payload = replies.read(length)
            if isinstance(frame, DataFrame):
                body += payload
            has_ended = frame.stream_id == _STREAM and "END_STREAM" in frame.flags
            if has_ended and body:
                return body[len(_EMPTY_MESSAGE) :]
            if has_ended or isinstance(frame, RstStreamFrame):
                break
    raise ConnectionError(f"etcd gave no reply to {path}")


def _fields(message: bytes) -> tuple[dict[int, int], dict[int, bytes]]:
    """Return the numbers and the nested messages of a protobuf message, each by its field's number."""
    numbers = {}
    messages = {}
    source = io.BytesIO(message)
    while source.tell() < len(message):
        field, wire_type = divmod(_varint(source), 8)
        if wire_type == _VARINT:
            numbers[field] = _varint(source)
        else:
            messages[field] = source.read(_varint(source))
    return numbers, messages


def _varint(source: io.BytesIO) -> int:
    has_more, low_bits = divmod(source.read(1)[0], 128)
    return low_bits + 128 * _varint(source) if has_more else low_bits
