"""Access to a TUN device. Reading returns the packets routed into it, and writing gives packets back to the kernel."""

from __future__ import annotations

import fcntl
import os
import struct

_TUNSETIFF = 0x400454CA
_IFF_TUN = 0x0001
_IFF_NO_PI = 0x1000


def open_tun(name: str) -> int:
    """Open a device; return its non-blocking file descriptor. Closing it removes the device. Raises OSError."""
    fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        # The argument is a `struct ifreq`: the device's name, its flags, and padding.
        fcntl.ioctl(fd, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    except OSError:
        os.close(fd)
        raise
    return fd


def flip_bit(packet: bytes, where: float) -> bytes | None:
    """Return the packet with one bit of its IP payload flipped, or None if it has no payload.

    `where` is the bit's relative position, from 0 to 1. The checksum is not updated, so the receiver can see the error.
    """
    header_bytes = (packet[0] & 0x0F) * 4  # The header states its length in words of four bytes.
    payload_bits = (len(packet) - header_bytes) * 8
    if payload_bits <= 0:
        return None
    bit = header_bytes * 8 + int(where * payload_bits)
    flipped = bytearray(packet)
    flipped[bit // 8] ^= 1 << (bit % 8)
    return bytes(flipped)
