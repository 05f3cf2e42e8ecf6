"""Detects container traffic that bypasses the relays: calls to external servers, UDP, IPv6 and Unix sockets."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from ipaddress import ip_address
from pathlib import Path, PurePosixPath

from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.socket_watch import flows
from crosswind.clusters.proxies.socket_watch.bypasses import address_text
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.socket_watch.outside_calls import MOST_SEEN

# The engine's resolver asks other name servers from within the container's network.
_DNS_PORT = 53
UNWATCHED = "this kernel did not report all connections of {}, so calls that leave the stack may be unseen"


class Escapes:
    """Records the container traffic that bypasses the relays.

    owners:    {address: the container that has this address}
    exits:     {container: the (address, port or None) that it may call outside}
    refused:   if set, other calls to the outside are refused, and it is called with the container and address of each
    strangers: (node, address) for each TCP call to a server outside the Compose stack
    said:      messages that describe the other traffic that bypasses the relays, such as UDP
    """

    def __init__(
        self,
        owners: Mapping[str, str],
        harmless: Harmless,
        exits: Mapping[str, Collection[tuple[str, int | None]]],
        refused: Callable[[str, str], None] | None,
    ) -> None:
        self._exits = exits
        self._refused = refused
        self._owners = owners
        self._harmless = harmless
        self.strangers: dict[Pair, None] = {}
        self.said: dict[str, None] = {}

    def watch(self, node: str) -> socket.socket:
        """Return a socket that reports a node's new network flows, for use with `hear`.

        Call this in the node's network namespace, before the node's program starts.
        """
        events = flows.subscribe()
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.bind(("127.0.0.1", 0))
            probe.sendto(b"", probe.getsockname())
        if not list(flows.read(events)):
            self.said[UNWATCHED.format(node)] = None
        return events

    def hear(self, events: socket.socket, node: str, has_links: bool) -> None:
        try:
            for flow in flows.read(events):
                if self._owners.get(flow.source, node) == node:
                    self._note(node, flow, has_links)
        except OSError:
            self.said[UNWATCHED.format(node)] = None

    def _note(self, node: str, flow: flows.Flow, has_links: bool) -> None:
        """Record a node's new flow if it leaves the stack, or if it reaches another container past the relays."""
        # The container at that address; None if it is outside the stack.
        server = self._owners.get(flow.target)
        # Ignore the node's calls to itself, and the queries of Docker's resolver to outside name servers.
        if server == node or ip_address(flow.target).is_loopback or (flow.port == _DNS_PORT and not server):
            return

        address = address_text((flow.target, flow.port))
        # A call to the outside is refused unless one of the node's exits allows it. None stands for all ports.
        allowing_exits = {(flow.target, None), (flow.target, flow.port)}
        if not server and self._refused and allowing_exits.isdisjoint(self._exits[node]):
            self._refused(node, address)
            return
        # No fault is aimed at a container without links, so its traffic bypasses none.
        if not has_links or len(self.said) >= MOST_SEEN:
            return

        # Report the flow unless the system has declared it harmless. TCP over IPv4 to another container goes through
        # the relays, so it needs no report. `strangers` is the ordered set of TCP calls to outside servers.
        if flow.protocol == socket.IPPROTO_UDP:
            if not self._harmless.udp(node, flow.port):
                self._report(
                    f"{node} sends UDP to port {flow.port} of {server or flow.target}", f"udp:{flow.port}"
                )
        elif self._harmless.tcp(node, flow.port, by_name=False):
            return
        elif not server and len(self.strangers) < MOST_SEEN:
            self.strangers[node, address] = None
        elif server and ":" in flow.target:  # This is an IPv6 address, and the relays carry only IPv4.
            self._report(f"{node} calls port {flow.port} of {server} over IPv6", f"tcp:{flow.port}")

    def look_at_unix_sockets(self, node: str, pid: int, shared: Sequence[str]) -> None:
        """Record the Unix sockets that a node has in directories shared with other services.

        The sockets themselves are reported, because connections to them are too short for sampling to see.
        """
        with contextlib.suppress(OSError):  # the node has ended
            for path in _unix_paths(pid):
                is_shared = any(
                    _normalised(path).is_relative_to(_normalised(directory)) for directory in shared
                )
                if is_shared and not self._harmless.unix(path):
                    self._report(f"{node} shares the Unix socket {path} with another service", f"unix:{path}")

    def _report(self, traffic: str, entry: str) -> None:
        message = f"{traffic}, which no fault reaches; use TCP over IPv4, or add {entry!r} to `harmless`"
        self.said[message] = None  # `said` is an ordered set.


def _unix_paths(pid: int) -> Iterator[str]:
    for line in os.fsdecode(Path(f"/proc/{pid}/net/unix").read_bytes()).splitlines()[1:]:
        # The eighth column is the path. A socket without a name lacks it, and an abstract name starts with @.
        fields = line.split(maxsplit=7)
        if len(fields) == 8 and not fields[7].startswith("@"):
            yield str(Path(f"/proc/{pid}/cwd").readlink() / fields[7])


def _normalised(path: str) -> PurePosixPath:
    """Replace /var/run by /run in a path, since nearly all images have that symbolic link."""
    return PurePosixPath(path.removeprefix("/var") if f"{path}/".startswith("/var/run/") else path)
