"""Decodes the bodies of etcd's transport, the package rafthttp.

A node fetches its messages from each peer with two GETs, whose responses never end. A snapshot comes in a POST. While a
stream is down, each message is the whole body of a POST, which needs nothing of this module.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Any

import h11

from crosswind.clusters.wire.decoders.call import Unreadable, check_size
from crosswind.clusters.wire.decoders.raftpb import parse_entry, parse_message

# All messages get the name of that POST, whichever way they take.
CALL = "/raft"
_NUMBER_BYTES = 8
# The first byte of each item on the stream for entries, which etcd calls msgappv2.
_KEEP_ALIVE = b"\0"
_NEXT_ENTRIES = b"\1"
_WHOLE_MESSAGE = b"\2"

# A format yields how many bytes it needs next, and is sent these. It passes each message to its argument.
_Reading = Generator[int, bytes, None]
_Emit = Callable[[dict[str, Any]], None]


class EtcdBody:
    """One body. What follows the end of its format is skipped."""

    def __init__(self, read: Callable[[_Emit], _Reading]) -> None:
        self._buffer = bytearray()
        self._messages: list[dict[str, Any]] = []
        self._reading = read(self._messages.append)
        self._needed_bytes = next(self._reading, None)

    def feed(self, data: bytes) -> Iterator[dict[str, Any]]:
        """Yield the messages that are now complete. Raises Unreadable."""
        if self._needed_bytes is not None:
            self._buffer += data
        while self._needed_bytes is not None and len(self._buffer) >= self._needed_bytes:
            piece = bytes(self._buffer[: self._needed_bytes])
            del self._buffer[: self._needed_bytes]
            try:
                self._needed_bytes = self._reading.send(piece)
            except StopIteration:
                self._needed_bytes = None
            except ValueError as error:
                raise Unreadable(f"a message of etcd's transport is malformed: {error}") from None
            yield from self._messages
            self._messages.clear()


def body_of(request: h11.Request, *, is_reply: bool) -> EtcdBody | None:
    """Return the reader for the body of a request or of its successful reply; None if that is an ordinary body."""
    path = request.target
    if not path.startswith((b"/raft/", b"/leases")):
        return None
    headers = dict(request.headers)
    if path in (b"/leases", b"/leases/internal") and headers.get(b"content-type") == b"application/protobuf":
        return EtcdBody(_read_nothing)  # A follower forwards a client's call about a lease.
    if b"x-etcd-cluster-id" not in headers:
        return None
    if path.startswith(b"/raft/stream/message/"):
        return EtcdBody(_read_messages if is_reply else _read_nothing)
    if path.startswith(b"/raft/stream/msgapp/"):
        return EtcdBody(_read_entries if is_reply else _read_nothing)
    return EtcdBody(_read_snapshot) if path == b"/raft/snapshot" and not is_reply else None


def _read_nothing(emit: _Emit) -> _Reading:
    yield from ()


def _read_snapshot(emit: _Emit) -> _Reading:
    """Read the message that precedes the database's file."""
    emit(parse_message((yield from _sized())))


def _read_messages(emit: _Emit) -> _Reading:
    while True:
        message = parse_message((yield from _sized()))
        is_keep_alive = not (message["from"] or message["to"])
        if not is_keep_alive:
            emit(message)


def _read_entries(emit: _Emit) -> _Reading:
    """Read the stream for entries. It leaves out the term and the index of those that continue the last message."""
    message = None
    while True:
        kind = yield 1
        if kind == _KEEP_ALIVE:
            continue
        if kind == _WHOLE_MESSAGE:
            message = parse_message((yield from _sized()))
        elif kind == _NEXT_ENTRIES and message:
            entry_count = yield from _number()
            check_size(entry_count * _NUMBER_BYTES)
            entries: list[dict[str, Any]] = []
            while len(entries) < entry_count:
                entries.append(parse_entry((yield from _sized())))
            message = message | {
                "index": message["index"] + len(message["entries"]),
                "log_term": message["term"],
                "entries": entries,
                "commit": (yield from _number()),
            }
        else:
            raise ValueError("it begins with an unexpected byte")
        emit(message)


def _number() -> Generator[int, bytes, int]:
    return int.from_bytes((yield _NUMBER_BYTES))


def _sized() -> Generator[int, bytes, bytes]:
    size_bytes = yield from _number()
    check_size(size_bytes)
    return (yield size_bytes)
