"""Relays (proxies) for nodes that run on virtual hosts. They let scripts inject faults into single exchanges.

A relay inspects each connection with a tap (proxies/taps.py). The relay listens on the same host as its server. So the
connection between the hosts is still a real one, and packet faults affect it.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from random import Random

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import namespaces
from crosswind.clusters.machine.addresses import Address, listen
from crosswind.clusters.machine.capture import Capture, Captured
from crosswind.clusters.machine.host import accept
from crosswind.clusters.netns.ends import CLIENTS, End
from crosswind.clusters.netns.hosts.redirects import redirect, stand_in
from crosswind.clusters.proxies.links import Link
from crosswind.clusters.proxies.listeners import Ports
from crosswind.clusters.proxies.proxy import Connection, prepare
from crosswind.clusters.proxies.taps import Taps

# Above the ports that the kernel hands out, and unusual for servers.
RELAY_PORTS = range(64_100, 65_000)


class Relays:
    """The relays for all ports. They run until the current thread's event loop ends.

    They switch that thread between the network namespaces of the hosts.

    taps:   if None, connections between hosts are intercepted only after `capture_between`
    direct: {node: {port name: address}}. Each address is on the clients' loopback interface, and bypasses all faults
    """

    def __init__(self, ends: Mapping[str, End], ports: Ports, taps: Taps | None) -> None:
        """Open the direct addresses, and the relays if there are taps. Raises ClusterError.

        ends:  {name: its network namespace and addresses}, for each node and for the clients
        ports: {node: {port name: number}}
        """
        self._ends = ends
        self._taps = taps
        self._ports = ports
        self._captures: dict[str, Capture] = {}
        self._callers = {end.addresses[0]: name for name, end in ends.items()}
        self._connections: set[Connection] = set()
        self.direct = {
            node: {name: self._open_direct(node, port) for name, port in node_ports.items()}
            for node, node_ports in ports.items()
        }
        if taps:
            self._intercept(ports)

    def capture_between(self, nodes: Sequence[str], capture: Capture) -> None:
        """Copy the traffic of all later connections between these nodes. Raises ClusterError."""
        self._captures = dict.fromkeys(nodes, capture)
        if not self._taps:
            self._intercept(nodes)

    def _intercept(self, nodes: Iterable[str]) -> None:
        try:
            for node in nodes:
                self._open(node, set(self._ports[node].values()))
        except OSError as error:
            raise ClusterError(
                f"exchanges between hosts cannot be watched ({error}); use the proxies, or try"
                " `sudo modprobe -a nft_chain_nat nft_nat nft_redir nft_socket`"
            ) from None

    def _open_direct(self, node: str, port: int) -> str:
        namespaces.join(self._ends[CLIENTS].namespace)
        listener = listen(("127.0.0.1", 0))
        server = (self._ends[node].addresses[0], port)
        asyncio.get_running_loop().add_reader(listener, self._accept, listener, node, server)
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def _open(self, node: str, ports: set[int]) -> None:
        namespaces.join(self._ends[node].namespace)
        host = self._ends[node].addresses[0]
        free_ports = (port for port in RELAY_PORTS if port not in ports)
        relays = dict(zip(ports, free_ports, strict=False))  # {server's port: its relay's port}
        for port, relay_port in relays.items():
            listener = listen((host, relay_port))
            asyncio.get_running_loop().add_reader(listener, self._accept, listener, node, (host, port))
        if relays and self._taps:
            redirect(relays, self._callers)
        elif relays:
            peers = [address for address, name in self._callers.items() if name in self._captures]
            redirect(relays, peers, only_callers=True)

    def _accept(self, listener: socket.socket, node: str, server: Address) -> None:
        """Accept a connection for a node, and relay it to the node's server."""
        caller = accept(listener)
        if caller is None:
            return
        try:
            address = caller.getpeername()[0]
        except OSError:  # it was reset
            caller.close()
            return

        pair = (self._callers.get(address, address), node)
        is_captured = all(end in self._captures for end in pair)
        captured = self._captures[node].open(*pair, server[1]) if is_captured else None
        connection = relay(caller, address, server, self._ends[node], self._connections, captured)
        # A connection from an unknown address, such as a direct one, is relayed without being inspected.
        if self._taps and address in self._callers:
            connection.tap = self._taps.tap(pair, connection.reset, connection)


def relay(
    caller: socket.socket,
    address: str,
    server: Address,
    end: End,
    connections: set[Connection],
    captured: Captured | None,
) -> Connection:
    """Connect a caller from `address` to a server in the namespace of `end`. `connections` has it while it is open."""
    prepare(caller)
    # A Connection needs a link for each direction. One link without delay or faults serves for both, because
    # delays and faults between hosts are applied to the packets, outside of the relay.
    link = Link(address, server[0], 0.0, Random(0), http2=False)
    connection = Connection(
        caller,
        server,
        link,
        link,
        connections.discard,
        source_host=stand_in(address),  # A loopback address that represents the caller.
        new_socket=partial(_socket_on, end.namespace),
        captured=captured,
    )
    connections.add(connection)
    return connection


def _socket_on(namespace: str) -> socket.socket:
    namespaces.join(namespace)
    return socket.socket()
