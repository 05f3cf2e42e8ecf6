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
# The sizes of headers in bytes. That of TCP is without options.
_IPV6_HEADER_BYTES = 40
_TCP_HEADER_BYTES = 20
_UDP_HEADER_BYTES = 8
_ICMP_HEADER_BYTES = 8
# This much of a segment is kept: enough for a TCP header, and for a ping with the payload PROBE.
_SEGMENT_BYTES = 24
_TIME_TO_LIVE = 64


class Headers:
    """The parsed headers of a packet of `size` bytes.

    payload:    the size of the payload, in bytes
    flow:       a key that identifies one direction of a TCP connection; empty for other protocols
    is_control: whether the packet is a control message of the kernel, such as an ICMP error or neighbour discovery
    """

    def __init__(self, data: bytes, size: int) -> None:
        # The IP header (RFC 791, RFC 8200). Lengths of headers are given in words of 4 bytes.
        ip_version = data[0] >> 4
        if ip_version == 4:
            header_bytes = 4 * (data[0] & 0x0F)
            protocol = data[9]
            self._addresses = data[12:20]  # the source and the destination
        else:
            header_bytes = _IPV6_HEADER_BYTES
            protocol = data[6]
            self._addresses = data[8:40]

        # The header of the transport protocol.
        # It is padded with zeros, so that a short packet can be indexed too.
        segment = data[header_bytes : header_bytes + _SEGMENT_BYTES].ljust(_SEGMENT_BYTES, b"\0")
        self._segment = segment
        self.flow = b""
        self.flags = 0
        self.is_probe = False
        self.is_control = protocol == IPPROTO_IGMP
        if protocol == IPPROTO_TCP:
            ports = segment[:4]
            self.flow = self._addresses + ports
            self.flags = segment[13]
            data_offset_words = segment[12] >> 4
            header_bytes += 4 * data_offset_words
        elif protocol == IPPROTO_UDP:
            header_bytes += _UDP_HEADER_BYTES
        elif protocol in ECHO:  # ICMP or ICMPv6
            icmp_type = segment[0]
            self.is_probe = segment[_ICMP_HEADER_BYTES:] == PROBE
            self.is_control = icmp_type not in ECHO[protocol]
        self.payload = max(0, size - header_bytes)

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
        """The acknowledgement number of a TCP packet."""
        return self._segment[8:12]

    def as_reset(self) -> bytes:
        """Return a TCP reset packet that can be delivered instead of this packet."""
        # Keep the ports and the sequence number (8 bytes). The header has 5 words, and only the flag RST.
        segment = struct.pack("!8s4xBB2x", self._segment, 5 << 4, RST)
        pseudo_header = self._addresses + struct.pack("!HH", IPPROTO_TCP, _TCP_HEADER_BYTES)
        urgent_pointer = bytes(2)
        segment += checksum(pseudo_header + segment) + urgent_pointer
        if len(self._addresses) == 8:
            # IPv4 with a header of 5 words. The kernel fills in the length and the checksum.
            ip_header = struct.pack("!B7xBB2x", 0x45, _TIME_TO_LIVE, IPPROTO_TCP)
        else:
            ip_header = struct.pack("!B3xHBB", 0x60, _TCP_HEADER_BYTES, IPPROTO_TCP, _TIME_TO_LIVE)  # IPv6
        return ip_header + self._addresses + segment


def checksum(data: bytes) -> bytes:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    return (-int.from_bytes(data, "big") % 0xFFFF).to_bytes(2, "big")
