"""Watches the nodes' sockets for traffic that bypasses the links. Network faults cannot affect such traffic.

An occasional full scan (a "survey") finds the sockets on which nodes listen. Between these scans, the module samples
the connections to those sockets, and identifies their callers. It always sees a long-lived connection, but may miss one
that lasts a millisecond. So it samples more often while a link has a fault.
"""

from __future__ import annotations

import asyncio
import glob
import re
import time
from collections.abc import Callable
from pathlib import PurePath

from crosswind.clusters.machine.addresses import Address
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.socket_watch.owners import Owners

# The time between two surveys.
SURVEY_S = 0.25
# The same, while no link has a fault and no node opens a socket. Only an old socket that is used late can be news then.
IDLE_SURVEY_S = 2.0
# (the shortest pause between samples, their largest share of a core), while a link has a fault and otherwise.
CLOSELY = (0.001, 0.2)
LOOSELY = (0.1, 0.02)
# The most messages that are kept. Nodes may use a new port for each transfer, so further ones tell nothing new.
MOST_SENTENCES = 8
# A setuid helper that ends sooner than this is not taken for a server.
HIDDEN_S = 1.0
# The kernel chooses such names for senders (man 7 unix). etcd has one.
AUTOBOUND = re.compile(r"@[0-9a-f]{5}")
WILDCARDS = ("0.0.0.0", "::")


class Bypasses:
    """Records the traffic that bypasses the links. `external` is {address: node} for servers that already run."""

    def __init__(
        self, owners: Owners, harmless: Harmless, external: dict[Address, str] | None = None
    ) -> None:
        self._external = external or {}
        self._owners = owners
        self._harmless = harmless
        # One message for each kind of bypass. Its key is what the user would have to add to `harmless` to allow that
        # bypass. The key "" is for failures of the watch.
        self._messages: dict[str, str] = {}
        self._listeners: dict[Address, str] = {}
        self._unix_owners: dict[str, str] = {}  # {Unix socket's name: node}
        self._socket_owners: dict[int, str | None] = {}  # {inode: node}, since the last survey
        self._surveyed_s = 0.0
        self._hidden_since_s: dict[tuple[int, str], float] = {}  # {(pid, node): since when}
        # For each listener on a port that the system's class does not declare: the closed connections that the kernel
        # listed already when the listener was first seen.
        self._ended_earlier: dict[Address, set[sockets.Inet]] = {}
        # The listeners on undeclared ports whose traffic has a known caller: a client, or the node itself.
        self._explained: set[Address] = set()

    def seen(self) -> list[str]:
        """Return a message for each kind of bypass seen so far. Each message includes a remedy."""
        return list(self._messages.values())

    async def watch(self, harmed: Callable[[], bool]) -> None:
        """Look at the sockets until cancelled. harmed: returns whether a network fault is active"""
        next_survey_s = 0.0
        while True:
            began_s = time.process_time()
            is_close = harmed() and not self._messages
            if time.monotonic() >= next_survey_s:
                next_survey_s = time.monotonic() + SURVEY_S
                if is_close or not self._is_idle():
                    self.look()
            elif is_close:
                self.look(survey=False)

            min_pause_s, cpu_share = CLOSELY if is_close else LOOSELY
            cpu_s = time.process_time() - began_s
            await asyncio.sleep(min(0.5, max(min_pause_s, cpu_s / cpu_share)))

    def _is_idle(self) -> bool:
        """Return whether a recent survey has seen all sockets that the nodes have now."""
        if time.monotonic() - self._surveyed_s >= IDLE_SURVEY_S:
            return False
        self._note_hidden()  # This also lists the processes anew.
        return not self._note_new_sockets()

    def look(self, *, survey: bool = True, ended: bool = False) -> None:
        """Sample the nodes' sockets once, and record the traffic that bypasses the links.

        survey: whether to first list anew the sockets on which the nodes listen
        ended:  whether to also check the closed connections that the kernel still lists
        """
        try:
            if survey:
                self._survey()
            # Without a new socket there is no new connection, so the slow listing can be skipped between surveys.
            if survey or self._note_new_sockets():
                self._sample_unix()
                self._sample_tcp()
            if ended:
                self._check_ended_connections()
        except OSError as error:
            # The key "" is for a failure of the watch itself, which no entry of `harmless` can allow.
            self._messages[""] = (
                f"the nodes' sockets cannot be watched ({error});"
                " load the kernel modules tcp_diag, udp_diag and unix_diag"
            )

    def _note_new_sockets(self) -> bool:
        """Note the owners of the known processes' sockets, and return whether a socket is new.

        This comes before the connections are listed, because a short connection may close meanwhile.
        """
        owners = self._owners.glance()
        has_new_sockets = not owners.items() <= self._socket_owners.items()
        self._socket_owners |= owners
        return has_new_sockets

    def _note_hidden(self) -> None:
        now_s = time.monotonic()
        self._hidden_since_s = {
            process: self._hidden_since_s.get(process, now_s) for process in self._owners.hidden()
        }
        for (pid, node), since_s in self._hidden_since_s.items():
            if now_s - since_s > HIDDEN_S:
                self._messages[""] = (
                    f"only root may see the sockets of process {pid} of {node}, so its connections pass all faults;"
                    " run Crosswind as root, or the program without setuid and file capabilities"
                )

    def _survey(self) -> None:
        """List the sockets at which nodes listen. Those for datagrams count as bypasses at once."""
        self._surveyed_s = time.monotonic()
        tcp_listeners = sockets.tcp(sockets.LISTENING)
        udp_sockets = list(sockets.udp())
        unix_sockets = list(sockets.unix())
        self._note_hidden()  # This also lists the processes anew.
        inodes = [end.inode for end in tcp_listeners + udp_sockets] + [end.inode for end in unix_sockets]
        owners: dict[int, str | None] = dict.fromkeys(inodes) | self._owners.glance()
        self._socket_owners = owners
        self._survey_tcp(tcp_listeners, owners)
        self._survey_udp(udp_sockets, owners)
        self._survey_unix(unix_sockets, owners)

    def _survey_tcp(self, listeners: list[sockets.Inet], owners: dict[int, str | None]) -> None:
        self._listeners = {}
        for listener in listeners:
            if node := owners[listener.inode]:
                self._listeners[listener.local] = node
        self._listeners |= self._external
        for address, node in self._listeners.items():
            _, port = address
            if address not in self._ended_earlier and not self._harmless.names(node, port):
                self._ended_earlier[address] = self._ended_at(address)

    def _survey_udp(self, udp_sockets: list[sockets.Inet], owners: dict[int, str | None]) -> None:
        node_at = {end.local: owners[end.inode] for end in udp_sockets}
        for inode, local, remote in udp_sockets:
            node = owners[inode]
            _, port = local
            _, remote_port = remote
            # A connected socket hears only its peer, which may be a name server or the node itself.
            hears_nodes = not remote_port or node_at.get(remote) not in (None, node)
            if node and hears_nodes and not self._harmless.udp(node, port):
                address = address_text(local)
                message = f"{node} listens for UDP at {address}, which links do not carry; let nodes use TCP"
                self._note(f"udp:{port}", message)

    def _survey_unix(self, unix_sockets: list[sockets.Unix], owners: dict[int, str | None]) -> None:
        self._unix_owners = {}
        for end in unix_sockets:
            node = owners[end.inode]
            if node and not self._harmless.unix(end.name):
                self._unix_owners[end.name] = node
                if end.datagrams and not end.callers and not AUTOBOUND.fullmatch(end.name):
                    self._note_unix(end.name, node, f"{node} listens for datagrams")

    def _sample_tcp(self) -> None:
        """Record each open TCP connection from one node straight to the listener of another."""
        calls = []
        for connection in sockets.tcp(sockets.CONNECTED):
            # A socket with the inode 0 is no longer open in any process, so its caller cannot be found.
            listener = self._listener(connection.remote, connection.local) if connection.inode else None
            if listener:
                calls.append((connection, listener))

        owners = self._find_owners([connection.inode for connection, _ in calls])
        for connection, listener in calls:
            caller = owners[connection.inode]
            node = self._listeners[listener]
            if caller not in (None, node):
                message = f"{caller} dials {node} directly at {address_text(connection.remote)}"
                self._note_tcp(node, listener, f"{message}; {self._remedy(node, listener)}")
            elif listener in self._ended_earlier and listener not in self._explained:
                # The port is undeclared, so `_check_ended_connections` would report its closed connections as bypasses.
                # That would be a false alarm if the node itself or a client calls the port. Here `caller` is either
                # that node or None. None means a client only if the socket is still open, because another node may
                # have closed its socket before we searched for the owner.
                _, caller_port = connection.local
                is_open = connection in sockets.tcp(sockets.CONNECTED, local_port=caller_port)
                if caller or is_open:
                    self._explained.add(listener)

    def _sample_unix(self) -> None:
        """Record each connection from one node to a Unix socket of another."""
        if not self._unix_owners:
            return
        server_ends = [end for end in sockets.unix() if end.callers and end.name in self._unix_owners]
        owners = self._find_owners([inode for end in server_ends for inode in (end.inode, *end.callers)])
        for end in server_ends:
            node = owners[end.inode]
            if not node and end.name.startswith(("/", "@")):
                # The socket has closed. Its name still tells the node, unless that is a relative path.
                node = self._unix_owners[end.name]
            for caller in map(owners.get, end.callers):
                if node and caller not in (None, node):
                    self._note_unix(end.name, node, f"{caller} is connected to {node}")

    def _check_ended_connections(self) -> None:
        """Record a bypass for each closed connection to a port that the system's class does not declare.

        Clients do not know these ports, so such a connection cannot come from a client.
        """
        unexplained = self._listeners.keys() - self._explained
        for address in self._ended_earlier.keys() & unexplained:
            if self._ended_at(address) - self._ended_earlier[address]:
                node = self._listeners[address]
                message = f"{node} gets short connections at {address_text(address)}, where no link leads"
                self._note_tcp(node, address, f"{message}; {self._remedy(node, address)}")

    def _ended_at(self, listener: Address) -> set[sockets.Inet]:
        """Return a listener's closed connections. The kernel lists only the side that closed first, so check both."""
        _, port = listener
        server_ends = sockets.tcp(sockets.ENDED, local_port=port)
        caller_ends = sockets.tcp(sockets.ENDED, remote_port=port)
        ended = {end for end in server_ends if self._listener(end.local, end.remote) == listener}
        ended |= {end for end in caller_ends if self._listener(end.remote, end.local) == listener}
        return ended

    def _listener(self, called: Address, caller: Address) -> Address | None:
        """Return the address of the node's listening socket that accepts connections to `called`, or None."""
        host, port = called
        on_this_machine = host.startswith("127.") or host == caller[0]
        bindable_hosts = (host, *WILDCARDS) if on_this_machine else (host,)
        for bound in bindable_hosts:
            if (bound, port) in self._listeners:
                return bound, port
        return None

    def _find_owners(self, inodes: list[int]) -> dict[int, str | None]:
        """Return {inode: the node that owns the socket, or None}. The result may include other inodes too."""
        new_inodes = [inode for inode in inodes if inode not in self._socket_owners]
        self._socket_owners |= dict.fromkeys(new_inodes) | self._owners.find(new_inodes)
        return self._socket_owners

    def _remedy(self, node: str, address: Address) -> str:
        if names := self._harmless.names(node, address[1]):
            return f'give other nodes node.address["{names[0]}"] (a Program advertises {{address}})'
        return "add this port to `ports` and give other nodes its node.address"

    def _note_tcp(self, node: str, address: Address, message: str) -> None:
        _, port = address
        if not self._harmless.tcp(node, port):
            port_names = self._harmless.names(node, port)
            self._note(port_names[0] if port_names else f"tcp:{port}", message)

    def _note_unix(self, name: str, node: str, message: str) -> None:
        pattern = "*" + glob.escape(PurePath(name).name).replace(node, "*").lstrip("*")
        self._note(
            f"unix:{pattern}", f"{message} at the Unix socket {name}; let nodes use TCP and node.address"
        )

    def _note(self, entry: str, message: str) -> None:
        if len(self._messages) < MOST_SENTENCES:
            self._messages.setdefault(entry, f'{message}, or declare harmless = ("{entry}",)')


def address_text(address: Address) -> str:
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
