"""The outside servers that `may_reach` allows: "host" with all its ports, or "host:port"."""

from __future__ import annotations

import re
import socket
from collections import defaultdict
from collections.abc import Collection


def split(entry: str) -> tuple[str, int | None]:
    """Return the host of an entry, and its port if it has one."""
    found = re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,5})", entry)
    host, port = (found[1], int(found[2])) if found and 0 < int(found[2]) < 2**16 else (entry, None)
    return host.strip("[]").lower(), port


def canonical(address: str) -> str:
    """Return one spelling for the two addresses of localhost, since clients try both."""
    return "127.0.0.1" if address == "::1" else address


def resolve(host: str) -> set[str]:
    """Return the addresses that a host has now."""
    try:
        return {canonical(str(it[4][0])) for it in socket.getaddrinfo(host, None)}
    except (OSError, UnicodeError):
        return set()


class Consent:
    """Matches addresses with entries. It keeps all addresses that a name has had, because name servers rotate them."""

    def __init__(self) -> None:
        self._addresses: dict[str, set[str]] = defaultdict(set)

    def covers(self, entries: Collection[str], address: str, port: int) -> bool:
        servers = (split(it) for it in entries if not it.startswith(("/", "@")))
        hosts = [host for host, only in servers if only in (None, port)]
        if not any(canonical(address) in self._addresses[it] for it in hosts):
            for host in hosts:
                self._addresses[host] |= resolve(host)
        return any(canonical(address) in self._addresses[it] for it in hosts)
