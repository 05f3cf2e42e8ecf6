"""Captures the TCP connections on the bridges of one Compose project. It runs in a side container (sidecar.py).

A container gets a new network namespace at each start, and talks before any rule can be put there. Its bridge stays.
The bridge sees a packet after it was sent, and before the receiver's kernel or a fault gets it.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
import time
from bisect import bisect_left
from collections.abc import Collection, Iterator
from ipaddress import ip_address

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.capture import Batch, Capture, Captured
from crosswind.clusters.machine.pipe import serve, standard_streams

# From linux/if_packet.h, linux/if_ether.h and asm/socket.h.
_SOL_PACKET = 263
_ADD_MEMBERSHIP = 1
_PROMISCUOUS = 1
_STATISTICS = 6
_ALL_PROTOCOLS = 0x0003
_IP_PROTOCOLS = (0x0800, 0x86DD)
_SO_RCVBUFFORCE = 33
_SO_TIMESTAMPNS = 35

_FIN, _SYN, _RST, _ACK = 0x01, 0x02, 0x04, 0x10
_BUFFER_BYTES = 2**26
_PACKET_BYTES = 2**17
# A fault may drop the packet that ends a connection, and then the other side goes on sending for a while.
_LINGER_NS = 130 * 10**9
_CLOCK_STEP_NS = 10**6

# A packed address and a port.
_Endpoint = tuple[bytes, int]


class _Direction:
    """Puts the segments of one sender in order, and drops what is repeated."""

    def __init__(self, captured: Captured, is_reply: bool, first_sequence: int) -> None:
        self.captured = captured
        self.is_reply = is_reply
        self.first_sequence = first_sequence
        self._next = first_sequence + 1
        self._early: dict[int, bytes] = {}

    def take(self, sequence: int, data: bytes) -> None:
        start = self._next + (sequence - self._next + 2**31) % 2**32 - 2**31  # Sequence numbers wrap around.
        self._early[start] = max(data, self._early.get(start, b""), key=len)
        if start > self._next:
            return
        for start in sorted(self._early):
            if start > self._next:
                break
            if new := self._early.pop(start)[self._next - start :]:
                self._next += len(new)
                self.captured.see(self.is_reply, new)


class Streams:
    """Turns IP packets into the events of a capture. Packets from and to the `ignored` addresses are skipped."""

    def __init__(self, ignored: Collection[str]) -> None:
        self.now_ns = 0
        self.capture = Capture(lambda: self.now_ns)
        self._ignored = {ip_address(address).packed for address in ignored}
        self._directions: dict[tuple[_Endpoint, _Endpoint], _Direction] = {}
        # {(caller, server): when a packet last tried to end their connection}, with the oldest first
        self._ended_ns: dict[tuple[_Endpoint, _Endpoint], int] = {}

    def advance(self, time_ns: int) -> None:
        self.now_ns = max(self.now_ns, time_ns)
        while self._ended_ns and next(iter(self._ended_ns.values())) < self.now_ns - _LINGER_NS:
            self._forget(*next(iter(self._ended_ns)))

    def take(self, packet: bytes) -> None:
        source_address, target_address, segment = _split(packet)
        if len(segment) < 20 or source_address in self._ignored or target_address in self._ignored:
            return
        source_port, target_port, sequence, _, offset, flags = struct.unpack_from("!HHIIBB", segment)
        source = (source_address, source_port)
        target = (target_address, target_port)
        if flags & _SYN:
            self._handshake(source, target, sequence, is_reply=bool(flags & _ACK))
            sequence += 1

        data = b"" if flags & _RST else segment[4 * (offset >> 4) :]
        direction = self._directions.get((source, target))
        if direction is None:
            if data:
                self.capture.note_loss("the beginning of a connection was not seen")
            return
        if data:
            direction.take(sequence, data)
        ends = (target, source) if direction.is_reply else (source, target)
        if self._ended_ns.pop(ends, None) is not None or flags & (_FIN | _RST):
            self._ended_ns[ends] = self.now_ns

    def _handshake(self, source: _Endpoint, target: _Endpoint, sequence: int, *, is_reply: bool) -> None:
        known = self._directions.get((source, target))
        if known and known.first_sequence == sequence:
            return
        if not is_reply:
            self._forget(source, target)
            self._directions[source, target] = _Direction(self._open(source, target), False, sequence)
        elif requests := self._directions.get((target, source)):
            if not any(requests.captured.seen_bytes):
                # A caller repeats its SYN for seconds. Meanwhile the server may restart, or another node may get its
                # address. Only now do both processes certainly run, so the connection counts from here.
                requests.captured.close()
                requests.captured = self._open(target, source)
            self._directions[source, target] = _Direction(requests.captured, True, sequence)

    def _open(self, caller: _Endpoint, server: _Endpoint) -> Captured:
        caller_address, server_address = (str(ip_address(address)) for address, _ in (caller, server))
        return self.capture.open(caller_address, server_address, server[1], reports_passing=False)

    def _forget(self, caller: _Endpoint, server: _Endpoint) -> None:
        self._ended_ns.pop((caller, server), None)
        self._directions.pop((server, caller), None)
        if requests := self._directions.pop((caller, server), None):
            requests.captured.close()


def _split(packet: bytes) -> tuple[bytes, bytes, bytes]:
    """Return an IP packet's source, its destination, and its TCP segment, which is empty for other protocols."""
    if len(packet) >= 40 and packet[0] >> 4 == 4 and packet[9] == socket.IPPROTO_TCP:
        size = int.from_bytes(packet[2:4], "big") or len(packet)
        return packet[12:16], packet[16:20], packet[4 * (packet[0] & 0x0F) : size]
    if len(packet) >= 60 and packet[0] >> 4 == 6 and packet[6] == socket.IPPROTO_TCP:
        return packet[8:24], packet[24:40], packet[40:]
    return b"", b"", b""


class Sniffer:
    """The request handlers. Between two requests, the packets wait in the kernel, which notes their times."""

    async def open(self, bridges: list[str], ignored: list[str]) -> int:
        """Begin to capture, and return the time of this kernel's clock."""
        self._streams = Streams(ignored)
        self._sockets = list(map(_listen, bridges))
        self._packets: list[tuple[int, bytes]] = []
        self._wall_offset_ns = _wall_offset_ns()
        return time.monotonic_ns()

    async def take_capture(self) -> Batch:
        capture = self._streams.capture
        offset_ns = _wall_offset_ns()
        if abs(offset_ns - self._wall_offset_ns) > _CLOCK_STEP_NS:
            raise ClusterError("the machine's clock was set, so the packets' times are not known")

        now_ns = time.monotonic_ns()
        for listener in self._sockets:
            self._packets += self._receive(listener, now_ns)
            _, dropped = struct.unpack("II", listener.getsockopt(_SOL_PACKET, _STATISTICS, 8))
            if dropped:
                capture.note_loss("the nodes sent more packets than Crosswind could read; lower --rate")

        # A later packet waits, because its cause may be on a bridge that was read before it came.
        self._packets.sort()
        due_count = bisect_left(self._packets, (now_ns, b""))
        for time_ns, packet in self._packets[:due_count]:
            self._streams.advance(time_ns)
            self._streams.take(packet)
        del self._packets[:due_count]
        self._streams.advance(now_ns)
        return capture.take()

    def _receive(self, listener: socket.socket, until_ns: int) -> Iterator[tuple[int, bytes]]:
        time_ns = 0
        with contextlib.suppress(BlockingIOError):
            while time_ns < until_ns:
                packet, ((_, _, stamp),), flags, (_, protocol, *_) = listener.recvmsg(_PACKET_BYTES, 64)
                if flags & socket.MSG_TRUNC:
                    raise ClusterError("a packet is too long")
                seconds, nanoseconds = struct.unpack("ll", stamp)
                time_ns = seconds * 10**9 + nanoseconds - self._wall_offset_ns
                if protocol in _IP_PROTOCOLS:
                    yield time_ns, packet


def _listen(bridge: str) -> socket.socket:
    # With the protocol 0, the socket gets nothing until it is bound, and so no packet of another interface.
    listener = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, 0)
    try:
        listener.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
    except PermissionError:  # An engine without root gets only the usual maximum.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
    listener.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
    listener.bind((bridge, _ALL_PROTOCOLS))
    membership = struct.pack("iHH8x", socket.if_nametoindex(bridge), _PROMISCUOUS, 0)
    listener.setsockopt(_SOL_PACKET, _ADD_MEMBERSHIP, membership)
    return listener


def _wall_offset_ns() -> int:
    """Return how far the wall clock is ahead of the monotonic one. A pause between two readings only lowers it."""
    return max(time.time_ns() - time.monotonic_ns() for _ in range(5))


async def main() -> None:
    requests, send = await standard_streams()
    await serve(requests, Sniffer(), send)


if __name__ == "__main__":
    asyncio.run(main())
