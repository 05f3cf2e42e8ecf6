"""The outside servers that `may_reach` allows: "host" with all its ports, or "host:port"."""

from __future__ import annotations

import re
import socket
from collections import defaultdict
from collections.abc import Collection


def split(entry: str) -> tuple[str, int | None]:
    """Return the host of an entry, and its port if it has one."""
    match = re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,5})", entry)
    host = entry
    port = None
    if match and 0 < int(match[2]) < 2**16:
        host = match[1]
        port = int(match[2])
    return host.strip("[]").lower(), port


def canonical(address: str) -> str:
    """Return one spelling for the two addresses of localhost, since clients try both."""
    return "127.0.0.1" if address == "::1" else address


def resolve(host: str) -> set[str]:
    """Return the addresses that a host has now."""
    try:
        return {canonical(str(address[0])) for *_, address in socket.getaddrinfo(host, None)}
    except (OSError, UnicodeError):
        return set()


class Consent:
    """Matches addresses with entries. It keeps all addresses that a name has had, because name servers rotate them."""

    def __init__(self) -> None:
        self._addresses: dict[str, set[str]] = defaultdict(set)

    def covers(self, entries: Collection[str], address: str, port: int) -> bool:
        """Tell whether an entry allows this address and port. If no known address fits, resolve the names again."""
        # An entry that begins with "/" or "@" is a Unix socket, which has no host and no port.
        servers = (split(entry) for entry in entries if not entry.startswith(("/", "@")))
        hosts = [host for host, allowed_port in servers if allowed_port in (None, port)]
        if not any(canonical(address) in self._addresses[host] for host in hosts):
            for host in hosts:
                self._addresses[host] |= resolve(host)
        return any(canonical(address) in self._addresses[host] for host in hosts)
