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

SURVEY_S = 0.25
# While a link is harmed, and otherwise: the shortest pause between samples, and their largest share of a core.
CLOSELY = (0.001, 0.2)
LOOSELY = (0.1, 0.02)
# Nodes may use a new port for each transfer; more sentences than these tell nothing new.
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
        self._seen: dict[str, str] = {}  # {the entry of `harmless` that would allow it: sentence}
        self._listeners: dict[Address, str] = {}
        self._named: dict[str, str] = {}  # {Unix socket's name: node}
        self._holders: dict[int, str | None] = {}  # {inode: node}, since the last survey
        self._hidden: dict[tuple[int, str], float] = {}  # {(pid, node): since when}
        # For listeners on ports that the class does not name: the ended connections from before they listened,
        # and those listeners that a client or the node itself was seen to call.
        self._earlier: dict[Address, set[sockets.Inet]] = {}
        self._explained: set[Address] = set()

    def seen(self) -> list[str]:
        """Return a message for each kind of bypass seen so far. Each message includes a remedy."""
        return list(self._seen.values())

    async def watch(self, harmed: Callable[[], bool]) -> None:
        """Look at the sockets until cancelled. harmed: returns whether a network fault is active"""
        survey_s = 0.0
        while True:
            began_s = time.process_time()
            if survey := time.monotonic() >= survey_s:
                survey_s = time.monotonic() + SURVEY_S
            self.look(survey=survey)
            pause_s, share = CLOSELY if harmed() and not self._seen else LOOSELY
            await asyncio.sleep(min(0.5, max(pause_s, (time.process_time() - began_s) / share)))

    def look(self, *, survey: bool = True, ended: bool = False) -> None:
        """Sample the nodes' sockets once, and record the traffic that bypasses the links.

        ended: whether to also check the closed connections that the kernel still lists
        """
        try:
            if survey:
                self._survey()
            # Listing connections takes longer than a short one lasts, so the owners are noted first.
            held = self._owners.glance()
            if survey or not held.items() <= self._holders.items():
                self._holders |= held
                self._sample_unix()
                self._sample_tcp()
            if ended:
                self._trace()
        except OSError as error:
            self._seen[""] = (
                f"the nodes' sockets cannot be watched ({error});"
                " load the kernel modules tcp_diag, udp_diag and unix_diag"
            )

    def _note_hidden(self) -> None:
        now_s = time.monotonic()
        self._hidden = {process: self._hidden.get(process, now_s) for process in self._owners.hidden()}
        for (pid, node), since_s in self._hidden.items():
            if now_s - since_s > HIDDEN_S:
                self._seen[""] = (
                    f"only root may see the sockets of process {pid} of {node}, so its connections pass all faults;"
                    " run Crosswind as root, or the program without setuid and file capabilities"
                )

    def _survey(self) -> None:
        self._note_hidden()
        listeners = sockets.tcp(sockets.LISTENING)
        udp = list(sockets.udp())
        unix = list(sockets.unix())
        self._holders = {}
        holders = self._find([each.inode for each in listeners + udp] + [each.inode for each in unix])
        self._listeners = {each.local: node for each in listeners if (node := holders[each.inode])}
        self._listeners |= self._external
        for address, listener in self._listeners.items():
            if address not in self._earlier and not self._harmless.names(listener, address[1]):
                self._earlier[address] = self._ended_at(address)
        bound = {each.local: holders[each.inode] for each in udp}
        for inode, local, remote in udp:
            node = holders[inode]
            # A connected socket hears only its peer, which may be a name server or the node itself.
            hears_nodes = not remote[1] or bound.get(remote) not in (None, node)
            if node and hears_nodes and not self._harmless.udp(node, local[1]):
                said = f"{node} listens for UDP at {address_text(local)}, which links do not carry; let nodes use TCP"
                self._note(f"udp:{local[1]}", said)
        self._named = {}
        for each in unix:
            node = holders[each.inode]
            if node and not self._harmless.unix(each.name):
                self._named[each.name] = node
                if each.datagrams and not each.callers and not AUTOBOUND.fullmatch(each.name):
                    self._note_unix(each.name, node, f"{node} listens for datagrams")

    def _sample_tcp(self) -> None:
        calls = [
            (each, listener)
            for each in sockets.tcp(sockets.CONNECTED)
            if each.inode and (listener := self._listener(each.remote, each.local))
        ]
        holders = self._find([each.inode for each, _ in calls])
        for each, listener in calls:
            caller = holders[each.inode]
            node = self._listeners[listener]
            if caller not in (None, node):
                said = f"{caller} dials {node} directly at {address_text(each.remote)}"
                self._note_tcp(node, listener, f"{said}; {self._remedy(node, listener)}")
            elif listener in self._earlier and listener not in self._explained:
                # A caller that was not found is a client only if it has not closed meanwhile.
                is_open = each in sockets.tcp(sockets.CONNECTED, local_port=each.local[1])
                if caller or is_open:
                    self._explained.add(listener)

    def _sample_unix(self) -> None:
        if not self._named:
            return
        called = [each for each in sockets.unix() if each.callers and each.name in self._named]
        holders = self._find([inode for each in called for inode in (each.inode, *each.callers)])
        for each in called:
            # If the socket has closed, its name tells the node, unless that is a relative path.
            node = holders[each.inode] or (
                self._named[each.name] if each.name.startswith(("/", "@")) else None
            )
            for caller in map(holders.get, each.callers):
                if node and caller not in (None, node):
                    self._note_unix(each.name, node, f"{caller} is connected to {node}")

    def _trace(self) -> None:
        """Record a bypass for each closed connection to a port that the system's class does not declare.

        Clients do not know these ports, so such a connection cannot come from a client.
        """
        for address in self._earlier.keys() & self._listeners.keys() - self._explained:
            if self._ended_at(address) - self._earlier[address]:
                node = self._listeners[address]
                said = f"{node} gets short connections at {address_text(address)}, where no link leads"
                self._note_tcp(node, address, f"{said}; {self._remedy(node, address)}")

    def _ended_at(self, listener: Address) -> set[sockets.Inet]:
        """Return a listener's closed connections. The kernel lists only the side that closed first, so check both."""
        near = sockets.tcp(sockets.ENDED, local_port=listener[1])
        far = sockets.tcp(sockets.ENDED, remote_port=listener[1])
        return {each for each in near if self._listener(each.local, each.remote) == listener} | {
            each for each in far if self._listener(each.remote, each.local) == listener
        }

    def _listener(self, called: Address, caller: Address) -> Address | None:
        """Return the address of the node's listening socket that accepts connections to `called`, or None."""
        host, port = called
        on_this_machine = host.startswith("127.") or host == caller[0]
        for bound in (host, *WILDCARDS) if on_this_machine else (host,):
            if (bound, port) in self._listeners:
                return bound, port
        return None

    def _find(self, inodes: list[int]) -> dict[int, str | None]:
        """Return {inode: the node that owns the socket, or None}. The result may include other inodes too."""
        new = [inode for inode in inodes if inode not in self._holders]
        self._holders |= dict.fromkeys(new) | self._owners.find(new)
        return self._holders

    def _remedy(self, node: str, address: Address) -> str:
        if names := self._harmless.names(node, address[1]):
            return f'give other nodes node.address["{names[0]}"] (a Program advertises {{address}})'
        return "add this port to `ports` and give other nodes its node.address"

    def _note_tcp(self, node: str, address: Address, said: str) -> None:
        port = address[1]
        if not self._harmless.tcp(node, port):
            self._note(next(iter(self._harmless.names(node, port)), f"tcp:{port}"), said)

    def _note_unix(self, name: str, node: str, said: str) -> None:
        pattern = "*" + glob.escape(PurePath(name).name).replace(node, "*").lstrip("*")
        self._note(f"unix:{pattern}", f"{said} at the Unix socket {name}; let nodes use TCP and node.address")

    def _note(self, entry: str, said: str) -> None:
        if len(self._seen) < MOST_SENTENCES:
            self._seen.setdefault(entry, f'{said}, or declare harmless = ("{entry}",)')


def address_text(address: Address) -> str:
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
