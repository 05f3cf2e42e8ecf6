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
        await every(it.open() for it in self.of.values())

    async def close(self) -> None:
        await every(it.close() for it in self.of.values())

    async def each(self, ask: Callable[[str, Connection], Awaitable[T]]) -> dict[str, T]:
        """Call `ask(node, connection)` for all nodes concurrently, and return {node: result}."""
        return dict(zip(self.of, await every(ask(node, it) for node, it in self.of.items())))

    async def lacks(self, abilities: Collection[str]) -> dict[str, dict[str, str]]:
        """Return the abilities that each machine lacks, as {machine name: {ability: reason}}."""

        async def ask(_: str, machine: Connection) -> dict[str, str]:
            whys = await every(machine.ask("lacks", timeout_s=60, ability=it) for it in abilities)
            return {ability: why for ability, why in zip(abilities, whys) if why}

        return {self.of[node].name: of for node, of in (await self.each(ask)).items()}

    async def meet(self, ports: Mapping[str, Collection[int]]) -> None:
        """Check that the harness and all machines can reach every node, and record their source addresses.

        The test connections use the nodes' ports, which must be free. The addresses of the SSH connections cannot be
        used instead, because behind a jump host or NAT they belong to other machines.
        """
        self.dialled = await self.each(_dialled)
        for node, it in self.of.items():
            self.listen[node] = (
                self.dialled[node] if self.dialled[node] in it.addresses else it.facts["address"]
            )
            if twin := next(
                (at for at in self.listen if at != node and self.dialled[at] == self.dialled[node]), ""
            ):
                raise ClusterError(
                    f"{self.of[twin].name} and {it.name} have the same address {self.dialled[node]}{_name_it(it)}"
                )
        bound = await self.each(
            lambda node, it: it.ask("listen", address=self.listen[node], ports=list(ports[node]))
        )

        async def call(caller: str, node: str) -> None:
            address = self.dialled[node]
            it = self.of[node]
            if caller == CLIENTS:
                who = "the harness"
                why = await agent.call(self.token, caller, address, bound[node])
            else:
                who = self.of[caller].name
                why = await self.of[caller].ask(
                    "call", timeout_s=120, caller=caller, address=address, ports=bound[node]
                )
            if why:
                raise ClusterError(
                    f"{who} cannot reach {it.name} ({why}); open that port{_name_it(it, 'or')}"
                )

        await every(
            call(caller, node) for caller in (CLIENTS, *self.of) for node in self.of if caller != node
        )
        self._callers = await self.each(lambda _, it: it.ask("callers"))
        for node, it in self.of.items():
            if self._callers[node].get(CLIENTS) in it.addresses:
                raise ClusterError(
                    f"{it.name} is the machine that runs the harness, so it cannot be a node;"
                    " run the test from another machine"
                )

    def addresses(self, node: str) -> dict[str, list[str]]:
        """Return {sender: the source addresses that `node` may see on its packets}. A sender is a node or CLIENTS.

        Interface addresses that several machines have, such as the address of Docker's bridge, are left out.
        """
        owners = Counter(address for it in self.of.values() for address in it.addresses)
        seen = {CLIENTS: self.of[node].facts["ssh_from"], **self._callers[node]}
        known = {
            peer: [self.dialled[peer], seen.get(peer), *(at for at in it.addresses if owners[at] == 1)]
            for peer, it in self.of.items()
            if peer != node
        }
        if CLIENTS in self._callers[node] or seen[CLIENTS] not in owners:
            known[CLIENTS] = [seen[CLIENTS]]
        return {CLIENTS: []} | {
            peer: list(dict.fromkeys(filter(None, found))) for peer, found in known.items()
        }

    def confusion(self) -> str:
        """Return an error message if some machine sees two senders at the same source address, or else ""."""
        names = {CLIENTS: "the harness"} | {node: it.name for node, it in self.of.items()}
        for node in self.of:
            senders: dict[str, str] = {}
            for peer, addresses in self.addresses(node).items():
                for address in addresses:
                    other = senders.setdefault(address, peer)
                    if other != peer:
                        both = f"both {names[other]} and {names[peer]} reach {names[node]} from {address}"
                        return f"network faults need an address for each machine, but {both}"
        return ""


async def every(steps: Iterable[Awaitable[T]]) -> list[T]:
    """Run all steps concurrently, and return their results.

    The first error is raised only after all steps have ended, so that none keeps running unnoticed.
    """
    done = await asyncio.gather(*steps, return_exceptions=True)
    for error in done:
        if isinstance(error, BaseException):
            raise error
    return [it for it in done if not isinstance(it, BaseException)]


def refusal(lacks: Mapping[str, Mapping[str, str]], needed: Sequence[str]) -> str:
    """Return a line about the first needed ability that some machine lacks, or "" if none is lacking.

    lacks: {machine: {ability: why the machine lacks it}}
    """
    said = (
        f"{name} does not allow {ABILITIES[it]}: {of[it]}"
        for it in needed
        for name, of in lacks.items()
        if it in of
    )
    return next(said, "")


async def _dialled(_: str, it: Connection) -> str:
    if not it.facts["address"]:
        raise ClusterError(f"{it.name} has no IPv4 address; give it one")
    try:
        address = await asyncio.to_thread(socket.gethostbyname, it.machine.address or it.facts["address"])
    except (OSError, UnicodeError):
        raise ClusterError(f"{it.name}: {it.machine.address} has no IPv4 address{_name_it(it)}") from None
    if ip_address(address).is_loopback:
        raise ClusterError(f"{it.name}: other machines cannot reach {address}{_name_it(it)}")
    return address


def _name_it(it: Connection, word: str = "") -> str:
    return f"{', ' + word if word else ';'} give an address that all machines can reach, as in {it.name}=10.0.0.1"
