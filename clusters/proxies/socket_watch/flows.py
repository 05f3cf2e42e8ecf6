"""Gets each new flow in a network namespace from the kernel's connection tracking. Needs NET_ADMIN there.

Unlike sampling the sockets, this also catches the shortest connection and a single datagram.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from typing import NamedTuple

# From linux/netlink.h and linux/netfilter/nfnetlink.h.
_NETLINK_NETFILTER = 12
_NEW_FLOWS = 1
# An event begins with its original tuple. The addresses come after the headers of the message and of three attributes.
_FAMILY_AT = 16
_SOURCE_AT = 32


class Flow(NamedTuple):
    protocol: int
    source: str
    target: str
    port: int


def subscribe() -> socket.socket:
    """Return a socket that reports the new flows in this thread's network namespace.

    The socket reports flows only if the namespace has a rule that uses connection tracking.
    """
    events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    events.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**22)
    events.bind((0, _NEW_FLOWS))
    events.setblocking(False)
    return events


def read(events: socket.socket) -> Iterator[Flow]:
    """Yield the TCP and UDP flows that have begun since the last call. Raises OSError if some were dropped."""
    while True:
        try:
            event = events.recv(2**12)
        except BlockingIOError:
            return
        family = event[_FAMILY_AT]
        address_bytes = 4 if family == socket.AF_INET else 16
        # Each value has the header of its attribute (4 bytes) before it, and the protocol also that of a nested one.
        layout = f"!{address_bytes}s4x{address_bytes}s8xB"
        source, target, protocol = struct.unpack_from(layout, event, _SOURCE_AT)
        if protocol in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
            # The protocol is followed by padding (3 bytes), the attribute of the source port (8), and a header (4).
            (port,) = struct.unpack_from("!15xH", event, _SOURCE_AT + struct.calcsize(layout))
            yield Flow(protocol, socket.inet_ntop(family, source), socket.inet_ntop(family, target), port)
