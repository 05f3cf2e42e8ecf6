"""Reads the headers of IPv4 and IPv6 packets."""

from __future__ import annotations

import struct
from ipaddress import ip_address
from socket import IPPROTO_ICMP, IPPROTO_ICMPV6, IPPROTO_IGMP, IPPROTO_TCP, IPPROTO_UDP

# The payload of the shaper's own pings.
PROBE = b"crosswind probe."
SYN = 0x02
RST = 0x04
# {protocol: the types of an echo request and of its reply}
ECHO = {IPPROTO_ICMP: (8, 0), IPPROTO_ICMPV6: (128, 129)}


class Headers:
    """The parsed headers of a packet of `size` bytes.

    payload:    the size of the payload, in bytes
    flow:       a key that identifies one direction of a TCP connection; empty for other protocols
    is_control: whether the packet is a control message of the kernel, such as an ICMP error or neighbour discovery
    """

    def __init__(self, data: bytes, size: int) -> None:
        if data[0] >> 4 == 4:
            start = 4 * (data[0] & 0x0F)
            protocol = data[9]
            self._addresses = data[12:20]
        else:
            start = 40
            protocol = data[6]
            self._addresses = data[8:40]
        self._segment = segment = data[start : start + 24].ljust(24, b"\0")
        self.flow = b""
        self.flags = 0
        self.is_probe = False
        self.is_control = protocol == IPPROTO_IGMP
        if protocol == IPPROTO_TCP:
            self.flow = self._addresses + segment[:4]
            self.flags = segment[13]
            start += 4 * (segment[12] >> 4)
        elif protocol == IPPROTO_UDP:
            start += 8
        elif protocol in ECHO:
            self.is_probe = segment[8:] == PROBE
            self.is_control = segment[0] not in ECHO[protocol]
        self.payload = max(0, size - start)

    @property
    def says_something(self) -> bool:
        """Return whether a program caused the packet: it is a datagram, has data, or opens a connection."""
        return bool(self.payload or self.flags & SYN or not self.flow)

    @property
    def destination(self) -> str:
        return str(ip_address(self._addresses[len(self._addresses) // 2 :]))

    @property
    def source_port(self) -> int:
        return int.from_bytes(self._segment[:2], "big")

    @property
    def acknowledged(self) -> bytes:
        return self._segment[8:12]

    def as_reset(self) -> bytes:
        """Return a TCP reset packet that can be delivered instead of this packet."""
        segment = struct.pack("!8s4xBB2x", self._segment, 5 << 4, RST)
        segment += checksum(self._addresses + struct.pack("!HH", IPPROTO_TCP, 20) + segment) + bytes(2)
        if len(self._addresses) == 8:  # the kernel fills in the length and the checksum
            return struct.pack("!B7xBB2x", 0x45, 64, IPPROTO_TCP) + self._addresses + segment
        return struct.pack("!B3xHBB", 0x60, 20, IPPROTO_TCP, 64) + self._addresses + segment


def checksum(data: bytes) -> bytes:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    return (-int.from_bytes(data, "big") % 0xFFFF).to_bytes(2, "big")
