"""The virtual network between hosts. One bridge connects the namespaces of all nodes and of the clients."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import namespaces
from crosswind.clusters.netns.ends import CLIENTS, End
from crosswind.clusters.netns.hosts import client_host

INTERFACE = "eth0"
SUBNET = "10.77.0"
# No host has this address. Many servers choose their own address by the default route.
GATEWAY = f"{SUBNET}.254"
_NUD_PERMANENT = 0x80
# The last part of the clients' address. The nodes are numbered from 1.
_CLIENTS_NUMBER = 100


class Switch:
    """The network between the hosts. It exists until `close` or until this process exits, even while nodes are down.

    ends: {node name or CLIENTS: the namespace and address of that host}
    unix_tables: {node: a file descriptor for its /proc/net/unix}
    """

    def __init__(self) -> None:
        self.ends: dict[str, End] = {}
        self.unix_tables: dict[str, int] = {}
        self._open_fds: list[int] = []

    def open(self, nodes: Sequence[str]) -> None:
        """Create a network that connects the hosts of these nodes and the clients' host. Raises ClusterError."""
        from pyroute2 import NetlinkError

        if not client_host.is_inside():
            raise ClusterError(
                "the nodes' hosts can be reached only from inside their network;"
                " put `crosswind shell --` before the command"
            )
        try:
            self._claim()
            _in_new_thread(partial(self._wire, nodes))
        except (OSError, NetlinkError) as error:
            raise ClusterError(
                f"the hosts cannot be connected: {error}; try `sudo modprobe -a veth bridge`"
            ) from None
        client_host.publish({name: end.addresses[0] for name, end in self.ends.items()})

    def close(self) -> None:
        """Remove the network. Idempotent."""
        if self.ends:
            _in_new_thread(_unplug)
            self.ends = {}
        while self._open_fds:
            os.close(self._open_fds.pop())

    def dial(self, node: str, ports: Iterable[int]) -> None:
        """Connect to a node's ports from inside its own namespace, so that no network fault applies. Raises OSError."""

        def connect() -> None:
            for port in ports:
                socket.create_connection((self.ends[node].addresses[0], port), timeout=1).close()

        self.on_host(node, connect)

    def on_host(self, name: str, work: Callable[[], None]) -> None:
        """Call a function in the network of a node, or of the clients."""

        def join_and_work() -> None:
            namespaces.join(self.ends[name].namespace)
            work()

        _in_new_thread(join_and_work)

    def _claim(self) -> None:
        """Reserve the clients' host for this cluster by binding an abstract Unix socket.

        A second cluster in the same network namespace cannot bind the same name.
        """
        with socket.socket(socket.AF_UNIX) as claim:
            try:
                claim.bind("\0crosswind-hosts")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                raise ClusterError(
                    "another cluster runs on these hosts; end it first,"
                    " or combine the two systems into one system with `roles`"
                ) from None
            self._open_fds.append(claim.detach())

    def _keep_open(self, file: str = "ns/net") -> int:
        """Open a file in /proc/thread-self, and return its descriptor. The open file keeps its namespace alive."""
        self._open_fds.append(os.open(f"/proc/thread-self/{file}", os.O_RDONLY))
        return self._open_fds[-1]

    def _wire(self, nodes: Sequence[str]) -> None:
        """Create a namespace for each node and one for the bridge, and connect every host to the bridge."""
        from pyroute2 import IPRoute

        _unplug()  # An earlier cluster may have left its interface on the clients' host.
        # This thread starts in the clients' namespace, and then moves into each new one.
        namespace_fds = {CLIENTS: self._keep_open()}
        for name in nodes:
            client_host.new_network()
            namespace_fds[name] = self._keep_open()
            self.unix_tables[name] = self._keep_open("net/unix")

        # A host's number is the last part of its IP address and of its MAC address.
        numbers = {name: number for number, name in enumerate(nodes, 1)}
        numbers[CLIENTS] = _CLIENTS_NUMBER
        for name, number in numbers.items():
            self.ends[name] = End(f"/proc/{os.getpid()}/fd/{namespace_fds[name]}", (f"{SUBNET}.{number}",))

        # The bridge has a namespace of its own. A veth pair leads from there to each host.
        client_host.new_network()
        self._keep_open()
        with IPRoute(groups=0) as links:
            links.link("add", ifname="switch", kind="bridge", br_mcast_snooping=0, state="up")
            bridge = socket.if_nametoindex("switch")
            for name, number in numbers.items():
                peer = {"ifname": INTERFACE, "net_ns_fd": namespace_fds[name], "address": _mac(number)}
                links.link("add", ifname=f"port{number}", kind="veth", peer=peer, master=bridge, state="up")

        for name, number in numbers.items():
            namespaces.join(self.ends[name].namespace)
            _configure(number, [other for other in numbers.values() if other != number])


def _configure(number: int, others: Sequence[int]) -> None:
    """Set up the interface of this thread's host.

    number, others: the last part of this host's address, and of the other hosts' addresses
    """
    from pyroute2 import IPRoute

    index = socket.if_nametoindex(INTERFACE)
    with IPRoute(groups=0) as host:
        host.link("set", index=index, state="up")
        host.addr("add", index=index, address=f"{SUBNET}.{number}", prefixlen=24, broadcast=f"{SUBNET}.255")
        host.route("add", dst="0.0.0.0/0", gateway=GATEWAY)
        host.route("add", dst="224.0.0.0/4", oif=index, scope="link")  # multicast
        # The neighbours are entered by hand. The kernel limits the entries that ARP learns, for all namespaces
        # together, and drops packets beyond that limit.
        for other in others:
            host.neigh(
                "add", ifindex=index, dst=f"{SUBNET}.{other}", lladdr=_mac(other), state=_NUD_PERMANENT
            )


def _unplug() -> None:
    """Remove the interface of the clients' host. The kernel would remove it too, but too late for the next cluster."""
    from pyroute2 import IPRoute

    for index, name in socket.if_nameindex():
        if name == INTERFACE:
            with IPRoute(groups=0) as host:
                host.link("del", index=index)


def _mac(number: int) -> str:
    return f"02:77:00:00:00:{number:02x}"


def _in_new_thread(work: Callable[[], None]) -> None:
    """Call a function in a thread that may change its namespace, and in which pyroute2 may run its event loop."""
    with ThreadPoolExecutor(1, "switch") as thread:
        thread.submit(work).result()
