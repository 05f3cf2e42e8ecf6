"""A copy of the traffic between nodes, on its way from the process that sees it to the harness (clusters/wire/).

Capturing only appends to a buffer, so that it does not delay the traffic. The harness takes the buffer regularly.
During a scenario, it also gives `Orders`. Bytes then pass only once the harness has read them, and does not object.
"""

from __future__ import annotations

import asyncio
import base64
import json
import math
import struct
import time
from collections.abc import Callable, Iterator
from typing import Protocol, TypedDict

# The kinds of events, with their payloads.
OPENED = 0  # JSON: [caller, server, the server's port, whether PASSED will be reported]
SEEN = 1  # the bytes, before their receiver can read them
PASSED = 2  # how many bytes of this direction have been passed on so far; 0 when the server accepts
CLOSED = 3
LOST = 4  # why traffic is missing

# The kind, the connection, whether it is about the server's bytes, the time, and the payload's size.
_HEADER = struct.Struct("<BI?qI")
# In base64, this fits into a line of pipe.py.
_BATCH_BYTES = 2**20
# The harness injects no fault while it decodes a batch. Fewer events would cost more requests after a backlog.
MAX_BATCH_EVENTS = 400
MAX_BACKLOG_BYTES = 2**28


class Batch(TypedDict):
    """The oldest events in base64. No event before `until_ns` is left."""

    events: str
    until_ns: int
    has_more: bool


class Orders(TypedDict):
    """The harness's instructions to the proxies, for the bytes that it has taken so far.

    limits:      (connection, whether it is about the server's bytes, how many of them may pass). All others may pass
    resets:      the connections to reset
    disconnects: (connection, whether it is about the server) for each that is reset at one end only
    """

    limits: list[tuple[int, bool, int]]
    resets: list[int]
    disconnects: list[tuple[int, bool]]


class Carrier(Protocol):
    """A proxied connection, which passes on no more than `Captured.max_bytes`."""

    def pass_more(self) -> None: ...
    def reset(self) -> None: ...
    def disconnect(self, is_server: bool) -> None: ...


class Capture:
    """The events of all connections, in the order in which they happened."""

    def __init__(self, now_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self._now_ns = now_ns
        self._batches = [bytearray()]
        self._events_in_last_batch = 0
        self._backlog_bytes = 0
        self._connection_count = 0
        self._has_overflowed = False
        self._is_intercepting = False
        self._open_connections: dict[int, Captured] = {}
        self._waiter: asyncio.Future[None] | None = None

    def open(self, caller: str, server: str, port: int, *, reports_passing: bool = True) -> Captured:
        """Begin to capture a connection. `caller` is "" if it is not known."""
        self._connection_count += 1
        ends = json.dumps([caller, server, port, reports_passing])
        self.add(OPENED, self._connection_count, False, ends.encode())
        captured = Captured(self, self._connection_count)
        if self._is_intercepting:
            captured.max_bytes = [0, 0]
        self._open_connections[self._connection_count] = captured
        return captured

    def close(self, connection: int) -> None:
        self._open_connections.pop(connection, None)
        self.add(CLOSED, connection, False, b"")

    def obey(self, orders: Orders | None) -> None:
        """Decide how many bytes of each connection may pass. Without orders, all pass."""
        was_intercepting = self._is_intercepting
        self._is_intercepting = orders is not None
        if orders is None:
            if was_intercepting:
                for captured in list(self._open_connections.values()):
                    captured.allow([math.inf, math.inf])
            return

        limits = {(connection, is_reply): limit for connection, is_reply, limit in orders["limits"]}
        disconnects = dict(orders["disconnects"])
        for number, captured in list(self._open_connections.items()):
            if captured.carrier and number in orders["resets"]:
                captured.carrier.reset()
                continue
            if captured.carrier and number in disconnects:
                captured.carrier.disconnect(disconnects[number])
            captured.allow([limits.get((number, side), captured.taken_bytes[side]) for side in (False, True)])

    def note_loss(self, reason: str) -> None:
        self.add(LOST, 0, False, reason.encode())

    def add(self, kind: int, connection: int, is_reply: bool, payload: bytes) -> None:
        if self._has_overflowed:
            return
        if len(self._batches[-1]) >= _BATCH_BYTES or self._events_in_last_batch >= MAX_BATCH_EVENTS:
            self._begin_batch()
            if self._backlog_bytes > MAX_BACKLOG_BYTES:
                self.note_loss("the nodes sent more than Crosswind could read; lower --rate")
                self._has_overflowed = True
                return
        self._batches[-1] += _HEADER.pack(kind, connection, is_reply, self._now_ns(), len(payload)) + payload
        self._events_in_last_batch += 1
        self._backlog_bytes += _HEADER.size + len(payload)
        if self._waiter:
            self.end_wait()

    def _begin_batch(self) -> None:
        self._batches.append(bytearray())
        self._events_in_last_batch = 0

    async def wait(self, timeout_s: float) -> None:
        """Wait until there is an event to take, until `end_wait`, or until the timeout."""
        if self._batches[0] or not timeout_s:
            return
        loop = asyncio.get_running_loop()
        self._waiter = loop.create_future()
        timer = loop.call_later(timeout_s, self.end_wait)
        try:
            await self._waiter
        finally:
            timer.cancel()
            self._waiter = None

    def end_wait(self) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def take(self) -> Batch:
        """Remove the oldest events, and return them."""
        oldest = self._batches.pop(0)
        self._backlog_bytes -= len(oldest)
        encoded = base64.b64encode(oldest).decode()
        if self._batches:
            _, _, _, next_ns, _ = _HEADER.unpack_from(self._batches[0])
            return {"events": encoded, "until_ns": next_ns, "has_more": True}
        self._begin_batch()
        for captured in self._open_connections.values():
            captured.taken_bytes = list(captured.seen_bytes)
        return {"events": encoded, "until_ns": self._now_ns(), "has_more": False}


class Captured:
    """One connection of a capture. Each count is a pair: of the caller's bytes, and of the server's.

    seen_bytes:  how many were captured
    taken_bytes: how many of these the harness has taken
    max_bytes:   how many may pass
    """

    def __init__(self, capture: Capture, number: int) -> None:
        self._capture = capture
        self._number = number
        self.carrier: Carrier | None = None
        self.seen_bytes = [0, 0]
        self.taken_bytes = [0, 0]
        self.max_bytes: list[float] = [math.inf, math.inf]

    def allow(self, max_bytes: list[float]) -> None:
        if max_bytes != self.max_bytes:
            self.max_bytes = max_bytes
            if self.carrier:
                self.carrier.pass_more()

    def see(self, is_reply: bool, data: bytes) -> None:
        self.seen_bytes[is_reply] += len(data)
        self._capture.add(SEEN, self._number, is_reply, data)

    def note_passed(self, is_reply: bool, total_bytes: int) -> None:
        self._capture.add(PASSED, self._number, is_reply, b"%d" % total_bytes)

    def close(self) -> None:
        self._capture.close(self._number)


def events(batch: Batch) -> Iterator[tuple[int, int, bool, int, bytes]]:
    """Yield (kind, connection, is_reply, time_ns, payload) for each event."""
    data = base64.b64decode(batch["events"])
    end = 0
    while end < len(data):
        kind, connection, is_reply, time_ns, size = _HEADER.unpack_from(data, end)
        end += _HEADER.size + size
        yield kind, connection, is_reply, time_ns, data[end - size : end]
