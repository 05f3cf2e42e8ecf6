"""Parses a caller's ClientHello (RFC 8446, 4.1.2), because the `ssl` module does not expose the ALPN offer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from io import BytesIO

MOST_BYTES = 128 * 1024
_HANDSHAKE = 22
_CLIENT_HELLO = 1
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
    message = bytearray()
    at = 0
    while len(message) < 4 + int.from_bytes(message[1:4]):
        header = data[at : at + 5]
        if not bytes([_HANDSHAKE, 3]).startswith(header[:2]) or header[2:3] > b"\x04" or at > MOST_BYTES:
            raise NoHello
        if not message and (header[2:3] == b"\0" or data[5:6] not in (b"", bytes([_CLIENT_HELLO]))):
            raise NoHello
        start = at + 5
        at = at + 5 + int.from_bytes(header[3:])
        if at > len(data):
            return None
        message += data[start:at]
    body = BytesIO(message[4 + 2 + 32 :])  # after the type and length, the version, and the random bytes
    for length_bytes in (1, 2, 1):  # the session, the cipher suites and the compression methods
        _vector(body, length_bytes)
    listed = BytesIO(_vector(body, 2))
    extensions = {}
    while kind := listed.read(2):
        extensions[kind] = _vector(listed, 2)
    name = _vector(BytesIO(extensions.get(_SERVER_NAME, b"")[3:]), 2)
    offer = _vectors(extensions.get(_ALPN, b"")[2:])
    return Hello(name.decode() if name.isascii() else "", tuple(it.decode() for it in offer if it.isascii()))


def _vector(source: BytesIO, length_bytes: int) -> bytes:
    return source.read(int.from_bytes(source.read(length_bytes)))


def _vectors(data: bytes) -> Iterator[bytes]:
    source = BytesIO(data)
    while item := _vector(source, 1):
        yield item
