"""The addresses of this machine."""

from __future__ import annotations

import contextlib
import ctypes
import socket
from ipaddress import ip_address

# {family: where its address is in a sockaddr}
_PLACES: dict[int, slice] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
_LIBC = ctypes.CDLL(None, use_errno=True)


class _Entry(ctypes.Structure):
    """The beginning of a `struct ifaddrs`."""

    _fields_ = (
        ("next", ctypes.c_void_p),
        ("name", ctypes.c_char_p),
        ("flags", ctypes.c_uint),
        ("address", ctypes.c_void_p),
    )


def addresses() -> list[str]:
    """Return the addresses of all interfaces, except loopback addresses. Raises OSError."""
    first = ctypes.c_void_p()
    found = set()
    if _LIBC.getifaddrs(ctypes.byref(first)):
        raise OSError(ctypes.get_errno(), "cannot list the machine's addresses")
    at = first.value
    while at:
        entry = _Entry.from_address(at)
        if entry.address and (place := _PLACES.get(ctypes.c_ushort.from_address(entry.address).value)):
            found.add(ip_address(ctypes.string_at(entry.address, place.stop)[place]))
        at = entry.next
    _LIBC.freeifaddrs(first)
    return sorted(str(address) for address in found if not address.is_loopback)


def usual(reached_at: str) -> str:
    """Return this machine's main IPv4 address, or "" if it has none.

    The first choice is the address at which SSH arrived, then the address of the default route, and then any other.
    """
    own = [address for address in addresses() if ":" not in address]
    routed = ""
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect(("192.0.2.1", 9))  # only looks the route up
        routed = probe.getsockname()[0]
    return next((address for address in (reached_at, routed, *own) if address in own), "")
