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

from crosswind.applications.sandbox.confinement.calls import HeldCall
from crosswind.clusters.machine.addresses import NETWORK
from crosswind.clusters.machine.consent import Consent, canonical
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.bypasses import WILDCARDS, address_text
from crosswind.clusters.proxies.socket_watch.owners import Owners

_DNS_PORT = 53
# The address that is noted if an isolated program looks up the name of a host.
NAME_SERVER = "DNS"
_WEB_PORTS = (80, 443)
# The machine's own services, which the C library, loggers and browsers call.
OF_THE_MACHINE = re.compile(
    r"(/var)?/(run|lib)/(systemd|nscd|dbus|sss|samba|avahi-daemon)/|/run/user/\d+/(bus|wayland-\d+)$|/dev/log$"
    r"|@?/tmp/\.X11-unix/"
)
# These patterns are exact, because a SEARCH_INDEX_URL or a SCHEMA_REGISTRY is a server with the developer's data.
_INSTALLER_SETTING = re.compile(
    r"(?i)((https?|all)_proxy|goproxy|(pip|pipenv|uv|poetry|pdm|conda|npm_config|yarn|corepack|bun_config|bundle"
    r"|composer|cargo|maven)_[^=]*(proxy|index|registr|mirror|repo|links|pypi|channel)[^=]*)=(?P<value>.*)"
)
# The groups are the scheme, the host and the port.
_URL = re.compile(r"(?:([\w+]+)://)?(?:[^\s/]*@)?([\w.-]+|\[[\w:]+\])(?::(\d+))?[^\s,|]*")
# The fields of a `struct sockaddr`.
_FAMILY = slice(0, 2)
_UNIX_PATH = slice(2, None)
_PORT = slice(2, 4)
_IPV4_HOST = slice(4, 8)
_IPV6_HOST = slice(8, 24)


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
    hidden_servers: if it runs in isolation, the result of `local_servers` outside. Calls to them are noted all the same
    """

    name: str
    leads: Mapping[str, str] = field(default_factory=dict)
    may_reach: Sequence[str] = ()
    downloads: bool = False
    is_recorded: bool = False
    notes_writes: bool = False
    has_view: bool = True
    hidden_servers: Sequence[str] | None = None


def local_servers() -> list[str]:
    """Return "host:port" or the socket's name for each server on this machine, except for Crosswind's roles."""
    addresses = [listener.local for listener in sockets.tcp(sockets.LISTENING)]
    servers = [f"{host}:{port}" for host, port in addresses if not host.startswith(f"{NETWORK}.")]
    return servers + [server.name for server in _unix_servers() if not OF_THE_MACHINE.match(server.name)]


def indexes(settings: Collection[str]) -> list[str]:
    """Return "host:port" of the proxies and package indexes among settings such as "PIP_INDEX_URL=…"."""
    matches = map(_INSTALLER_SETTING.match, settings)
    values = " ".join(match["value"] for match in matches if match)
    servers = []
    for scheme, host, port in _URL.findall(values):
        if scheme or port:
            default_port = 80 if scheme == "http" else 443
            servers.append(f"{host}:{port or default_port}")
    return servers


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
        self._own_inodes: set[int] = set()
        self._consent = Consent()
        self._started_s = time.time()

    def decide(self, call: HeldCall, policy: Policy) -> int | None:
        """Return the answer to a `connect`: None to let it go on, 0 if it is done, or an errno.

        If this raises OSError, the warden fails the call with that error's number.
        """
        try:
            address = call.socket_address().ljust(2, b"\0")
            protocol = os.getxattr(f"{call.caller}/fd/{call.integer(0)}", "system.sockprotoname")
        except PermissionError:
            # The warden may not inspect this program, so the call is refused, and noted without an address.
            self._note(policy.name, "", False)
            raise

        family = int.from_bytes(address[_FAMILY], sys.byteorder)
        if family == socket.AF_UNIX:
            return self._decide_unix(call, policy, os.fsdecode(address[_UNIX_PATH]))
        is_lookup = (
            family in (socket.AF_INET, socket.AF_INET6) and int.from_bytes(address[_PORT]) == _DNS_PORT
        )
        if is_lookup and policy.hidden_servers is not None:
            self._note(policy.name, NAME_SERVER, False)
        # Of the other sockets, only those of TCP are decided.
        if family not in (socket.AF_INET, socket.AF_INET6) or protocol.startswith((b"UDP", b"PING", b"RAW")):
            return None
        host = socket.inet_ntop(family, address[_IPV4_HOST if family == socket.AF_INET else _IPV6_HOST])
        # A connection to the unspecified address goes to the loopback.
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host.removeprefix("::ffff:"))
        return self._decide_tcp(call, policy, family, host, int.from_bytes(address[_PORT]))

    def _decide_tcp(self, call: HeldCall, policy: Policy, family: int, host: str, port: int) -> int | None:
        """Decide a TCP connection. Return None to let it go on, 0 if it is done, or an errno."""
        # A role is a store or a service that Crosswind has started. Calls to a role's address go on, and so does DNS.
        if f"{host}:{port}" in policy.leads.values() or port == _DNS_PORT:
            return None
        # `source` is the address that this machine would call from, or "" if it has no route to the host.
        source = host if host.startswith("127.") or host == "::1" else _source_for(host)
        is_this_machine = source == host  # A machine calls an address of its own from that same address.
        # A call to a role's usual local port, such as localhost:5432, is led to the role. Crosswind's own addresses,
        # which begin with NETWORK, are called as they are.
        if is_this_machine and not host.startswith(f"{NETWORK}.") and str(port) in policy.leads:
            return call.connect_to(policy.leads[str(port)], family)

        # Two kinds of programs are never refused. A recorded program runs only once. And with --network=hosts, each
        # service has a network namespace of its own, from which no call can get out.
        if policy.is_recorded or not _shares_our_network(call):
            return None
        if is_this_machine and self._are_own(_tcp_listeners(host, port)):
            return None
        if policy.downloads:
            package_indexes = indexes(Path(call.caller, "environ").read_text("latin-1").split("\0"))
            is_web_server = not is_this_machine and port in _WEB_PORTS
            if is_web_server or self._consent.covers(package_indexes, host, port):
                return None

        # Any other call needs the user's consent. The call is noted only if it could have reached a server, because
        # programs often try closed ports, or IPv6 without a route, and those calls fail without confinement too.
        is_allowed = self._consent.covers(policy.may_reach, host, port)
        if is_this_machine:
            could_reach_server = self._are_foreign(_tcp_listeners(host, port)) or _is_hidden(
                host, port, policy
            )
        else:
            is_ipv4 = ":" not in host
            could_reach_server = bool(source) or is_ipv4
        if could_reach_server:
            self._note(policy.name, address_text((canonical(host), port)), is_allowed)
        return None if is_allowed else errno.ECONNREFUSED

    def _decide_unix(self, call: HeldCall, policy: Policy, name: str) -> int | None:
        """Decide a connection to a Unix socket. Return None to let it go on, 0 if it is done, or an errno.

        A socket of the exploration or of the machine's own services may be called. A socket that stands for a role
        (a store or a service that Crosswind has started) leads to that role. Any other needs the user's consent.
        """
        role_address = None  # the "ip:port" of the role that this socket stands for, if any
        if name.startswith("\0"):  # an abstract socket, which has no file
            name = name.rstrip("\0").replace("\0", "@")
            may_be_own = True
            listeners = {server.inode for server in _unix_servers() if server.name == name}
        else:
            path = call.absolute(name.partition("\0")[0])
            if not path.name.isdigit():  # In `leads`, a number means a port.
                role_address = policy.leads.get(path.name)
            try:
                path, status = call.find(path)
            except OSError:
                # The socket's file does not exist. That does not matter if the call is led to a role.
                if not role_address:
                    if str(path) in (policy.hidden_servers or ()):
                        self._note(policy.name, str(path), False)
                    raise
                return call.connect_to(role_address, socket.AF_UNIX)
            name = str(path)
            may_be_own = status.st_ctime >= self._started_s
            # The kernel reports only the low 32 bits of the file's inode number.
            listeners = {server.inode for server in _unix_servers() if server.file == status.st_ino % 2**32}

        # The kernel does not list the sockets of other network namespaces, so a foreign server may be listening
        # although `listeners` lacks it. Therefore a socket counts as the exploration's own only if its file is
        # newer than this warden (`may_be_own`).
        if (may_be_own and self._are_own(listeners)) or OF_THE_MACHINE.match(name):
            return None
        # A server that restarts after a kill calls its old socket file, to see whether another instance is running.
        # Such a call must not be led to a role, because the server refuses to start if it gets an answer.
        is_own_stale_file = may_be_own and not listeners
        if role_address and not is_own_stale_file:
            return call.connect_to(role_address, socket.AF_UNIX)
        is_allowed = policy.is_recorded or name in policy.may_reach
        # Note the call only if it could have reached a server. That is so if we see a listener, or if the file is
        # older than this warden, since its server may then listen in another network namespace.
        if listeners or not may_be_own or name in (policy.hidden_servers or ()):
            self._note(policy.name, name, is_allowed)
        return None if is_allowed else errno.ECONNREFUSED

    def _are_own(self, inodes: set[int]) -> bool:
        return bool(inodes) and not self._are_foreign(inodes)

    def _are_foreign(self, inodes: set[int]) -> bool:
        """Return whether any of these sockets belongs to a process outside the exploration."""
        self._own_inodes.update(self._owners.find(inodes - self._own_inodes))
        return not inodes <= self._own_inodes


def _is_hidden(host: str, port: int, policy: Policy) -> bool:
    """Tell whether a server outside the program's isolation would accept a connection to this local address."""
    return any(f"{listening}:{port}" in (policy.hidden_servers or ()) for listening in (host, *WILDCARDS))


def _shares_our_network(call: HeldCall) -> bool:
    return Path(call.caller, "ns/net").samefile("/proc/self/ns/net")


def _tcp_listeners(host: str, port: int) -> set[int]:
    """Return the inodes of the local sockets that would accept a connection to this address."""
    listeners = sockets.tcp(sockets.LISTENING, local_port=port)
    wildcards = ("::",) if ":" in host else WILDCARDS
    exact_matches = {listener.inode for listener in listeners if listener.local[0] == host}
    return exact_matches or {listener.inode for listener in listeners if listener.local[0] in wildcards}


def _unix_servers() -> list[sockets.Unix]:
    return [sock for sock in sockets.unix() if sock.listens or sock.datagrams]


def _source_for(host: str) -> str:
    """Return the address from which this machine would call a host, or "" without a route. Nothing is sent."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 9))
        return str(probe.getsockname()[0])
    return ""
