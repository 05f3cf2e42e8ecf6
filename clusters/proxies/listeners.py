"""Links between nodes, for systems in which all peers connect to a node at the same address.

Systems such as etcd, Redis or NATS advertise one address for each node, so a proxy cannot tell from the address which
link a connection belongs to. Instead, each node has one proxy for each port, and the proxy identifies the link by the
calling process (owners.py). A node's connections to itself use no link. Client connections use a link only if there are
taps. Connections from a peer appear to come from that peer's public address, because some systems connect back to it.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from random import Random
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import BLOCKS, NETWORK, Address, Pair, listen, lock
from crosswind.clusters.machine.capture import Capture
from crosswind.clusters.machine.host import accept
from crosswind.clusters.proxies.links import Link
from crosswind.clusters.proxies.network import Network
from crosswind.clusters.proxies.proxy import Connection, prepare
from crosswind.clusters.proxies.socket_watch.bypasses import Bypasses
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.socket_watch.outside_calls import Strangers
from crosswind.clusters.proxies.socket_watch.owners import Owners, sockets_of
from crosswind.clusters.proxies.socket_watch.sockets import inode_of
from crosswind.clusters.proxies.taps import Taps

# The last number of a node's public address is that of its real address plus this offset.
PUBLIC = 100
# The most connections that are accepted at a time.
BATCH = 128

# {node: {port's name: address}}
Book = dict[str, dict[str, Address]]
# {node: {port's name: number}}
Ports = Mapping[str, Mapping[str, int]]
# The caller that is no node.
CLIENT = "client"


class Route:
    """All connections from one node to another, on any port."""

    def __init__(self) -> None:
        self.connections: dict[Connection, None] = {}

    def close(self) -> None:
        for connection in list(self.connections):
            connection.reset()


class Routes(Network):
    """Links between all pairs of endpoints, for connections whose caller is identified only after `accept`."""

    _round_trip_timeout_s = 3.0

    def __init__(
        self, ends: Sequence[str], *, delay_s: float, stall_limit_s: float, seed: int, taps: Taps | None
    ) -> None:
        self._ends = ends
        self._taps = taps
        self._stall_limit_s = stall_limit_s
        pairs = [(a, b) for a in ends for b in ends if a != b]
        self._links = {
            (a, b): Link(a, b, delay_s, Random(f"{seed}/links/{a}->{b}"), http2=False) for a, b in pairs
        }
        self._routes = {pair: Route() for pair in pairs}
        self._proxies = self._routes  # type: ignore[assignment]
        self._unlinked = Route()

    def carry(self, caller: socket.socket, source: str, node: str, server: Address, **options: Any) -> None:
        """Connect a caller to a node's server, over their link if they have one. `options` is passed to Connection."""
        is_linked = (source, node) in self._links
        if is_linked:
            there = self._links[source, node]
            back = self._links[node, source]
        else:
            # This link belongs to no pair, so no fault reaches it.
            there = back = Link(source, node, 0.0, Random(0), http2=False)
        route = self._routes.get((source, node), self._unlinked)
        connection = Connection(
            caller,
            server,
            there,
            back,
            lambda ended: route.connections.pop(ended, None),
            stall_limit_s=self._stall_limit_s,
            **options,
        )
        route.connections[connection] = None
        if self._taps and is_linked:
            connection.tap = self._taps.tap((source, node), connection.reset, connection)

    def still_harmed(self) -> list[str]:
        losing = self._taps.losing if self._taps else {}
        effects = {"reset": "loses replies", "close": "closes connections"}
        losing_links = [f"{caller}->{server} still {effects[fate]}" for caller, server, fate in losing]
        return [*super().still_harmed(), *losing_links]


class Doors(Routes):
    """The links between the nodes in one address block. Raises OSError if an address is already in use.

    block:         the number of the block of loopback addresses that this cluster has leased
    harmless:      the sockets whose traffic the system allows to bypass the links
    real, public:  the addresses at which each node listens, and the addresses to which other nodes connect
    members:       a function that returns {pid: node name} for all running processes
    delay_s:       the one-way delay between any two nodes
    stall_limit_s: how long a cut may stall a connection before the connection is reset
    taps:          the taps, for faults on requests and replies. If they are given, CLIENT has links too
    external:      {node: host} for servers that are already running
    anonymous:     the pairs (caller, server) whose connections do not come from the caller's public address
    binds_all:     the nodes that may bind their ports on all addresses. Their public ports get different numbers
    """

    def __init__(
        self,
        block: int,
        ports: Ports,
        members: Callable[[], Mapping[int, str]],
        harmless: Harmless,
        *,
        delay_s: float,
        stall_limit_s: float,
        seed: int,
        taps: Taps | None = None,
        external: Mapping[str, str] | None = None,
        anonymous: Collection[Pair] = (),
        binds_all: Collection[str] = (),
    ) -> None:
        self._anonymous = anonymous
        self._captures: dict[str, Capture] = {}
        external = dict(external or {})
        # Each node has two addresses in the block: it listens on the real one, and its proxy on the public one.
        real_hosts = _hosts(block, 0, ports)
        self._public_hosts = _hosts(block, PUBLIC, ports)
        # `real` and `public` are {node: {port's name: address}}.
        self.real = _book(real_hosts | external, ports)
        self.public = _book(self._public_hosts, ports)
        self._node_at = {host: node for node, host in (*real_hosts.items(), *self._public_hosts.items())}
        # The ends are the sites between which there are links.
        ends = [CLIENT, *self.real] if taps else list(self.real)
        super().__init__(ends, delay_s=delay_s, stall_limit_s=stall_limit_s, seed=seed, taps=taps)

        def node_processes() -> dict[int, str]:
            return {pid: name for pid, name in members().items() if name in self.real}

        # Watch the nodes' sockets: to identify callers, to find calls to outside servers ("strangers"), and to find
        # traffic between nodes that bypasses the links.
        self._owners = Owners(node_processes)
        # `strangers` shares this set, which is filled when the listeners are open.
        node_addresses: set[Address] = set()
        self.strangers = Strangers(node_processes, harmless, node_addresses)
        external_nodes = {address: node for node in external for address in self.real[node].values()}
        self._bypasses = Bypasses(self._owners, harmless, external_nodes)
        self._watching = None
        if len(self.real) > 1:  # A single node has no peer whose link it could bypass.
            self._watching = asyncio.create_task(self._bypasses.watch(self._has_fault))

        self._refusing_servers: set[Address] = set()  # servers that have refused a peer's address
        self._loop = asyncio.get_running_loop()
        self._listeners: dict[socket.socket, None] = {}
        try:
            for node, addresses in self.public.items():
                for port_name in addresses:
                    self._open(node, port_name, is_external=node in external, binds_all=node in binds_all)
                    node_addresses.update((addresses[port_name], self.real[node][port_name]))
        except OSError:
            self.close()
            raise

    def capture_between(self, nodes: Sequence[str], capture: Capture) -> None:
        self._captures = dict.fromkeys(nodes, capture)

    def bypasses(self) -> list[str]:
        if self._watching:
            self._bypasses.look(ended=True)
        return self._bypasses.seen()

    def doubts(self, pairs: Sequence[Pair]) -> dict[str, Any]:
        if all(CLIENT in pair for pair in pairs):  # a test may dial past the links on purpose
            return {}
        if bypasses := self.bypasses():
            return {"doubt": bypasses[0]}
        both_directions = (pair for a, b in pairs for pair in ((a, b), (b, a)))
        if not any(self._links[pair].has_carried for pair in both_directions):
            return {
                "doubt": "no byte of the nodes has ever crossed these links; give other nodes node.address"
            }
        return {}

    def _has_fault(self) -> bool:
        return any(link.harms() for link in self._links.values())

    def _open(self, node: str, port_name: str, *, is_external: bool, binds_all: bool) -> None:
        """Open the listener in front of one port of a node, and put its final address into `public`."""
        real = self.real[node][port_name]
        public_host, public_port = self.public[node][port_name]
        if is_external:
            listener = _listen_for_external((public_host, public_port))
        else:
            listen(real).close()  # this raises OSError if the node's own address is in use
            listener = listen((public_host, 0 if binds_all else public_port))
        self.public[node][port_name] = listener.getsockname()
        self._listeners[listener] = None
        self._loop.add_reader(listener, self._accept, listener, node, real)

    def _accept(self, listener: socket.socket, node: str, real: Address) -> None:
        """Accept all waiting connections, and identify their callers in one search.

        With a separate search for each connection, the proxy would fall behind on a busy host.
        """
        # {an accepted socket: (the caller's address, the address that it has called)}
        ends: dict[socket.socket, tuple[Address, Address]] = {}
        while len(ends) < BATCH:
            caller = accept(listener)
            if caller is None:
                break
            try:
                ends[caller] = caller.getpeername(), caller.getsockname()
            except OSError:  # it was reset
                caller.close()
        for caller, source in zip(ends, self._callers(list(ends.values())), strict=True):
            prepare(caller)
            self._carry(caller, source, node, real)

    def _carry(self, caller: socket.socket, source: str | None, node: str, real: Address) -> None:
        """Connect a caller to a node's real address. `source` is None if the caller could not be identified."""
        # The server normally sees the calling node's public address. With None, it sees the default source address.
        source_host = None
        if (source, node) not in self._anonymous and real not in self._refusing_servers:
            source_host = self._public_hosts.get(source or CLIENT)
        captured = None
        if node in self._captures and (source is None or source in self._captures):
            captured = self._captures[node].open(source or "", node, real[1])
        if source is None:
            source = self._peer_with_worst_faults(node)
        self.carry(
            caller,
            source,
            node,
            real,
            source_host=source_host,
            captured=captured,
            on_refused=lambda: self._refusing_servers.add(real),
        )

    def _callers(self, ends: Sequence[tuple[Address, Address]]) -> Iterator[str | None]:
        """Yield the node that opened each connection, or CLIENT; None if it has closed its socket, or is ending."""
        inodes = [inode_of(*pair) for pair in ends]
        # Only a search of all the nodes' files shows that none has a socket, and a database has thousands. So the
        # sockets of the test, which has started this process, are ruled out first.
        unknown_inodes = set(inodes) - sockets_of(os.getppid())
        owners = self._owners.find(unknown_inodes)
        # The last call of a killed node must not pass for a client's, since no fault or recording would then see it.
        unowned_inodes = unknown_inodes - set(owners)
        hidden_inodes = unowned_inodes if unowned_inodes and self._owners.is_any_ending() else set()
        for (source, target), inode in zip(ends, inodes, strict=True):
            source_host, _ = source
            if node := owners.get(inode) or self._node_at.get(source_host):
                yield node
            elif inode not in hidden_inodes and inode_of(source, target):
                # The socket was open during the search, so no node has it.
                yield CLIENT
            else:
                yield None

    def _peer_with_worst_faults(self, node: str) -> str:
        """Return the peer whose links to a node have the worst faults.

        An unidentified caller is treated as that peer, so that it cannot bypass a fault.
        """

        def severity(peer: str) -> tuple[bool, bool, float]:
            there = self._links[peer, node]
            back = self._links[node, peer]
            return "packets" in (there.cut, back.cut), there.cut is not None, there.extra_s

        return max((peer for peer in self._ends if peer != node), key=severity, default=CLIENT)

    def close(self) -> None:
        self.strangers.close()
        if self._watching:
            self._watching.cancel()
        for listener in self._listeners:
            self._loop.remove_reader(listener)
            listener.close()
        super().close()


def lease(make: Callable[[int], Doors]) -> tuple[int, Doors]:
    """Lease the first free block of addresses on which make(block) can open its listeners.

    Return (the lock's descriptor, the result of `make`). The lease lasts until that descriptor is closed everywhere.
    Raises ClusterError if no block is free.
    """
    reason = "other runs use them all"
    for block in range(BLOCKS):
        lock_fd = lock(block)
        if lock_fd is None:
            continue
        try:
            return lock_fd, make(block)
        except OSError as error:  # another program listens there
            reason = str(error)
            os.close(lock_fd)
    raise ClusterError(f"no addresses are free for the nodes: {reason}")


def _listen_for_external(address: Address) -> socket.socket:
    """Open a proxy listener with the external server's port number, or with any free port if that one is in use.

    The port is in use if the server has bound it on all addresses.
    """
    try:
        return listen(address)
    except OSError:
        return listen((address[0], 0))


def _hosts(block: int, first: int, ports: Ports) -> dict[str, str]:
    return {node: f"{NETWORK}.{block}.{first + number}" for number, node in enumerate(ports, 1)}


def _book(hosts: Mapping[str, str], ports: Ports) -> Book:
    return {
        node: {name: (hosts[node], port) for name, port in node_ports.items()}
        for node, node_ports in ports.items()
    }


def texts(book: Book) -> dict[str, dict[str, str]]:
    """Return {node: {port's name: "ip:port"}}."""
    return {
        node: {name: f"{host}:{port}" for name, (host, port) in addresses.items()}
        for node, addresses in book.items()
    }
