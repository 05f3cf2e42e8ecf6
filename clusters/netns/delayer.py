"""Delays what a container sends to some addresses: delays.py runs this file in the container's network namespace.

    python3 delayer.py SEED ADDRESS=EXTRA_MS:JITTER_MS…

Packets to these addresses are routed into a TUN device, held there, and sent by a socket whose mark excepts them from
that route. It does not need netem, which many kernels lack. Prints the id of the process that goes on doing so. The
device and its routes end with that process.
Its standard output is a file in memory, with a line `ADDRESS BYTES` for the payload that it has delayed to each
address.
"""

import contextlib
import fcntl
import heapq
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MARK = PRIORITY = TABLE = "7717"
PACKET_BYTES = 65536
KNOCK_PORT = 9  # as in cuts.py

# {address: (extra_s, jitter_s)}
Delays = dict[str, tuple[float, float]]


def ip(*words: str) -> list[str]:
    return subprocess.run(["ip", "-o", *words], check=True, capture_output=True, text=True).stdout.split()


def divert(delays: Delays) -> int:
    """Route what goes to these addresses into a new device; return its file descriptor."""
    name = f"delay{os.getpid()}"
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    ways = {address: ip("route", "get", address, "mark", MARK) for address in delays}
    links = {way[way.index("dev") + 1] for way in ways.values()}
    mtus = [link[link.index("mtu") + 1] for link in (ip("link", "show", "dev", name) for name in links)]
    ip("link", "set", name, "mtu", min(mtus, key=int), "up")
    for address, way in ways.items():
        ip("route", "replace", address, "dev", name, "src", way[way.index("src") + 1], "table", TABLE)
    with contextlib.suppress(subprocess.CalledProcessError):  # there is none yet
        ip("rule", "delete", "priority", PRIORITY)
    ip("rule", "add", "priority", PRIORITY, "not", "fwmark", MARK, "lookup", TABLE)
    return device


def payload_bytes(packet: bytes) -> int:
    """Return the size of the system's data in an IPv4 packet; 0 for Crosswind's own pings and knocks."""
    protocol, segment = packet[9], packet[4 * (packet[0] & 0x0F) :]
    if protocol == socket.IPPROTO_ICMP:
        return 0
    if int.from_bytes(packet[6:8], "big") & 0x1FFF:  # a later fragment has no further header
        return len(segment)
    if protocol == socket.IPPROTO_TCP:
        return len(segment) - 4 * (segment[12] >> 4)
    if protocol == socket.IPPROTO_UDP:
        return 0 if int.from_bytes(segment[2:4], "big") == KNOCK_PORT else len(segment) - 8
    return len(segment)


def hold(device: int, delays: Delays, draws: random.Random) -> None:
    """Hold each packet until it is due, for ever."""
    sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, int(MARK))
    held: list[tuple[float, int, str, bytes]] = []
    number = 0
    delayed = dict.fromkeys(delays, 0)
    while True:
        wait_s = max(0.0, held[0][0] - time.monotonic()) if held else None
        if select.select([device], [], [], wait_s)[0]:
            packet = os.read(device, PACKET_BYTES)
            address = socket.inet_ntoa(packet[16:20])
            if address in delays:  # the kernel also sends IPv6 housekeeping into any device
                extra_s, jitter_s = delays[address]
                number += 1
                due_s = time.monotonic() + extra_s + draws.uniform(-jitter_s, jitter_s)
                heapq.heappush(held, (due_s, number, address, packet))
                if size := payload_bytes(packet):
                    delayed[address] += size
                    os.pwrite(1, "".join(f"{to} {count:20}\n" for to, count in delayed.items()).encode(), 0)
        while held and held[0][0] <= time.monotonic():
            _, _, address, packet = heapq.heappop(held)
            with contextlib.suppress(OSError):  # lost, as in any network that is full
                sender.sendto(packet, (address, 0))


def main(seed: str, *arguments: str) -> None:
    delays = {}
    for argument in arguments:
        address, _, how = argument.partition("=")
        extra_ms, jitter_ms = map(float, how.split(":"))
        delays[address] = extra_ms / 1e3, jitter_ms / 1e3
    device = divert(delays)
    if process := os.fork():
        print(process)
        return
    os.setsid()
    nothing = os.open(os.devnull, os.O_RDWR)
    # Replace all three streams, since their reader would wait for this process.
    for stream, file in enumerate((nothing, os.memfd_create("delayed"), nothing)):
        os.dup2(file, stream)
    hold(device, delays, random.Random(seed))


if __name__ == "__main__":
    main(*sys.argv[1:])
