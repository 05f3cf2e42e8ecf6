"""The kernel's packet queues (NFQUEUE) in one namespace. The shaper reads each packet's headers and sends a verdict.

The packets stay in the kernel. pyroute2 lacks this protocol, which linux/netfilter/nfnetlink_queue.h defines.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import struct
from collections.abc import Callable

from pyroute2.netlink import NETLINK_NETFILTER, NETLINK_NO_ENOBUFS, NLM_F_REQUEST, SOL_NETLINK

from crosswind.clusters.netns.shaper.headers import Headers
from crosswind.clusters.netns.shaper.namespace import Namespace
from crosswind.clusters.netns.shaper.rules import REFUSED_MARK

# The types of messages.
PACKET = 0x300
VERDICT = 0x301
CONFIG = 0x302
# The attributes of PACKET and VERDICT.
ID = 1
VERDICT_HEADER = 2
MARK = 3
PAYLOAD = 10
FULL_LENGTH = 13
# The attributes of CONFIG, and their values.
COMMAND = 1
PARAMETERS = 2
MAX_LENGTH = 3
MASK = 4
FLAGS = 5
BIND = 1
COPY_PACKET = 2
UNSEGMENTED = 4
# The verdicts.
DROP = 0
ACCEPT = 1

SO_RCVBUFFORCE = 33
BUFFER_BYTES = 2**24
HEADER_BYTES = 128
MOST_PACKETS = 2**15  # in one queue
BURST = 128  # packets that are read before other ends and timers have their turn

# A message begins with its length, its type, flags, unused fields, and the queue's number. Attributes follow.
_MESSAGE_HEADER = struct.Struct("IHH10x2s")
_QUEUE_NUMBER = slice(18, 20)
# The type of a message, and the negative errno that it holds if it is an error message.
_TYPE_AND_ERROR = struct.Struct("4xH10xi")
# Room for the largest IP packet, with the message's header and other attributes.
_MAX_MESSAGE_BYTES = 2**16 + 2**10
# An attribute begins with its length and its type. Its value follows.
_ATTRIBUTE = struct.Struct("HH")


class Packet:
    """A queued packet. Exactly one of `accept`, `drop`, `refuse` and `reset` must be called on it.

    data: the first bytes of the packet, or all of them
    """

    __slots__ = ("_id", "_queue", "_queues", "data", "size")

    def __init__(self, queues: Queues, message: bytes) -> None:
        attributes = {}
        offset = _MESSAGE_HEADER.size
        while offset < len(message):
            length, kind = _ATTRIBUTE.unpack_from(message, offset)
            attributes[kind] = message[offset + _ATTRIBUTE.size : offset + length]
            offset += (length + 3) & ~3  # Attributes are aligned to 4 bytes.
        self._queues = queues
        self._queue = message[_QUEUE_NUMBER]
        self._id = attributes[ID][:4]
        self.data = attributes[PAYLOAD]
        # The kernel sends FULL_LENGTH only if PAYLOAD is cut short.
        self.size = int.from_bytes(attributes.get(FULL_LENGTH, b""), "big") or len(self.data)

    def accept(self) -> None:
        self._send_verdict(ACCEPT)

    def drop(self) -> None:
        self._send_verdict(DROP)

    def refuse(self) -> None:
        self._send_verdict(ACCEPT, _attribute(MARK, "!I", REFUSED_MARK))

    def repeat(self, headers: Headers) -> bool:
        """Deliver a duplicate of this packet, and return whether that was possible."""
        is_unicast = headers.destination in self._queues.addresses  # a broadcast would reach other links too
        is_whole = self.size == len(self.data)
        return is_unicast and is_whole and self._queues.inject(self.data, headers.destination)

    def reset(self, headers: Headers) -> None:
        """Discard the packet, and send a reset to both ends of its TCP connection."""
        self._queues.inject(headers.as_reset(), headers.destination)
        self.refuse()

    def _send_verdict(self, verdict: int, extra_attributes: bytes = b"") -> None:
        self._queues.send(
            VERDICT, self._queue, _attribute(VERDICT_HEADER, "!I4s", verdict, self._id) + extra_attributes
        )


class Queues:
    """The packet queues in one network namespace. `addresses` are the IP addresses of that namespace."""

    def __init__(self, namespace: Namespace, addresses: list[str]) -> None:
        self._channel = namespace.raw_socket(socket.AF_NETLINK, NETLINK_NETFILTER)
        self._channel.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)  # a full buffer drops, like a switch's
        # SO_RCVBUFFORCE may exceed the system's limit, but needs a permission. Without that, the first setting stays.
        for option in (socket.SO_RCVBUF, SO_RCVBUFFORCE):
            with contextlib.suppress(PermissionError):
                self._channel.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
        self.addresses = addresses
        # {whether it is for IPv6: the raw socket that injects packets}
        self._senders = {
            ipv6: namespace.raw_socket(socket.AF_INET6 if ipv6 else socket.AF_INET, socket.IPPROTO_RAW)
            for ipv6 in {":" in address for address in addresses}
        }
        self._callbacks: dict[bytes, Callable[[Packet], None]] = {}
        asyncio.get_running_loop().add_reader(self._channel, self.read)

    def listen(self, number: int, take: Callable[[Packet], None], *, exact: bool) -> None:
        """Call `take` with each packet of a queue.

        exact: if true, `take` gets whole packets of the size that a wire would carry. Otherwise it gets only the
            headers of unsegmented packets of up to 64 KB, which is many times faster
        """
        queue = struct.pack("!H", number)
        settings = [
            # A queue is bound only at its first use. Later calls only change its settings.
            b"" if queue in self._callbacks else _attribute(COMMAND, "B3x", BIND),
            # How many bytes of each packet the kernel copies to us.
            _attribute(PARAMETERS, "!IB3x", 0xFFFF if exact else HEADER_BYTES, COPY_PACKET),
            _attribute(MAX_LENGTH, "!I", MOST_PACKETS),
            # MASK selects the flag to change, and FLAGS gives its new value.
            _attribute(MASK, "!I", UNSEGMENTED),
            _attribute(FLAGS, "!I", 0 if exact else UNSEGMENTED),
        ]
        self._callbacks[queue] = take
        self.send(CONFIG, queue, b"".join(settings))

    def read(self) -> None:
        """Pass the waiting packets to their queues' callbacks.

        Raises OSError if the kernel has refused a setting or a verdict.
        """
        for _ in range(BURST):
            try:
                message = self._channel.recv(_MAX_MESSAGE_BYTES)
            except BlockingIOError:
                return
            kind, negative_errno = _TYPE_AND_ERROR.unpack_from(message)
            if kind == PACKET:
                callback = self._callbacks[message[_QUEUE_NUMBER]]
                callback(Packet(self, message))
                continue

            # Any other message reports an error. ENOENT is harmless: the packet has vanished with its device.
            error_number = -negative_errno
            if error_number != errno.ENOENT:
                raise OSError(error_number, os.strerror(error_number))

    def send(self, kind: int, queue: bytes, attributes: bytes) -> None:
        if self._callbacks:  # There are none after `close`.
            header = _MESSAGE_HEADER.pack(_MESSAGE_HEADER.size + len(attributes), kind, NLM_F_REQUEST, queue)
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
        self._callbacks.clear()
        for sock in (self._channel, *self._senders.values()):
            sock.close()


def _attribute(kind: int, layout: str, *values: object) -> bytes:
    value = struct.pack(layout, *values)
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value
