"""Runs any system as local processes, with a separate virtual host for each node (netns/hosts/)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from functools import partial
from ipaddress import ip_address
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.netns.hosts.boot import Host
from crosswind.clusters.netns.hosts.client_host import enter_command
from crosswind.clusters.netns.hosts.switch import Switch
from crosswind.clusters.netns.hosts.unix_sockets import UnixSockets
from crosswind.clusters.netns.network import BETWEEN_NODES, WITH_CLIENTS, HasNetwork, Network
from crosswind.clusters.process.supervised import Supervised
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.user.backends.local import DELAY_S, SystemCluster
from crosswind.system.interface import Address, Node


class HostsCluster(HasNetwork, SystemCluster):
    """A cluster with one host for each node. The process that uses the cluster must run on the clients' host.

    With links=False, there is no delay between the nodes.
    """

    capabilities = Supervised.capabilities | BETWEEN_NODES | WITH_CLIENTS | {"points"}
    bind_hint = ""

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], **how: Any) -> None:
        super().__init__(system, seed, nodes, **how | {"clients": True})
        self._is_scripted = self.traps is not None
        if not self.description.parts:  # the replicas of a database keep their connections untouched
            self.traps = None
            if self.decryption.links:
                raise ClusterError(
                    'on hosts, decrypt needs a system with `roles`; add roles, or use network="proxies"'
                )
        self._fault_free_addresses: Facts = {}
        self._switch = Switch()
        self._watching: asyncio.Task[None] | None = None

    async def _connect(self) -> Facts:
        """Create the hosts' network and its packet shaper, and return {"real": addresses, "public": addresses}.

        The addresses are {node: {port's name: "ip:port"}}. Here a node binds the same address that others dial.
        """
        delay_ms = DELAY_S * 1e3 if self._has_links else 0.0
        shaper = asyncio.create_task(Network.start(self._seed, delay_ms=delay_ms, ended=self._fail))
        try:
            await asyncio.sleep(0)  # This lets the shaper's process start while we create the network.
            self._switch.open(self.nodes)
        finally:
            self._network = await shaper
        await self._network.ask("set_delays", delays_s=self.clouds.delays_s())
        await self._network.move(self._switch.ends)
        await self._ask("open_processes")

        # A scripted test also gets relays. Through their addresses, it can reach the nodes without meeting any fault.
        if self._is_scripted:
            self._network.seen_within_s = 0.0  # a script causes its traffic only after a fault has begun
            self._fault_free_addresses = await self._open_relays()
        elif self.raft_recorder:
            await self._open_relays()

        # Watch for Unix sockets between nodes, which no fault reaches, unless the user has declared them harmless.
        harmless = self.description.harmless
        self._harmless = Harmless(
            [harmless] if isinstance(harmless, str) else list(harmless), self.layout.ports
        )
        private_directories = [self._data_dir / name for name in self.nodes]
        self._sockets = UnixSockets(self._switch.unix_tables, private_directories, self._harmless.unix)
        self._watching = asyncio.create_task(self._sockets.watch())

        addresses = {
            name: {port: f"{self._switch.ends[name].addresses[0]}:{number}" for port, number in ports.items()}
            for name, ports in self.layout.ports.items()
        }
        return {"real": addresses, "public": addresses}

    async def _open_relays(self) -> Facts:
        ends = {name: asdict(end) for name, end in self._switch.ends.items()}
        return await self._ask(
            "open_relays", tapped=bool(self.traps), ends=ends, ports=dict(self.layout.ports), seed=self._seed
        )

    async def stop(self) -> None:
        if self._watching:
            self._watching.cancel()
        try:
            await super().stop()
        finally:
            network = self._network
            self._network = None
            if network:
                await network.close()
            self._switch.close()

    async def _spawn_arguments(self, name: str, command: Sequence[str]) -> Facts:
        disk_namespaces = [await self._disks.namespace(name)] if self._disks else []
        host = Host(
            name,
            joins=[self._switch.ends[name].namespace, *disk_namespaces],
            directory=str(self._peer_nodes[name].directory),
            tmp=str(self._data_dir / f"{name}.tmp"),
            hidden=[str(self._data_dir / other) for other in self.nodes if other != name],
        )
        return {"argv": command, "host": asdict(host)}

    def node(self, name: str) -> Node:
        """Return a node. In a scripted test, the node has addresses that no fault affects."""
        node = super().node(name)
        addresses = {
            port: Address(text) for port, text in self._fault_free_addresses.get(name, node.address).items()
        }
        return replace(node, address=addresses)

    def how_to_reach(self) -> list[str]:
        hint = f"These addresses are in a network of their own. For a shell there: {enter_command()}"
        return [*super().how_to_reach(), hint]

    def _client_nodes(self) -> Mapping[str, Node]:
        return self._direct_nodes

    async def _ask_if_leader(self, name: str) -> bool | None:
        return await self._shaper.poll(name, partial(super()._ask_if_leader, name))

    async def _ready(self, node: Node) -> bool:
        """Return whether a node is ready. If a fault separates it from the clients, dial it from its own host."""
        ask = partial(super()._ready, node)
        if isinstance(self._descriptions[node.name].ready, str):
            return await ask()
        ready = await self._shaper.poll(node.name, ask)
        if ready is not None:
            return ready
        # This raises OSError if a port is closed.
        await asyncio.to_thread(self._switch.dial, node.name, self.layout.ports[node.name].values())
        return True

    async def bypasses(self) -> list[str]:
        self._sockets.look()
        return list(self._sockets.seen.values())

    async def unwatched(self) -> list[str]:
        """Return a warning for each undeclared TCP port that other hosts can reach.

        Packet faults affect the traffic on such a port, but no relay sees its exchanges.
        """
        from crosswind.clusters.relays import RELAY_PORTS  # It is imported late, because it imports pyroute2.

        warnings: list[str] = []

        def check_host(name: str) -> None:
            bound_addresses = (listener.local for listener in sockets.tcp(sockets.LISTENING))
            for port in sorted({port for host, port in bound_addresses if not ip_address(host).is_loopback}):
                # Skip the relays' own ports, the node's declared ports, and those that the user calls harmless.
                if port in RELAY_PORTS or self._harmless.names(name, port) or self._harmless.tcp(name, port):
                    continue
                remedy = f'add it to its ports, or declare harmless = ("tcp:{port}",)'
                warnings.append(f"{name} listens at port {port}, which is not watched; {remedy}")

        for name in self.nodes:
            await asyncio.to_thread(self._switch.on_host, name, partial(check_host, name))
        return warnings

    async def still_harmed(self) -> list[str]:
        return [*await super().still_harmed(), *await self._shaper.still_harmed()]
