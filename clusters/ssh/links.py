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
        self._local_ends = {
            node: End("/proc/self/ns/net", connection.addresses) for node, connection in fleet.of.items()
        }
        self._longest_delay_s = 0.0

    async def open(self, seed: int) -> None:
        """Configure the shapers, and exempt the existing SSH connections from faults.

        That includes those between machines, since one machine may be the jump host of another.
        """
        # `follow` tells each shaper the addresses of the other machines.
        await every(
            [
                self.follow(),
                *(self._ask_shaper(node, "configure", seed=seed, delay_ms=0) for node in self._local_ends),
            ]
        )

        async def ssh_ports(node: str) -> list[tuple[int, int]]:
            """Return (the caller's port, the server's port) of each SSH connection to this node's machine."""
            port = self._fleet.of[node].facts["ssh_port"]
            return [
                (caller, port) for caller in await self._ask_shaper(node, "callers", node=node, port=port)
            ]

        ports = [pair for pairs in await every(map(ssh_ports, self._local_ends)) for pair in pairs]
        await every(self._ask_shaper(node, "spare", ports=ports) for node in self._local_ends)

    async def follow(self) -> None:
        """Tell each shaper the addresses that the other machines have now."""

        async def move(node: str) -> None:
            ends = {peer: End("", addresses) for peer, addresses in self._fleet.addresses(node).items()}
            ends[node] = self._local_ends[node]
            await self._ask_shaper(
                node, "move", ends={name: asdict(end) for name, end in ends.items()}, others=[]
            )

        await every(map(move, self._local_ends))

    async def ask(self, verb: str, **arguments: Any) -> Any:
        """Pass a request on to the shapers that it concerns, and combine their answers.

        verb: the kind of request. "harm" starts faults, "heal" ends them, and "harmed" lists the active ones
        """
        if verb == "reset":
            return await self._ask_shaper(arguments["node"], verb, **arguments)
        if verb == "harmed":
            return await self._active_faults()
        links = arguments["links"]
        if verb == "round_trips_ms":
            return await every(map(self._ping, links))
        if verb == "counts":
            return await self._counts(links, arguments["fault"])

        # The request is `harm`, with {fault: setting}, or `heal`, with a list of faults.
        faults = arguments["faults"]
        if verb == "harm" and "delay" in faults:
            # `_ping` needs this to know how long to wait for an answer.
            extra_ms, jitter_ms = faults["delay"]
            self._longest_delay_s = max(self._longest_delay_s, (extra_ms + jitter_ms) / 1e3)
        # Different faults on one link may be injected at different ends, so each fault is sent by itself.
        requests = []
        for fault in faults:
            single_fault = {fault: faults[fault]} if verb == "harm" else [fault]
            for node, node_links in _by_shaper(links, fault).items():
                requests.append(self._ask_shaper(node, verb, links=node_links, faults=single_fault))
        return await every(requests)

    async def _active_faults(self) -> dict[str, list[str]]:
        """Return {link: its active faults}, from all shapers."""
        faults_by_link: dict[str, list[str]] = {}
        for reply in await every(self._ask_shaper(node, "harmed") for node in self._local_ends):
            for link, faults in reply.items():
                faults_by_link.setdefault(link, []).extend(faults)
        return faults_by_link

    async def _counts(self, links: Sequence[Pair], fault: str) -> list[Facts]:
        links_by_node = _by_shaper(links, fault)
        replies = await every(
            self._ask_shaper(node, "counts", links=node_links, fault=fault)
            for node, node_links in links_by_node.items()
        )
        counts: dict[Pair, Facts] = {}
        for node_links, reply in zip(links_by_node.values(), replies):
            counts.update(zip(node_links, reply))
        return [counts[sender, receiver] for sender, receiver in links]

    async def _ping(self, link: Pair) -> Any:
        node, peer = link
        if node == CLIENTS:  # The harness' machine has no shaper, so the ping starts at the other end.
            node, peer = peer, node
        if not self._fleet.addresses(node)[peer]:
            return None
        return await self._ask_shaper(
            node, "ping", node=node, peer=peer, within_s=2 * self._longest_delay_s + PING_MARGIN_S
        )

    async def _ask_shaper(self, node: str, request: str, /, **arguments: Any) -> Any:
        return await self._fleet.of[node].ask(
            "links", timeout_s=ANSWERS_WITHIN_S, do=request, arguments=arguments
        )


def _by_shaper(links: Sequence[Pair], fault: str) -> dict[str, list[Pair]]:
    """Group the links by the node whose shaper must inject `fault`. The harness' machine has no shaper."""
    links_by_node: dict[str, list[Pair]] = {}
    for sender, receiver in links:
        at_sender = receiver == CLIENTS or (fault in AT_SENDER and sender != CLIENTS)
        links_by_node.setdefault(sender if at_sender else receiver, []).append((sender, receiver))
    return links_by_node
