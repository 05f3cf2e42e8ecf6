"""The addresses of this machine."""

from __future__ import annotations

import contextlib
import ctypes
import socket
from ipaddress import ip_address

# {family: where its address is in a sockaddr}
_ADDRESS_SLICES: dict[int, slice] = {socket.AF_INET: slice(4, 8), socket.AF_INET6: slice(8, 24)}
_LIBC = ctypes.CDLL(None, use_errno=True)


class _InterfaceAddress(ctypes.Structure):
    """The beginning of a `struct ifaddrs`."""

    _fields_ = (
        ("next", ctypes.c_void_p),
        ("name", ctypes.c_char_p),
        ("flags", ctypes.c_uint),
        ("address", ctypes.c_void_p),
    )


def addresses() -> list[str]:
    """Return the addresses of all interfaces, except loopback addresses. Raises OSError."""
    first_entry = ctypes.c_void_p()
    if _LIBC.getifaddrs(ctypes.byref(first_entry)):
        raise OSError(ctypes.get_errno(), "cannot list the machine's addresses")

    # The entries form a linked list. Each may point to a sockaddr, which begins with its family.
    all_addresses = set()
    pointer = first_entry.value
    while pointer:
        entry = _InterfaceAddress.from_address(pointer)
        if entry.address:
            family = ctypes.c_ushort.from_address(entry.address).value
            if address_slice := _ADDRESS_SLICES.get(family):
                sockaddr = ctypes.string_at(entry.address, address_slice.stop)
                all_addresses.add(ip_address(sockaddr[address_slice]))
        pointer = entry.next
    _LIBC.freeifaddrs(first_entry)
    return sorted(str(address) for address in all_addresses if not address.is_loopback)


def usual(reached_at: str) -> str:
    """Return this machine's main IPv4 address, or "" if it has none.

    The first choice is the address at which SSH arrived, then the address of the default route, and then any other.
    """
    ipv4_addresses = [address for address in addresses() if ":" not in address]
    routed_address = ""
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect(("192.0.2.1", 9))  # only looks the route up
        routed_address = probe.getsockname()[0]
    return next(
        (address for address in (reached_at, routed_address, *ipv4_addresses) if address in ipv4_addresses),
        "",
    )
