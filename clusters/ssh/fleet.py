"""Connects to the machines of one cluster, checks their abilities, and finds the addresses they use for each other."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from ipaddress import ip_address
from typing import TypeVar

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.netns.ends import CLIENTS
from crosswind.clusters.ssh import agent, bundle
from crosswind.clusters.ssh.connection import Connection
from crosswind.clusters.ssh.machine import Machine

# {what a machine may lack: what needs it}
ABILITIES = {
    "links": "faults of links",
    "disks": "the faults power-off, crash-point, disk and bit-rot",
    "clocks": "the fault clock",
    "hosts": 'network = "hosts": names of nodes, and daemons',
}

T = TypeVar("T")


class Fleet:
    """The connections to all machines of a cluster. Methods raise ClusterError.

    listen:  {node: the address that it binds}, after `meet`
    dialled: {node: the address that others dial}, after `meet`
    """

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self.token = secrets.token_hex(6)
        self.of = {node: Connection(machine, self.token) for node, machine in machines.items()}
        self.listen: dict[str, str] = {}
        self.dialled: dict[str, str] = {}
        self._callers: dict[str, dict[str, str]] = {}  # {node: {caller: its address, as the node sees it}}

    async def open(self) -> None:
        await asyncio.to_thread(bundle.code)
        await every(connection.open() for connection in self.of.values())

    async def close(self) -> None:
        await every(connection.close() for connection in self.of.values())

    async def each(self, ask: Callable[[str, Connection], Awaitable[T]]) -> dict[str, T]:
        """Call `ask(node, connection)` for all nodes concurrently, and return {node: result}."""
        return dict(zip(self.of, await every(ask(node, connection) for node, connection in self.of.items())))

    async def lacks(self, abilities: Collection[str]) -> dict[str, dict[str, str]]:
        """Return the abilities that each machine lacks, as {machine name: {ability: reason}}."""

        async def ask(_: str, machine: Connection) -> dict[str, str]:
            reasons = await every(
                machine.ask("lacks", timeout_s=60, ability=ability) for ability in abilities
            )
            return {ability: reason for ability, reason in zip(abilities, reasons) if reason}

        lacks_by_node = await self.each(ask)
        return {self.of[node].name: reasons for node, reasons in lacks_by_node.items()}

    async def meet(self, ports: Mapping[str, Collection[int]]) -> None:
        """Check that the harness and all machines can reach every node, and record their source addresses.

        The test connections use the nodes' ports, which must be free. The addresses of the SSH connections cannot be
        used instead, because behind a jump host or NAT they belong to other machines.
        """
        # Each agent listens at its node's address in `listen`. The callers connect to the one in `dialled`, which
        # differs behind NAT.
        await self._choose_addresses()
        bound_ports = await self.each(
            lambda node, connection: connection.ask(
                "listen", address=self.listen[node], ports=list(ports[node])
            )
        )

        async def call(caller: str, node: str) -> None:
            """Let a node, or the harness (CLIENTS), connect to a node's ports. Raises ClusterError if it cannot."""
            address = self.dialled[node]
            target = self.of[node]
            if caller == CLIENTS:
                caller_name = "the harness"
                failure = await agent.call(self.token, caller, address, bound_ports[node])
            else:
                caller_name = self.of[caller].name
                failure = await self.of[caller].ask(
                    "call", timeout_s=120, caller=caller, address=address, ports=bound_ports[node]
                )
            if failure:
                raise ClusterError(
                    f"{caller_name} cannot reach {target.name} ({failure});"
                    f" open that port{_address_advice(target, 'or')}"
                )

        await every(
            call(caller, node) for caller in (CLIENTS, *self.of) for node in self.of if caller != node
        )

        # If the harness' call came from one of a machine's own addresses, the harness runs on that machine.
        self._callers = await self.each(lambda _, connection: connection.ask("callers"))
        for node, connection in self.of.items():
            if self._callers[node].get(CLIENTS) in connection.addresses:
                raise ClusterError(
                    f"{connection.name} is the machine that runs the harness, so it cannot be a node;"
                    " run the test from another machine"
                )

    async def _choose_addresses(self) -> None:
        """Fill in `dialled` and `listen`. Raises ClusterError if two machines have the same address."""
        self.dialled = await self.each(_resolve_address)
        for node, connection in self.of.items():
            address = self.dialled[node]
            # A machine behind NAT cannot bind the address that the others dial.
            self.listen[node] = address if address in connection.addresses else connection.facts["address"]
            for other_node in self.listen:
                if other_node != node and self.dialled[other_node] == address:
                    raise ClusterError(
                        f"{self.of[other_node].name} and {connection.name} have the same address {address}"
                        f"{_address_advice(connection)}"
                    )

    def addresses(self, node: str) -> dict[str, list[str]]:
        """Return {sender: the source addresses that `node` may see on its packets}. A sender is a node or CLIENTS.

        Interface addresses that several machines have, such as the address of Docker's bridge, are left out.
        """
        owner_counts = Counter(address for connection in self.of.values() for address in connection.addresses)
        # {sender: the source address of its test call in `meet`}. If the harness has made no test call, the source
        # address of the SSH connection stands in for the harness' address.
        observed = {CLIENTS: self.of[node].facts["ssh_from"], **self._callers[node]}

        # If SSH arrives from one of the machines, that is a jump host, and the harness' address is unknown.
        sources: dict[str, list[str]] = {CLIENTS: []}
        is_from_jump_host = CLIENTS not in self._callers[node] and observed[CLIENTS] in owner_counts
        if not is_from_jump_host and observed[CLIENTS]:
            sources[CLIENTS] = [observed[CLIENTS]]

        for peer, connection in self.of.items():
            if peer != node:
                unique_addresses = [address for address in connection.addresses if owner_counts[address] == 1]
                candidates = [self.dialled[peer], observed.get(peer), *unique_addresses]
                sources[peer] = list(dict.fromkeys(address for address in candidates if address))
        return sources

    def confusion(self) -> str:
        """Return an error message if some machine sees two senders at the same source address, or else ""."""
        names = {CLIENTS: "the harness"} | {node: connection.name for node, connection in self.of.items()}
        for node in self.of:
            senders: dict[str, str] = {}
            for peer, addresses in self.addresses(node).items():
                for address in addresses:
                    first_sender = senders.setdefault(address, peer)
                    if first_sender != peer:
                        both = (
                            f"both {names[first_sender]} and {names[peer]} reach {names[node]} from {address}"
                        )
                        return f"network faults need an address for each machine, but {both}"
        return ""


async def every(steps: Iterable[Awaitable[T]]) -> list[T]:
    """Run all steps concurrently, and return their results.

    The first error is raised only after all steps have ended, so that none keeps running unnoticed.
    """
    results = await asyncio.gather(*steps, return_exceptions=True)
    for error in results:
        if isinstance(error, BaseException):
            raise error
    return [result for result in results if not isinstance(result, BaseException)]


def refusal(lacks: Mapping[str, Mapping[str, str]], needed: Sequence[str]) -> str:
    """Return a line about the first needed ability that some machine lacks, or "" if none is lacking.

    lacks: {machine: {ability: why the machine lacks it}}
    """
    for ability in needed:
        for name, reasons in lacks.items():
            if ability in reasons:
                return f"{name} does not allow {ABILITIES[ability]}: {reasons[ability]}"
    return ""


async def _resolve_address(_: str, connection: Connection) -> str:
    """Return the IPv4 address at which the clients and the other machines reach a machine."""
    if not connection.facts["address"]:
        raise ClusterError(f"{connection.name} has no IPv4 address; give it one")
    try:
        address = await asyncio.to_thread(
            socket.gethostbyname, connection.machine.address or connection.facts["address"]
        )
    except (OSError, UnicodeError):
        raise ClusterError(
            f"{connection.name}: {connection.machine.address} has no IPv4 address{_address_advice(connection)}"
        ) from None
    if ip_address(address).is_loopback:
        raise ClusterError(
            f"{connection.name}: other machines cannot reach {address}{_address_advice(connection)}"
        )
    return address


def _address_advice(connection: Connection, conjunction: str = "") -> str:
    """Return the end of an error message, which tells the user how to give a machine's address."""
    separator = f", {conjunction}" if conjunction else ";"
    return f"{separator} give an address that all machines can reach, as in {connection.name}=10.0.0.1"
