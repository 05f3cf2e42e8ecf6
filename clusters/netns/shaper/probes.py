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

    round_trips_ms = await asyncio.gather(*(ping(number * APART_S) for number in range(PINGS)))
    return min((trip_ms for trip_ms in round_trips_ms if trip_ms is not None), default=None)


async def _ping(source: Namespace, address: str) -> float:
    """Send one ping, wait for its reply, and return the round-trip time in ms."""
    is_ipv6 = ":" in address
    protocol = socket.IPPROTO_ICMPV6 if is_ipv6 else socket.IPPROTO_ICMP
    request_type, reply_type = ECHO[protocol]
    # An ICMP message has a type, a code, a checksum, and then the body. Our body starts with a unique identifier.
    type_and_code = bytes([request_type, 0])
    body = struct.pack("!H2x", next(_NUMBERS)) + PROBE
    with source.raw_socket(socket.AF_INET6 if is_ipv6 else socket.AF_INET, protocol) as channel:
        channel.connect((address, 0))
        sent_s = time.monotonic()
        channel.send(type_and_code + checksum(type_and_code + body) + body)
        while True:
            # The socket receives other ICMP messages too. The type is found 4 bytes before the body.
            answer = await asyncio.get_running_loop().sock_recv(channel, 256)
            if answer.endswith(body) and answer[-len(body) - 4] == reply_type:
                return round(1e3 * (time.monotonic() - sent_s), 3)
