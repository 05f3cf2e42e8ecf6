"""Parses a caller's ClientHello (RFC 8446, 4.1.2), because the `ssl` module does not expose the ALPN offer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from io import BytesIO

MOST_BYTES = 128 * 1024
# A record starts with its type (1 byte), a version (2) and its length (2).
_RECORD_HEADER_BYTES = 5
_HANDSHAKE = 22
# A handshake message starts with its type (1 byte) and its length (3).
_MESSAGE_HEADER_BYTES = 4
_CLIENT_HELLO = 1
# The types of extensions.
_SERVER_NAME = b"\x00\x00"
_ALPN = b"\x00\x10"


class NoHello(Exception):
    """Raised if the bytes are not a ClientHello."""


@dataclass(frozen=True, slots=True)
class Hello:
    """A parsed ClientHello. `server_name` is the name in SNI, or "", and `protocols` is the ALPN offer."""

    server_name: str
    protocols: tuple[str, ...]


def read_hello(data: bytes) -> Hello | None:
    """Return the hello at the start of a connection, or None if more bytes are needed. Raises NoHello."""
    message = _first_message(data)
    if message is None:
        return None

    body = BytesIO(message[_MESSAGE_HEADER_BYTES + 2 + 32 :])  # after the version and the random bytes
    for length_bytes in (1, 2, 1):  # skip the session, the cipher suites and the compression methods
        _read_vector(body, length_bytes)
    extension_list = BytesIO(_read_vector(body, 2))
    extensions = {}
    while extension_type := extension_list.read(2):
        extensions[extension_type] = _read_vector(extension_list, 2)

    # Both extensions start with the length of a list (2 bytes). A server's name also has a type (1) before it.
    name = _read_vector(BytesIO(extensions.get(_SERVER_NAME, b"")[3:]), 2)
    protocols = _vectors(extensions.get(_ALPN, b"")[2:])
    return Hello(
        server_name=name.decode() if name.isascii() else "",
        protocols=tuple(protocol.decode() for protocol in protocols if protocol.isascii()),
    )


def _first_message(data: bytes) -> bytearray | None:
    """Join the records of the first handshake message. Return None if more bytes are needed. Raises NoHello."""
    message = bytearray()
    position = 0
    # Read until the message has the length that its header states. Until that header is there, the length reads as 0.
    while len(message) < _MESSAGE_HEADER_BYTES + int.from_bytes(message[1:_MESSAGE_HEADER_BYTES]):
        # A record's header may be incomplete, so each test accepts bytes that have not arrived yet. The major version
        # is always 3. The minor version ranges from 0, which is SSL 3.0, to 4, which is TLS 1.3.
        header = data[position : position + _RECORD_HEADER_BYTES]
        minor_version = header[2:3]
        may_be_handshake = bytes([_HANDSHAKE, 3]).startswith(header[:2]) and minor_version <= b"\x04"
        if not may_be_handshake or position > MOST_BYTES:
            raise NoHello
        if not message:  # The first record must be TLS and not SSL 3.0, and must begin a ClientHello.
            message_type = data[_RECORD_HEADER_BYTES : _RECORD_HEADER_BYTES + 1]
            if minor_version == b"\0" or message_type not in (b"", bytes([_CLIENT_HELLO])):
                raise NoHello

        start = position + _RECORD_HEADER_BYTES
        position = start + int.from_bytes(header[3:])  # The header ends with the record's length.
        if position > len(data):
            return None
        message += data[start:position]
    return message


def _read_vector(source: BytesIO, length_bytes: int) -> bytes:
    """Read a length of `length_bytes` bytes, and then that many bytes."""
    return source.read(int.from_bytes(source.read(length_bytes)))


def _vectors(data: bytes) -> Iterator[bytes]:
    source = BytesIO(data)
    while item := _read_vector(source, 1):
        yield item
