"""Watches the nodes' sockets for connections to servers outside the cluster. Faults cannot affect these connections.

A long-lived connection is always detected. A short one is detected if it is open during a sample. It is also detected
after it has closed, if its server runs on this machine and appears in the node's command line or environment.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from crosswind.clusters.machine.addresses import NETWORK, Address, Pair
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.bypasses import CLOSELY, LOOSELY, WILDCARDS, address_text
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.socket_watch.owners import Owners

MOST_SEEN = 16
_DNS_PORT = 53
# A number from here on is taken for a port even without a host. Smaller ones are often those of a role's own port.
_UNUSUAL_PORT = 10_000
# The machine's own services, which the C library and loggers call.
_OF_THE_MACHINE = re.compile(r"/(systemd|nscd|dbus|sss|samba|winbindd|avahi-daemon)/|/bus$|/dev/log$")
# These variables are for tools that install packages, and other processes use the same servers.
_OF_INSTALLERS = re.compile(r"(?i)\w*(proxy|index_url|registry|mirror)=")


class Strangers:
    """The servers outside the cluster that nodes were seen to call.

    members: returns {pid: node}
    known:   the addresses of all nodes
    """

    def __init__(
        self, members: Callable[[], Mapping[int, str]], harmless: Harmless, known: Collection[Address]
    ) -> None:
        self._members = members
        self._owners = Owners(members)
        self._harmless = harmless
        self._node_addresses = known
        self._seen: dict[Pair, None] = {}
        self._sampled_inodes: set[int] = set()  # the inodes of the last sample
        # {(node, a listener that its settings name): the ended connections that were there before}
        self._ended_earlier: dict[tuple[str, Address], set[sockets.Inet]] = {}
        self._pace = LOOSELY
        self._watching: asyncio.Task[None] | None = None

    def seen(self, *, closely: bool) -> list[Pair]:
        """Return (node, address) of each outside call so far. The watch starts when this is first called.

        closely: whether to sample more often from now on
        """
        self._pace = CLOSELY if closely else LOOSELY
        self.close()
        self._watching = asyncio.create_task(self._watch())
        with contextlib.suppress(OSError):  # bypasses.py reports that sockets cannot be listed
            self._owners.hidden()  # lists the processes anew
            self._sample(self._owners.glance())
            self._check_ended_connections()
        return list(self._seen)

    def close(self) -> None:
        if self._watching:
            self._watching.cancel()

    async def _watch(self) -> None:
        """Sample the nodes' sockets until cancelled."""
        # Listing the processes is slow, so it happens at the pace of LOOSELY even while sockets are sampled closely.
        min_listing_pause_s, _ = LOOSELY
        listed_s = 0.0
        while True:
            began_s = time.process_time()
            if time.monotonic() > listed_s + min_listing_pause_s:
                listed_s = time.monotonic()
                self._owners.hidden()  # This is called only for its side effect: it lists the processes anew.
            owners = self._owners.glance()  # {inode: node} for the sockets of the listed processes
            has_new_sockets = not owners.keys() <= self._sampled_inodes
            if has_new_sockets:
                with contextlib.suppress(OSError):
                    self._sample(owners)

            # Pause long enough that sampling takes only its share of a core, but at most half a second.
            min_pause_s, cpu_share = self._pace
            cpu_s = time.process_time() - began_s
            await asyncio.sleep(min(0.5, max(min_pause_s, cpu_s / cpu_share)))

    def _sample(self, owners: Mapping[int, str]) -> None:
        """Record the connections to outside servers among the nodes' sockets, which are given as {inode: node}."""
        self._sampled_inodes = set(owners)
        self._sample_tcp(owners)
        self._sample_unix(owners)

    def _sample_tcp(self, owners: Mapping[int, str]) -> None:
        """Record each TCP connection that a node has opened to an outside server. `owners` is {inode: node}."""
        tcp_sockets = sockets.tcp(sockets.CONNECTED | sockets.LISTENING)
        # A listener has the remote port 0.
        listeners = {end.local: end.inode for end in tcp_sockets if not end.remote[1]}
        for inode, local, remote in tcp_sockets:
            local_host, _ = local
            remote_host, remote_port = remote
            if inode not in owners or not remote_port or remote in self._node_addresses:
                continue
            # Skip the connections that the node has accepted: their local address is that of a listener. A node's
            # address counts too, because the listener of a server that is being killed may be gone already.
            was_accepted = (
                local in self._node_addresses or _listener_inode(listeners, local, local) is not None
            )
            if was_accepted:
                continue

            # Find a socket of the server on this machine: its listener, or else its end of this connection. The
            # listener is gone if a node has connected to itself to make a pipe, as Java does.
            server_inode = _listener_inode(listeners, remote, local)
            if not server_inode:
                other_ends = (end.inode for end in tcp_sockets if (end.local, end.remote) == (remote, local))
                server_inode = next(other_ends, None)
            if server_inode:
                is_outside = self._is_outside_tcp(server_inode)
            else:
                # The server has no socket here. If its address is local, it has just closed, and may have been a node.
                is_on_this_machine = remote_host.startswith("127.") or remote_host == local_host
                is_outside = not is_on_this_machine
            if is_outside:
                self._note(owners[inode], remote)

    def _sample_unix(self, owners: Mapping[int, str]) -> None:
        for end in sockets.unix():
            calling_nodes = {owners[inode] for inode in end.callers if inode in owners}
            is_tolerated = _OF_THE_MACHINE.search(end.name) or self._harmless.unix(end.name)
            if calling_nodes and not is_tolerated and not end.datagrams and self._is_outside_unix(end):
                self._seen |= dict.fromkeys((node, end.name) for node in calling_nodes)

    def _is_outside_tcp(self, inode: int) -> bool:
        """Return whether a TCP socket is still open and belongs to a process that is not a node."""
        if inode in self._sampled_inodes or self._owners.find([inode]):
            return False
        return any(end.inode == inode for end in sockets.tcp(sockets.CONNECTED | sockets.LISTENING))

    def _is_outside_unix(self, end: sockets.Unix) -> bool:
        """Return whether a Unix socket is still open and belongs to a process that is not a node."""
        return (
            end.name.startswith(("/", "@"))
            and end.inode not in self._sampled_inodes
            and not self._owners.find([end.inode])
            and end in sockets.unix()
        )

    def _check_ended_connections(self) -> None:
        """Detect short calls to the outside servers that appear in a node's command line or environment.

        A call is recorded if such a server has newly closed connections.
        """
        listeners = sockets.tcp(sockets.LISTENING)
        node_inodes = self._owners.find([end.inode for end in listeners])
        # A node may also listen on its port at all addresses.
        node_addresses = {
            (host, port) for node_host, port in self._node_addresses for host in (node_host, *WILDCARDS)
        }
        outside_listeners = [
            end.local for end in listeners if end.inode not in node_inodes and end.local not in node_addresses
        ]

        # Start to follow each outside listener that a node's settings mention.
        for pid, node in self._members().items():
            settings = _settings(pid)
            for listener in outside_listeners:
                if _mentions(settings, listener):
                    # Only the first listing is kept. Later ones are compared with it.
                    self._ended_earlier.setdefault((node, listener), _ended_at(listener))

        # A closed connection that was not in the first listing counts as a call of that node.
        for (node, (host, port)), ended_earlier in self._ended_earlier.items():
            newly_ended = _ended_at((host, port)) - ended_earlier
            if newly_ended:
                self._note(node, ("127.0.0.1" if host in WILDCARDS else host, port))

    def _note(self, node: str, server: Address) -> None:
        is_tolerated = server[1] == _DNS_PORT or self._harmless.tcp(node, server[1], by_name=False)
        if not is_tolerated and len(self._seen) < MOST_SEEN:
            self._seen[node, address_text(server)] = None


def _listener_inode(listeners: Mapping[Address, int], called: Address, caller: Address) -> int | None:
    """Return the inode of the local listening socket that accepts connections to `called`, or None."""
    host, port = called
    hosts = (host, *WILDCARDS) if host.startswith("127.") or host == caller[0] else (host,)
    return next((listeners[bound, port] for bound in hosts if (bound, port) in listeners), None)


def _settings(pid: int) -> str:
    """Return the command line and the environment of a process, separated by NUL, without installers' variables."""
    try:
        texts = [
            Path(f"/proc/{pid}/{file}").read_bytes().decode("latin-1") for file in ("cmdline", "environ")
        ]
    except OSError:  # the process has ended
        return ""
    return "\0".join(word for word in "\0".join(texts).split("\0") if not _OF_INSTALLERS.match(word))


def _mentions(settings: str, listener: Address) -> bool:
    """Tell whether a process's settings mention the address of a listener, or only its port if that is unusual."""
    host, port = listener
    hosts = ("localhost", "127.0.0.1", "[::1]") if host in (*WILDCARDS, "127.0.0.1", "::1") else (host,)
    prefixes = [f"{re.escape(spelling)}:" for spelling in hosts]
    # An unusual port counts even without its host. Crosswind's own addresses are an exception, because another cluster
    # on this machine uses the same port numbers at other addresses.
    if port >= _UNUSUAL_PORT and not host.startswith(f"{NETWORK}."):
        prefixes.append("[\0= ]")
    return str(port) in settings and bool(re.search(rf"(?:{'|'.join(prefixes)}){port}(?![\w.-])", settings))


def _ended_at(listener: Address) -> set[sockets.Inet]:
    """Return a listener's closed connections. The kernel lists only the side that closed first, so check both."""
    host, port = listener
    ended = {end for end in sockets.tcp(sockets.ENDED, local_port=port) if host in (end.local[0], *WILDCARDS)}
    ended |= {
        end for end in sockets.tcp(sockets.ENDED, remote_port=port) if host in (end.remote[0], *WILDCARDS)
    }
    return ended
