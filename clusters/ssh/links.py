"""The links between machines. Each machine runs a packet shaper, and each fault is injected by one of the shapers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.netns.ends import CLIENTS, End
from crosswind.clusters.netns.network import ANSWERS_WITHIN_S, Links
from crosswind.clusters.ssh.fleet import Fleet, every

# Only the sender knows whether a packet is a request or a reply.
AT_SENDER = ("lose-reply", "delay-request")
PING_MARGIN_S = 2.0


class MachineLinks(Links):
    """Presents the shapers of all machines as one, by passing each request on. `Fleet.meet` must have run."""

    def __init__(self, fleet: Fleet) -> None:
        super().__init__()
        self._fleet = fleet
        self._own = {node: End("/proc/self/ns/net", it.addresses) for node, it in fleet.of.items()}
        self._longest_s = 0.0  # of all delays so far

    async def open(self, seed: int) -> None:
        """Configure the shapers, and exempt the existing SSH connections from faults.

        That includes those between machines, since one machine may be the jump host of another.
        """
        await every(
            [self.follow(), *(self._at(node, "configure", seed=seed, delay_ms=0) for node in self._own)]
        )

        async def ssh_ports(node: str) -> list[tuple[int, int]]:
            port = self._fleet.of[node].facts["ssh_port"]
            return [(caller, port) for caller in await self._at(node, "callers", node=node, port=port)]

        ports = [pair for pairs in await every(map(ssh_ports, self._own)) for pair in pairs]
        await every(self._at(node, "spare", ports=ports) for node in self._own)

    async def follow(self) -> None:
        """Tell each shaper the addresses that the other machines have now."""

        async def move(node: str) -> None:
            ends = {peer: End("", known) for peer, known in self._fleet.addresses(node).items()}
            ends[node] = self._own[node]
            await self._at(node, "move", ends={name: asdict(end) for name, end in ends.items()}, others=[])

        await every(map(move, self._own))

    async def ask(self, verb: str, **arguments: Any) -> Any:
        if verb == "reset":
            return await self._at(arguments["node"], verb, **arguments)
        if verb == "harmed":
            harmed: dict[str, list[str]] = {}
            for link, faults in (
                it for of in await every(self._at(node, verb) for node in self._own) for it in of.items()
            ):
                harmed.setdefault(link, []).extend(faults)
            return harmed
        links = arguments["links"]
        if verb == "round_trips_ms":
            return await every(map(self._ping, links))
        if verb == "counts":
            return await self._counts(links, arguments["fault"])
        faults = arguments["faults"]
        if verb == "harm" and "delay" in faults:
            self._longest_s = max(self._longest_s, sum(faults["delay"]) / 1e3)
        return await every(
            self._at(node, verb, links=own, faults={fault: faults[fault]} if verb == "harm" else [fault])
            for fault in faults
            for node, own in _by_shaper(links, fault).items()
        )

    async def _counts(self, links: Sequence[Pair], fault: str) -> list[Facts]:
        shares = _by_shaper(links, fault)
        said = await every(self._at(node, "counts", links=own, fault=fault) for node, own in shares.items())
        counts = {link: of for own, counted in zip(shares.values(), said) for link, of in zip(own, counted)}
        return [counts[a, b] for a, b in links]

    async def _ping(self, link: Pair) -> Any:
        node, peer = sorted(link, key=CLIENTS.__eq__)
        if not self._fleet.addresses(node)[peer]:
            return None
        return await self._at(
            node, "ping", node=node, peer=peer, within_s=2 * self._longest_s + PING_MARGIN_S
        )

    async def _at(self, node: str, verb: str, /, **arguments: Any) -> Any:
        return await self._fleet.of[node].ask(
            "links", timeout_s=ANSWERS_WITHIN_S, do=verb, arguments=arguments
        )


def _by_shaper(links: Sequence[Pair], fault: str) -> dict[str, list[Pair]]:
    """Group the links by the node whose shaper must inject `fault`. The harness' machine has no shaper."""
    shares: dict[str, list[Pair]] = {}
    for a, b in links:
        at_sender = b == CLIENTS or (fault in AT_SENDER and a != CLIENTS)
        shares.setdefault(a if at_sender else b, []).append((a, b))
    return shares
