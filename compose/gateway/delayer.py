"""The loop that holds packets until they are due, and answers control requests in between."""

from __future__ import annotations

import heapq
import os
import select
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Never, Protocol

from compose.gateway.links import Link
from compose.gateway.shape import NS_PER_S, Fate
from compose.gateway.tun import flip_bit

# The most packets that are held: about 60 MB at an MTU of 1500. Any further packet is dropped.
MOST_HELD = 32_768
# How many packets are taken from one device before others get their turn.
BATCH = 32
# The bytes of an IPv4 header that hold the source and the destination address.
_ADDRESSES = slice(12, 20)


@dataclass(frozen=True, slots=True)
class Crossing:
    """The connection between two clouds. It has a TUN device, and a default link for packets of unknown sites."""

    tun: int
    mtu_bytes: int
    link: Link


class ControlSource(Protocol):
    """A source of control requests. The main loop waits on its file descriptors as well as on the TUN devices."""

    def waited_for(self) -> tuple[list[int], list[int]]:
        """Return the file descriptors to read from, and to write to."""

    def serve(self, readable: Sequence[int], writable: Sequence[int]) -> None: ...


class Delayer:
    """The gateway's main loop, which reads packets and holds them until they are due.

    links: {source and destination address (8 bytes): link}
    """

    def __init__(
        self, crossings: Sequence[Crossing], links: Mapping[bytes, Link], requests: ControlSource
    ) -> None:
        self._crossings = {crossing.tun: crossing for crossing in crossings}
        self._links = links
        self._requests = requests
        # A heap of (due time, number, arrival time, TUN device, packet, link). The number breaks ties.
        self._held: list[tuple[int, int, int, int, bytes, Link]] = []
        self._packet_count = 0

    def run(self) -> Never:
        """Run until an exception, such as the SystemExit of a signal handler."""
        tuns = list(self._crossings)
        while True:
            # select waits to the microsecond, where epoll would round to whole milliseconds.
            to_read, to_write = self._requests.waited_for()
            readable, writable, _ = select.select(tuns + to_read, to_write, [], self._wait_s())
            self._send_due_packets()
            for fd in readable:
                if crossing := self._crossings.get(fd):
                    self._read_packets(crossing)
                    self._send_due_packets()
            control_fds = [fd for fd in readable if fd not in self._crossings]
            if control_fds or writable:
                self._requests.serve(control_fds, writable)

    def _wait_s(self) -> float | None:
        if not self._held:
            return None
        next_due_ns = self._held[0][0]
        return max(0, next_due_ns - time.monotonic_ns()) / NS_PER_S

    def _read_packets(self, crossing: Crossing) -> None:
        for _ in range(BATCH):
            try:
                packet = os.read(crossing.tun, crossing.mtu_bytes)
            except BlockingIOError:
                return
            # The kernel itself sends IPv6 housekeeping into any device, which is ignored.
            ip_version = packet[0] >> 4
            if ip_version == 4:
                self._hold(crossing, packet)

    def _hold(self, crossing: Crossing, packet: bytes) -> None:
        """Decide what happens to a packet on its link, count that, and queue the packet until it is due.

        The decision is a `Fate`. Its `copies` is 0 for a dropped packet, 1 normally, and 2 for a duplicated one.
        """
        link = self._links.get(packet[_ADDRESSES], crossing.link)
        now_ns = time.monotonic_ns()
        fate = link.shape.fate(now_ns, len(packet))
        if fate.copies and len(self._held) >= MOST_HELD:
            fate = Fate(now_ns, copies=0, overflowed=True)
        link.counts.count(fate, len(packet))
        if fate.corrupt is not None:
            corrupted_packet = flip_bit(packet, fate.corrupt)
            if corrupted_packet:
                packet = corrupted_packet
                link.counts.corrupted += 1
        for _ in range(fate.copies):
            self._packet_count += 1
            heapq.heappush(self._held, (fate.due_ns, self._packet_count, now_ns, crossing.tun, packet, link))

    def _send_due_packets(self) -> None:
        held = self._held
        while held:
            now_ns = time.monotonic_ns()
            next_due_ns = held[0][0]
            if next_due_ns > now_ns:
                return
            _, _, arrived_ns, tun, packet, link = heapq.heappop(held)
            try:
                os.write(tun, packet)
            except OSError:  # a malformed packet, which the kernel would not have forwarded either
                link.counts.dropped += 1
            else:
                link.dwell.add(arrived_ns, now_ns)
