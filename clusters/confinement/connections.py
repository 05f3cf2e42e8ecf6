"""Decides each `connect` of a confined program: it goes on, leads to a role, or is refused."""

from __future__ import annotations

import contextlib
import errno
import os
import re
import socket
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from crosswind.clusters.confinement.calls import Call
from crosswind.clusters.machine.addresses import NETWORK
from crosswind.clusters.machine.consent import Consent, canonical
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.bypasses import WILDCARDS, address_text
from crosswind.clusters.proxies.socket_watch.owners import Owners

_DNS_PORT = 53
_WEB_PORTS = (80, 443)
# The machine's own services, which the C library, loggers and browsers call.
OF_THE_MACHINE = re.compile(
    r"(/var)?/(run|lib)/(systemd|nscd|dbus|sss|samba|avahi-daemon)/|/run/user/\d+/(bus|wayland-\d+)$|/dev/log$"
    r"|@?/tmp/\.X11-unix/"
)
# These are exact, because a SEARCH_INDEX_URL or a SCHEMA_REGISTRY is a server with the developer's data.
_OF_INSTALLERS = re.compile(
    r"(?i)((https?|all)_proxy|goproxy|(pip|pipenv|uv|poetry|pdm|conda|npm_config|yarn|corepack|bun_config|bundle"
    r"|composer|cargo|maven)_[^=]*(proxy|index|registr|mirror|repo|links|pypi|channel)[^=]*)=(?P<value>.*)"
)


@dataclass(frozen=True)
class Policy:
    """Lists the servers that a program and its descendants may reach, besides the exploration's own sockets.

    name:        what messages call the program
    leads:       {a port of this machine, or the file name of a Unix socket: the "ip:port" that it leads to}
    may_reach:   hosts, "host:port" and paths of sockets
    downloads:   whether it may call web servers of other machines, and the package indexes of its environment
    is_recorded: whether it runs only once. Then nothing is refused
    has_view:    False for a store, which has its own folder, and whose connections alone are decided
    notes_writes: whether the files that it writes are noted
    """

    name: str
    leads: Mapping[str, str] = field(default_factory=dict)
    may_reach: Sequence[str] = ()
    downloads: bool = False
    is_recorded: bool = False
    notes_writes: bool = False
    has_view: bool = True


def indexes(settings: Collection[str]) -> list[str]:
    """Return "host:port" of the proxies and package indexes among settings such as "PIP_INDEX_URL=…"."""
    values = " ".join(found["value"] for it in settings if (found := _OF_INSTALLERS.match(it)))
    urls = re.findall(r"(?:([\w+]+)://)?(?:[^\s/]*@)?([\w.-]+|\[[\w:]+\])(?::(\d+))?[^\s,|]*", values)
    return [f"{host}:{port or (80 if kind == 'http' else 443)}" for kind, host, port in urls if kind or port]


class Connections:
    """The decisions of one warden.

    members: returns the exploration's processes
    note:    is told the program, the address and whether it was allowed, for each call to an outside server
    """

    def __init__(
        self, members: Callable[[], Collection[int]], note: Callable[[str, str, bool], None]
    ) -> None:
        self._owners = Owners(lambda: dict.fromkeys(members(), ""))
        self._note = note
        self._own: set[int] = set()
        self._consent = Consent()
        self._began_s = time.time()

    def decide(self, call: Call, policy: Policy) -> int | None:
        """Return the answer to a `connect`. Raises OSError, which is the answer too."""
        try:
            address = call.read(1, max(0, min(call.integer(2), 128))).ljust(2, b"\0")
            protocol = os.getxattr(f"{call.caller}/fd/{call.integer(0)}", "system.sockprotoname")
        except PermissionError:
            self._note(policy.name, "", False)
            raise
        family = int.from_bytes(address[:2], sys.byteorder)
        if family == socket.AF_UNIX:
            return self._unix(call, policy, os.fsdecode(address[2:]))
        if family not in (socket.AF_INET, socket.AF_INET6) or protocol.startswith((b"UDP", b"PING", b"RAW")):
            return None
        host = socket.inet_ntop(family, address[4:8] if family == socket.AF_INET else address[8:24])
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host.removeprefix("::ffff:"))
        return self._tcp(call, policy, family, host, int.from_bytes(address[2:4]))

    def _tcp(self, call: Call, policy: Policy, family: int, host: str, port: int) -> int | None:
        if f"{host}:{port}" in policy.leads.values() or port == _DNS_PORT:
            return None
        source = host if host.startswith("127.") or host == "::1" else _source_for(host)
        if source == host and not host.startswith(f"{NETWORK}.") and str(port) in policy.leads:
            return call.connect_to(policy.leads[str(port)], family)
        # With --network=hosts, each service has a network of its own, without a way out.
        if policy.is_recorded or not Path(call.caller, "ns/net").samefile("/proc/self/ns/net"):
            return None

        def listeners() -> set[int]:
            found = sockets.tcp(sockets.LISTENING, local_port=port)
            wildcards = ("::",) if ":" in host else WILDCARDS
            exact = {it.inode for it in found if it.local[0] == host}
            return exact or {it.inode for it in found if it.local[0] in wildcards}

        if source == host and self._are_own(listeners()):
            return None
        if policy.downloads:
            named = indexes(Path(call.caller, "environ").read_text("latin-1").split("\0"))
            if (source != host and port in _WEB_PORTS) or self._consent.covers(named, host, port):
                return None
        is_allowed = self._consent.covers(policy.may_reach, host, port)
        # Programs try closed ports and IPv6 without a route, and fail there without confinement too.
        if self._are_foreign(listeners()) if source == host else source or ":" not in host:
            self._note(policy.name, address_text((canonical(host), port)), is_allowed)
        return None if is_allowed else errno.ECONNREFUSED

    def _unix(self, call: Call, policy: Policy, name: str) -> int | None:
        lead = None
        if name.startswith("\0"):
            name = name.rstrip("\0").replace("\0", "@")
            is_new = True
            listeners = {it.inode for it in _unix_servers() if it.name == name}
        else:
            path = call.absolute(name.partition("\0")[0])
            lead = None if path.name.isdigit() else policy.leads.get(path.name)
            try:
                path, status = call.find(path)
            except OSError:
                if not lead:
                    raise
                return call.connect_to(lead, socket.AF_UNIX)
            name = str(path)
            is_new = status.st_ctime >= self._began_s
            listeners = {it.inode for it in _unix_servers() if it.file == status.st_ino % 2**32}
        # The kernel does not list the sockets of other network namespaces, so an old file counts as foreign.
        if (is_new and self._are_own(listeners)) or OF_THE_MACHINE.match(name):
            return None
        if lead:
            return call.connect_to(lead, socket.AF_UNIX)
        is_allowed = policy.is_recorded or name in policy.may_reach
        if listeners or not is_new:
            self._note(policy.name, name, is_allowed)
        return None if is_allowed else errno.ECONNREFUSED

    def _are_own(self, inodes: set[int]) -> bool:
        return bool(inodes) and not self._are_foreign(inodes)

    def _are_foreign(self, inodes: set[int]) -> bool:
        self._own.update(self._owners.find(inodes - self._own))
        return not inodes <= self._own


def _unix_servers() -> list[sockets.Unix]:
    return [it for it in sockets.unix() if it.listens or it.datagrams]


def _source_for(host: str) -> str:
    """Return the address from which this machine would call a host, or "" without a route. Nothing is sent."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 9))
        return str(probe.getsockname()[0])
    return ""
