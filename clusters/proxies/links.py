"""Links between sites (nodes, workers or clients). A link can delay, throttle and hold back bytes.

A Link leads from one site to another, and has a delay, a rate limit, a cut state and counters. It carries one direction
of every connection between the two sites, no matter which site opened the connection. A Flow is one direction of a
single connection.

There are two ways to hold back bytes:

- A cut of kind "packets" imitates dropped packets. The link stops reading, so the sender's buffer soon fills up. It
  also stops writing, and does not forward a close or reset. Bytes in flight wait, as if they awaited retransmission.
- A cut of kind "messages" continues to read, but forwards only HTTP/2 control frames.

A link never drops bytes. Either it delivers them later, in order, or the connection is reset.
"""

from __future__ import annotations

import asyncio
import fcntl
import socket
import struct
import termios
import time
from collections import deque
from collections.abc import Callable
from enum import Enum
from random import Random
from typing import Any, Literal

from crosswind.clusters.proxies.http2 import DATA, OPAQUE, Frame, Frames

CutKind = Literal["packets", "messages"]

READ_BYTES = 64 * 1024
# The most bytes in flight of one flow. Beyond that, nothing more is read, which slows the sender down.
QUEUE_BYTES = 1024 * 1024
# The most bytes of one flow that a cut of messages holds back. HTTP/2's flow control stops the sender
# earlier.
HELD_BYTES = 16 * 1024 * 1024


class End(Enum):
    """How a sender ended its direction of a connection. CLOSE means that a fault closed both directions cleanly."""

    FIN = "fin"
    RESET = "reset"
    CLOSE = "close"


class Link:
    """The link from `source` to `destination`.

    delay_s:           the base one-way delay
    extra_s, jitter_s: the delay that a fault adds. Each chunk takes up to jitter_s longer, but the order is kept
    rate_bytes_s:      the bandwidth limit, or None for no limit
    request_delays:    (share, max_s) for each fault that delays single requests from `source`; the last one applies
    http2:             whether connections may use HTTP/2, which a cut of kind "messages" requires. The first bytes
                       alone do not prove it, since other protocols may begin in the same way
    """

    def __init__(
        self, source: str, destination: str, delay_s: float, rng: Random, *, http2: bool = True
    ) -> None:
        self.http2 = http2
        self.name = f"{source}->{destination}"
        self._delay_s = delay_s
        self.skips_delay = False
        self.extra_s = 0.0
        self.jitter_s = 0.0
        self.rate_bytes_s: float | None = None
        self.request_delays: list[tuple[float, float]] = []
        self.cut: CutKind | None = None
        self.flows: dict[Flow, None] = {}
        # Counters since `mark`. held_bytes is for flows that ended while held; the others have their own
        # count.
        self.passed_bytes = 0
        self.passed_messages = 0
        self.held_bytes = 0
        self.held_connections = 0
        self.delayed_bytes = 0  # since the last delay began
        self.delayed_requests = 0  # since request_delays was last empty
        self.has_carried = False  # whether a byte has ever passed
        self._quiet_since_s = time.monotonic()
        self._rng = rng
        # With a rate limit, this is when the link will have sent all bytes that it has got so far.
        self._busy_until_s = 0.0

    @property
    def delay_s(self) -> float:
        return 0.0 if self.skips_delay else self._delay_s

    @delay_s.setter
    def delay_s(self, delay_s: float) -> None:
        self._delay_s = delay_s

    def due_s(self, now_s: float, size_bytes: int) -> float:
        """Return the arrival time of bytes that are sent now."""
        delay_s = self.delay_s + self.extra_s
        if self.jitter_s:
            delay_s += self._rng.uniform(0, self.jitter_s)
        if self.rate_bytes_s:
            self._busy_until_s = max(now_s, self._busy_until_s) + size_bytes / self.rate_bytes_s
            return self._busy_until_s + delay_s
        return now_s + delay_s

    def draw_request_delay(self) -> float:
        """Return the extra delay of the next request.

        The first request is always delayed, so that the fault has an effect even on a link with little traffic.
        """
        if not self.request_delays:
            return 0.0
        share, max_s = self.request_delays[-1]
        if self.delayed_requests and self._rng.random() >= share:
            return 0.0
        self.delayed_requests += 1
        return self._rng.uniform(max_s / 2, max_s)

    def bytes_in(self, period_s: float, at_most: int) -> int:
        """Return how many bytes the link can carry in `period_s`, but at most `at_most` and at least 1 KiB."""
        if self.rate_bytes_s is None:
            return at_most
        return min(at_most, max(1024, int(self.rate_bytes_s * period_s)))

    def mark(self) -> None:
        """Reset the counters."""
        self.passed_bytes = 0
        self.passed_messages = 0
        self.held_bytes = 0
        self.held_connections = 0
        self._quiet_since_s = time.monotonic()

    def count_messages(self, messages: int) -> None:
        """Count messages that have just passed."""
        if messages:
            self.passed_messages += messages
            self._quiet_since_s = time.monotonic()

    def harms(self) -> list[str]:
        """Return the names of the link's active faults. Connections may still be recovering when the list is empty."""
        faults = {
            "cut": self.cut is not None,
            "slow": bool(self.extra_s or self.jitter_s),
            "delays requests": bool(self.request_delays),
            "throttled": self.rate_bytes_s is not None,
        }
        return [name for name, is_active in faults.items() if is_active]

    def facts(self) -> dict[str, Any]:
        """Return the counters since the last call of `mark`.

        held_bytes:       the number of bytes that a cut has held back
        passed_bytes:     the number of bytes written to the other end
        passed_messages:  the number of DATA frames in those bytes
        quiet_ms:         the time since the last forwarded message, or since `mark` if there was none
        held_connections: the number of connections that were opened during a cut
        """
        return {
            "held_bytes": self.held_bytes + sum(flow.held_bytes() for flow in self.flows),
            "passed_bytes": self.passed_bytes,
            "passed_messages": self.passed_messages,
            "quiet_ms": round((time.monotonic() - self._quiet_since_s) * 1e3),
            "held_connections": self.held_connections,
        }


class Flow:
    """One direction of one connection. It reads from the sender, and writes to the receiver after the link's delay.

    on_end(end): called after the sender's close or reset was forwarded, or could not be forwarded
    on_data:     called with the bytes that are read. It must call `take` with the bytes to send to the receiver
    on_fin:      called when the sender's FIN is read, before the link's delay
    on_passed:   called with the number of all bytes that the receiver has got, unless earlier ones are held back
    max_bytes:   returns how many bytes the receiver may have got in all. Call `pass_more` when that has changed
    counted:     whether the traffic counts as evidence of a fault's effect. False for Crosswind's own measurements
    client:      whether the sender is the side that opened the connection
    """

    def __init__(
        self,
        link: Link,
        source: socket.socket,
        *,
        client: bool,
        on_end: Callable[[End], None],
        counted: bool = True,
    ) -> None:
        self.counted = counted
        self.on_data: Callable[[bytes], None] = self.take
        self.on_fin: Callable[[], None] = lambda: None
        self.on_passed: Callable[[int], None] | None = None
        self.max_bytes: Callable[[], float] | None = None
        self._passed_bytes = 0
        self.link = link
        # The kind of cut that is holding this flow back, if any.
        self.hold: CutKind | None = None
        # Whether a cut prevents the connection from being opened.
        self.kept_out = False
        # The time when traffic was first held back.
        self.stalled_s: float | None = None
        self._source = source
        self._carries_requests = client and counted
        # The receiver's socket, and the flow of the other direction. `connect` sets both.
        self._sink: socket.socket | None = None
        self._opposite: Flow | None = None
        self._on_end = on_end
        self._frames = Frames(client=client, opaque=not link.http2)
        self._loop = asyncio.get_running_loop()

        # The bytes in flight, as (when they are due, the bytes or how the flow ends, how many messages begin in them).
        self._queue: deque[tuple[float, bytes | End, int]] = deque()
        self._queued_bytes = 0
        self._last_due_s = 0.0
        # How many messages begin in the bytes that `take` is passing on. `_admit` counts them.
        self._messages = 0

        # What a cut of messages holds back.
        self._held: list[bytes] = []
        self._held_bytes = 0
        self._held_messages = 0

        self._ended = False
        self._paused = False
        self._reading = False
        self._writing = False
        self._timer: asyncio.TimerHandle | None = None
        link.flows[self] = None
        self._start_reading()

    def connect(self, sink: socket.socket, opposite: Flow, not_before_s: float) -> None:
        """Set the receiver. Nothing arrives there before `not_before_s`."""
        self._sink = sink
        self._opposite = opposite
        self._queue = deque(
            (max(due_s, not_before_s), payload, messages) for due_s, payload, messages in self._queue
        )
        self._last_due_s = max(self._last_due_s, not_before_s)
        self._pump()

    def close(self) -> None:
        """End the flow and drop its bytes. The link keeps its counters."""
        self.link.held_bytes += self.held_bytes()
        self.link.flows.pop(self, None)
        self._ended = True
        self._stop_reading()
        self._stop_writing()
        self._queue.clear()

    @property
    def is_carrying(self) -> bool:
        """Return whether the flow is active: it has queued bytes or is still connecting, and is not being held back."""
        return not (self.hold or self.kept_out) and (bool(self._queue) or self._sink is None)

    def fall_silent(self) -> None:
        """Stop forwarding permanently. Even a close or reset by the sender no longer reaches the receiver."""
        self._ended = True
        self._stop_reading()

    def pause(self) -> None:
        """Stop reading from the sender until `resume`. A close or reset is not noticed meanwhile either."""
        self._paused = True
        self._stop_reading()

    def resume(self) -> None:
        self._paused = False
        self._start_reading()

    def pass_more(self) -> None:
        self._pump()

    # Cuts.

    def keep_back(self, kind: CutKind) -> None:
        self.hold = kind
        if kind == "packets":
            self._stop_writing()
            if self._queue:
                self._note_stall()
        self._start_reading()  # to notice traffic that is held back

    def release(self) -> None:
        """Release the held bytes, in order."""
        self.hold = None
        self.stalled_s = None
        if self._held:
            self._frames.admit_rest()
            self._enqueue(b"".join(self._held), self._held_messages)
            self._held = []
            self._held_bytes = 0
            self._held_messages = 0
        self._start_reading()
        self._pump()

    def held_bytes(self) -> int:
        """Return the number of bytes that a cut holds back, here and in the kernel."""
        if not self.counted:
            return 0
        if self.hold == "packets":
            return self._held_bytes + self._queued_bytes + self.waiting_bytes()
        return self._held_bytes + (self._queued_bytes if self.kept_out else 0)

    def waiting_bytes(self) -> int:
        """Return the number of unread bytes in the kernel's buffer (FIONREAD). It grows as the sender sends more."""
        try:
            waiting = fcntl.ioctl(self._source.fileno(), termios.FIONREAD, b"\0" * 4)
        except (OSError, ValueError):  # closed
            return 0
        return int(struct.unpack("i", waiting)[0])

    def _note_stall(self) -> None:
        if self.stalled_s is None:
            self.stalled_s = self._loop.time()

    # Reading.

    def _start_reading(self) -> None:
        if not (self._reading or self._ended or self._paused) and self._source.fileno() >= 0:
            self._reading = True
            self._loop.add_reader(self._source, self._on_readable)

    def _stop_reading(self) -> None:
        if self._reading:
            self._reading = False
            self._loop.remove_reader(self._source)

    def _on_readable(self) -> None:
        """Read the sender's next bytes, or its close or reset, and pass that on."""
        # During a cut of packets the bytes stay unread, because the sender must not notice that they arrived.
        if self.hold == "packets":
            self._note_stall()
            self._stop_reading()
            return
        try:
            # With a rate limit, read only as much as the link carries in 20 ms.
            data = self._source.recv(self.link.bytes_in(0.02, READ_BYTES))
        except (BlockingIOError, InterruptedError):
            return
        except OSError:
            self.end(End.RESET)
            return
        if data:
            self.on_data(data)
        else:
            self.on_fin()
            self.end(End.FIN)

    def take(self, data: bytes) -> None:
        """Queue the sender's bytes for the receiver, except for the frames that a cut of messages holds back."""
        self._messages = 0
        passed, held = self._frames.split(data, self._admit)
        if held:
            self._note_stall()
            self._held.append(held)
            self._held_bytes += len(held)
        if passed:
            self._enqueue(passed, self._messages)
            self._pump()
        if self._queued_bytes >= self.link.bytes_in(0.2, QUEUE_BYTES) or self._held_bytes >= HELD_BYTES:
            self._stop_reading()

    def _admit(self, frame: Frame) -> bool:
        """Tell whether a frame passes, and count it if it is a message."""
        passes = self.hold != "messages" or self._frames.says_of_itself(frame)
        if frame.kind in (DATA, OPAQUE):
            if passes:
                self._messages += 1
            else:
                self._held_messages += 1
        return passes

    def end(self, end: End) -> None:
        """Forward the sender's close or reset to the receiver, after the bytes that the sender has sent.

        If a cut is holding messages back, reset the connection instead, because the close would never arrive.
        """
        if self._ended:  # Only a reset can still change an earlier end.
            if end is End.RESET:
                self._reset_instead()
            return
        self._ended = True
        self._stop_reading()

        # There is no receiver until the server has accepted. Until then, a FIN is queued, and any other kind of
        # close takes effect at once. If a cut prevents the connection, every close becomes a reset.
        is_connecting = self._sink is None
        if is_connecting and self.kept_out:
            self._on_end(End.RESET)
            return
        if is_connecting and end is not End.FIN:
            self._on_end(end)
            return

        self._enqueue(self._frames.rest(), messages=0)  # These are the bytes of an incomplete last frame.
        self._enqueue(End.RESET if self._held else end, messages=0)
        self._pump()

    def _reset_instead(self) -> None:
        """Turn the sender's orderly close into a reset, since the sender has reset the connection afterwards."""
        if self._queue:
            _, last_payload, _ = self._queue[-1]
            if last_payload is End.FIN:
                self._queue[-1] = (self._last_due_s, End.RESET, 0)
                return
        self._on_end(End.RESET)

    # Writing.

    def _enqueue(self, payload: bytes | End, messages: int) -> None:
        if payload == b"":
            return
        size_bytes = len(payload) if isinstance(payload, bytes) else 0
        request_delay_s = self.link.draw_request_delay() if self._carries_requests and size_bytes else 0.0
        due_s = max(self._last_due_s, self.link.due_s(self._loop.time(), size_bytes) + request_delay_s)
        self._last_due_s = due_s
        self._queue.append((due_s, payload, messages))
        self._queued_bytes += size_bytes
        if self.counted and self.link.extra_s:
            self.link.delayed_bytes += size_bytes
        if self.hold == "packets":
            self._note_stall()

    def _stop_writing(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None
        if self._writing and self._sink:
            self._writing = False
            self._loop.remove_writer(self._sink)

    def _pump(self) -> None:
        """Write the bytes that are due, and schedule the next call."""
        # Nothing can be written without a receiver, during a cut, or while waiting for room in the receiver's buffer.
        if self._sink is None or self.hold == "packets" or self._writing:
            return
        if self._timer:
            self._timer.cancel()
            self._timer = None
        while self._queue:
            due_s, payload, messages = self._queue[0]
            if due_s > self._loop.time():
                self._timer = self._loop.call_at(due_s, self._pump)
                break
            if isinstance(payload, End):
                self._queue.popleft()
                self._on_end(payload)
                return
            if self.max_bytes and self._passed_bytes + len(payload) > self.max_bytes():
                break
            if not self._write(due_s, payload, messages):
                return
        # `take` stops reading when the queue is full. Read again once it has fallen to half of that limit.
        if not self._ended and self._queued_bytes < self.link.bytes_in(0.1, QUEUE_BYTES // 2):
            self._start_reading()

    def _write(self, due_s: float, data: bytes, messages: int) -> bool:
        """Write the first entry of the queue, whose fields are the arguments. Return whether all of it was written."""
        assert self._sink is not None
        try:
            sent_bytes = self._sink.send(data)
        except (BlockingIOError, InterruptedError):
            sent_bytes = 0
        except OSError:  # the receiver has gone: pass its reset on to the sender
            self._queue.clear()
            self._queued_bytes = 0
            if self._opposite:
                self._opposite.end(End.RESET)
            return False
        if self.counted:
            self.link.passed_bytes += sent_bytes
            self.link.has_carried = True
        self._queued_bytes -= sent_bytes
        self._passed_bytes += sent_bytes
        if self.on_passed and not self._held:
            self.on_passed(self._passed_bytes)
        if sent_bytes == len(data):
            self._queue.popleft()
            self.link.count_messages(messages if self.counted else 0)
            return True

        # The receiver's buffer is full. The rest waits until the socket is writable again.
        self._queue[0] = (due_s, data[sent_bytes:], messages)
        self._writing = True
        self._loop.add_writer(self._sink, self._on_writable)
        return False

    def _on_writable(self) -> None:
        self._stop_writing()
        self._pump()
