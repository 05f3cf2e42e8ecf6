"""The kernel's packet queues (NFQUEUE) in one namespace. The shaper reads each packet's headers and sends a verdict.

The packets stay in the kernel. pyroute2 lacks this protocol, which linux/netfilter/nfnetlink_queue.h defines.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
from collections.abc import Callable

from pyroute2.netlink import NETLINK_NETFILTER, NETLINK_NO_ENOBUFS, NLM_F_REQUEST, SOL_NETLINK

from crosswind.clusters.netns.shaper.headers import Headers
from crosswind.clusters.netns.shaper.namespace import Namespace
from crosswind.clusters.netns.shaper.rules import REFUSED_MARK

PACKET = 0x300
VERDICT = 0x301
CONFIG = 0x302
ID = 1
VERDICT_HEADER = 2
MARK = 3
PAYLOAD = 10
FULL_LENGTH = 13
COMMAND = 1
PARAMETERS = 2
MAX_LENGTH = 3
MASK = 4
FLAGS = 5
BIND = 1
COPY_PACKET = 2
UNSEGMENTED = 4
DROP = 0
ACCEPT = 1
SO_RCVBUFFORCE = 33
BUFFER_BYTES = 2**24
HEADER_BYTES = 128
MOST_PACKETS = 2**15  # in one queue
BURST = 128  # packets that are read before other ends and timers have their turn
_ATTRIBUTE = struct.Struct("HH")


class Packet:
    """A queued packet. Exactly one of `accept`, `drop`, `refuse` and `reset` must be called on it.

    data: the first bytes of the packet, or all of them
    """

    __slots__ = ("_id", "_queue", "_queues", "data", "size")

    def __init__(self, queues: Queues, message: bytes) -> None:
        found = {}
        offset = 20
        while offset < len(message):
            length, kind = _ATTRIBUTE.unpack_from(message, offset)
            found[kind] = message[offset + 4 : offset + length]
            offset += (length + 3) & ~3
        self._queues = queues
        self._queue = message[18:20]
        self._id = found[ID][:4]
        self.data = found[PAYLOAD]
        self.size = int.from_bytes(found.get(FULL_LENGTH, b""), "big") or len(self.data)

    def accept(self) -> None:
        self._decide(ACCEPT)

    def drop(self) -> None:
        self._decide(DROP)

    def refuse(self) -> None:
        self._decide(ACCEPT, _attribute(MARK, "!I", REFUSED_MARK))

    def repeat(self, headers: Headers) -> bool:
        """Deliver a duplicate of this packet, and return whether that was possible."""
        is_unicast = headers.destination in self._queues.addresses  # a broadcast would reach other links too
        return (
            is_unicast and self.size == len(self.data) and self._queues.inject(self.data, headers.destination)
        )

    def reset(self, headers: Headers) -> None:
        """Discard the packet, and send a reset to both ends of its TCP connection."""
        self._queues.inject(headers.as_reset(), headers.destination)
        self.refuse()

    def _decide(self, verdict: int, more: bytes = b"") -> None:
        self._queues.send(VERDICT, self._queue, _attribute(VERDICT_HEADER, "!I4s", verdict, self._id) + more)


class Queues:
    """The packet queues in one network namespace. `addresses` are the IP addresses of that namespace."""

    def __init__(self, namespace: Namespace, addresses: list[str]) -> None:
        self._channel = namespace.raw_socket(socket.AF_NETLINK, NETLINK_NETFILTER)
        self._channel.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)  # a full buffer drops, like a switch's
        for option in (socket.SO_RCVBUF, SO_RCVBUFFORCE):
            with contextlib.suppress(PermissionError):
                self._channel.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
        self.addresses = addresses
        self._senders = {
            ipv6: namespace.raw_socket(socket.AF_INET6 if ipv6 else socket.AF_INET, socket.IPPROTO_RAW)
            for ipv6 in {":" in address for address in addresses}
        }
        self._takers: dict[bytes, Callable[[Packet], None]] = {}
        asyncio.get_running_loop().add_reader(self._channel, self.read)

    def listen(self, number: int, take: Callable[[Packet], None], *, exact: bool) -> None:
        """Call `take` with each packet of a queue.

        exact: if true, `take` gets whole packets of the size that a wire would carry. Otherwise it gets only the
            headers of unsegmented packets of up to 64 KB, which is many times faster
        """
        queue = struct.pack("!H", number)
        settings = [
            b"" if queue in self._takers else _attribute(COMMAND, "B3x", BIND),
            _attribute(PARAMETERS, "!IB3x", 0xFFFF if exact else HEADER_BYTES, COPY_PACKET),
            _attribute(MAX_LENGTH, "!I", MOST_PACKETS),
            _attribute(MASK, "!I", UNSEGMENTED),
            _attribute(FLAGS, "!I", 0 if exact else UNSEGMENTED),
        ]
        self._takers[queue] = take
        self.send(CONFIG, queue, b"".join(settings))

    def read(self) -> None:
        """Pass the waiting packets to their queues' callbacks.

        Raises OSError if the kernel has refused a setting or a verdict.
        """
        for _ in range(BURST):
            try:
                message = self._channel.recv(2**16 + 2**10)
            except BlockingIOError:
                return
            kind, error = struct.unpack_from("4xH10xi", message)
            if kind == PACKET:
                self._takers[message[18:20]](Packet(self, message))
            else:
                with contextlib.suppress(FileNotFoundError):  # the packet went with its device
                    raise OSError(-error, os.strerror(-error))

    def send(self, kind: int, queue: bytes, attributes: bytes) -> None:
        if self._takers:
            header = struct.pack("IHH10x2s", 20 + len(attributes), kind, NLM_F_REQUEST, queue)
            self._channel.send(header + attributes)

    def inject(self, data: bytes, destination: str) -> bool:
        """Send a raw IP packet from this namespace, and return whether the kernel accepted it."""
        try:
            return bool(self._senders[":" in destination].sendto(data, (destination, 0)))
        except (KeyError, OSError):
            return False

    def close(self) -> None:
        """Drop the packets that wait. Later verdicts on them are ignored."""
        asyncio.get_running_loop().remove_reader(self._channel)
        self._takers.clear()
        for each in (self._channel, *self._senders.values()):
            each.close()


def _attribute(kind: int, layout: str, *values: object) -> bytes:
    value = struct.pack(layout, *values)
    return _ATTRIBUTE.pack(4 + len(value), kind) + value
