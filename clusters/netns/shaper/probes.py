"""Measures round trips with pings, which the kernel answers even for a paused node."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
import struct
import time

from crosswind.clusters.netns.shaper.headers import ECHO, PROBE, checksum
from crosswind.clusters.netns.shaper.namespace import Namespace

PINGS = 3
APART_S = 0.01
_NUMBERS = itertools.cycle(range(2**16))


async def round_trip_ms(source: Namespace, address: str, within_s: float) -> float | None:
    """Ping an address a few times. Return the shortest round-trip time, or None if no ping is answered."""

    async def ping(after_s: float) -> float | None:
        await asyncio.sleep(after_s)
        # ValueError: the source has ended, and its namespace is closed.
        with contextlib.suppress(OSError, ValueError, asyncio.TimeoutError):
            return await asyncio.wait_for(_ping(source, address), within_s)
        return None

    trips = await asyncio.gather(*(ping(number * APART_S) for number in range(PINGS)))
    return min((trip for trip in trips if trip is not None), default=None)


async def _ping(source: Namespace, address: str) -> float:
    ipv6 = ":" in address
    protocol = socket.IPPROTO_ICMPV6 if ipv6 else socket.IPPROTO_ICMP
    request, reply = ECHO[protocol]
    body = struct.pack("!H2x", next(_NUMBERS)) + PROBE
    kind = bytes([request, 0])
    with source.raw_socket(socket.AF_INET6 if ipv6 else socket.AF_INET, protocol) as channel:
        channel.connect((address, 0))
        sent_s = time.monotonic()
        channel.send(kind + checksum(kind + body) + body)
        while True:
            answer = await asyncio.get_running_loop().sock_recv(channel, 256)
            if answer.endswith(body) and answer[-len(body) - 4] == reply:
                return round(1e3 * (time.monotonic() - sent_s), 3)
