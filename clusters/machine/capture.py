"""A copy of the traffic between nodes, on its way from the process that sees it to the harness (clusters/wire/).

Capturing only appends to a buffer, so that it does not delay the traffic. The harness takes the buffer regularly.
"""

from __future__ import annotations

import base64
import json
import struct
import time
from collections.abc import Callable, Iterator
from typing import TypedDict

# The kinds of events, with their payloads.
OPENED = 0  # JSON: [caller, server, the server's port, whether PASSED will be reported]
SEEN = 1  # the bytes, before their receiver can read them
PASSED = 2  # how many bytes of this direction have been passed on so far
CLOSED = 3
LOST = 4  # why traffic is missing

# The kind, the connection, whether it is about the server's bytes, the time, and the payload's size.
_HEADER = struct.Struct("<BI?qI")
# In base64, this fits into a line of pipe.py.
_BATCH_BYTES = 2**20
MAX_BACKLOG_BYTES = 2**28


class Batch(TypedDict):
    """The oldest events in base64. No event before `until_ns` is left."""

    events: str
    until_ns: int
    has_more: bool


class Capture:
    """The events of all connections, in the order in which they happened."""

    def __init__(self, now_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self._now_ns = now_ns
        self._batches = [bytearray()]
        self._connection_count = 0
        self._has_overflowed = False

    def open(self, caller: str, server: str, port: int, *, reports_passing: bool = True) -> Captured:
        """Begin to capture a connection. `caller` is "" if it is not known."""
        self._connection_count += 1
        ends = json.dumps([caller, server, port, reports_passing])
        self.add(OPENED, self._connection_count, False, ends.encode())
        return Captured(self, self._connection_count)

    def note_loss(self, reason: str) -> None:
        self.add(LOST, 0, False, reason.encode())

    def add(self, kind: int, connection: int, is_reply: bool, payload: bytes) -> None:
        if self._has_overflowed:
            return
        if len(self._batches[-1]) >= _BATCH_BYTES:
            self._batches.append(bytearray())
            if len(self._batches) * _BATCH_BYTES > MAX_BACKLOG_BYTES:
                self.note_loss("the nodes sent more than Crosswind could read; lower --rate")
                self._has_overflowed = True
                return
        self._batches[-1] += _HEADER.pack(kind, connection, is_reply, self._now_ns(), len(payload)) + payload

    def take(self) -> Batch:
        """Remove the oldest events, and return them."""
        encoded = base64.b64encode(self._batches.pop(0)).decode()
        if self._batches:
            _, _, _, next_ns, _ = _HEADER.unpack_from(self._batches[0])
            return {"events": encoded, "until_ns": next_ns, "has_more": True}
        self._batches.append(bytearray())
        return {"events": encoded, "until_ns": self._now_ns(), "has_more": False}


class Captured:
    """One connection of a capture."""

    def __init__(self, capture: Capture, number: int) -> None:
        self._capture = capture
        self._number = number

    def see(self, is_reply: bool, data: bytes) -> None:
        self._capture.add(SEEN, self._number, is_reply, data)

    def note_passed(self, is_reply: bool, total_bytes: int) -> None:
        self._capture.add(PASSED, self._number, is_reply, b"%d" % total_bytes)

    def close(self) -> None:
        self._capture.add(CLOSED, self._number, False, b"")


def events(batch: Batch) -> Iterator[tuple[int, int, bool, int, bytes]]:
    """Yield (kind, connection, is_reply, time_ns, payload) for each event."""
    data = base64.b64decode(batch["events"])
    end = 0
    while end < len(data):
        kind, connection, is_reply, time_ns, size = _HEADER.unpack_from(data, end)
        end += _HEADER.size + size
        yield kind, connection, is_reply, time_ns, data[end - size : end]
