"""The shaper's request handlers. Requests arrive through machine/pipe.py."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.netns.ends import CLIENTS, End
from crosswind.clusters.netns.shaper.connections import Connections
from crosswind.clusters.netns.shaper.link import EXACT, Link
from crosswind.clusters.netns.shaper.namespace import Namespace
from crosswind.clusters.netns.shaper.probes import round_trip_ms
from crosswind.clusters.netns.shaper.queues import Packet, Queues
from crosswind.clusters.netns.shaper.rules import Spared, Table, rules_for

FIRST_QUEUE = 25000
# The kernel tells the age of data in ticks of up to this length.
TICK_MS = 10
PING_MARGIN_S = 2.0
NEEDS = (
    "network faults need Linux 5.13 or later with the modules nf_tables, nft_reject_inet,"
    " nfnetlink_queue and nft_queue (or nft_compat and xt_NFQUEUE), and the capabilities SYS_ADMIN,"
    " NET_ADMIN and NET_RAW"
)

Pairs = list[list[str]]


class _Entered:
    """A link endpoint, with the rules and queues that the shaper has installed in its network namespace."""

    def __init__(self, name: str, end: End, namespace: Namespace) -> None:
        self.end = end
        self.namespace = namespace
        self.connections = Connections(namespace)
        self.queues = Queues(namespace, list(end.addresses))
        try:
            self.table = Table(namespace)
        except (PermissionError, FileExistsError):
            raise ClusterError(
                f"{name} already has another network fault, or the capability NET_ADMIN is missing"
            ) from None
        self.queues.listen(FIRST_QUEUE - 1, Packet.accept, exact=False)
        self.queues.read()  # fails now, and not at the first fault, if the kernel has no queues

    def close(self) -> None:
        self.table.close()
        self.queues.close()
        self.connections.close()
        self.namespace.close()


class Shaper:
    """All links of one cluster. A link keeps its faults while the node at one of its ends is down."""

    def __init__(self) -> None:
        self._seed = 0
        self._delay_s = 0.0
        self._places: dict[str, End] = {}
        self._ends: dict[str, _Entered] = {}  # those with a namespace
        self._links: dict[tuple[str, str], Link] = {}
        self._queues: dict[str, int] = {}  # {end: the queue for packets from it}; the next is for those to it
        self._addresses: set[str] = set()
        self._spared: list[Spared] = []

    async def configure(self, seed: int, delay_ms: float) -> None:
        self._seed = seed
        self._delay_s = delay_ms / 1e3

    async def callers(self, node: str, port: int) -> list[int]:
        """Return the source ports of the connections to a node's port."""
        return self._ends[node].connections.to_port(port)

    async def spare(self, ports: list[list[int]]) -> None:
        """Exempt the TCP connections between these pairs of ports from later faults."""
        self._spared = [way for a, b in ports for way in (Spared(a, b), Spared(b, a))]

    async def move(self, ends: dict[str, dict[str, Any]], others: list[str]) -> None:
        self._places = now = {name: End(**end) for name, end in ends.items()}
        for name in [name for name, entered in self._ends.items() if entered.end != now.get(name)]:
            self._ends.pop(name).close()
        for name in [name for name in now if name not in self._ends]:
            self._queues.setdefault(name, FIRST_QUEUE + 2 * len(self._queues))
            try:
                self._enter(name, now[name])
            except OSError as error:
                raise ClusterError(f"cannot shape the packets of {name}: {error}; {NEEDS}") from None
        self._addresses = {*others, *(at for end in now.values() if end.namespace for at in end.addresses)}
        self._apply(self._ends)

    async def harm(self, links: Pairs, faults: dict[str, Any]) -> None:
        for a, b in links:
            self._link(a, b).harm(faults)
        self._apply(end for link in links for end in link)

    async def heal(self, links: Pairs, faults: list[str]) -> None:
        for a, b in links:
            self._link(a, b).heal(faults)
        self._apply(end for link in links for end in link)

    async def counts(self, links: Pairs, fault: str) -> list[dict[str, int]]:
        return [self._link(a, b).counts.get(fault, {}) for a, b in links]

    async def harmed(self) -> dict[str, list[str]]:
        return {f"{a}->{b}": list(link.faults) for (a, b), link in self._links.items() if link.faults}

    async def reset(self, node: str, peers: list[str], unpolled_s: float) -> dict[str, int]:
        """Reset a node's connections to these peers, and return {peer: number of reset connections}.

        unpolled_s: the time since the harness last requested the node's status. A client connection is counted only if
            it was used within that time, because the other connections may belong to the harness
        """
        counts = dict.fromkeys(peers, 0)
        names = {at: peer for peer in peers if peer in self._places for at in self._places[peer].addresses}
        unpolled_ms = 1e3 * unpolled_s - TICK_MS
        for address, idle_ms in (
            self._ends[node].connections.reset(names, self._spared) if node in self._ends else ()
        ):
            counts[names[address]] += names[address] != CLIENTS or idle_ms < unpolled_ms
        return counts

    async def round_trips_ms(self, links: Pairs) -> list[float | None]:
        pairs = list({frozenset(link) for link in links})
        trips = await asyncio.gather(*(self._round_trip_ms(*sorted(pair)) for pair in pairs))
        return [trips[pairs.index(frozenset(link))] for link in links]

    async def ping(self, node: str, peer: str, within_s: float) -> float | None:
        """Return the round-trip time in ms from a node to a peer's first address. Another shaper manages the peer."""
        return await round_trip_ms(self._ends[node].namespace, self._places[peer].addresses[0], within_s)

    async def _round_trip_ms(self, a: str, b: str) -> float | None:
        if a not in self._ends or b not in self._ends:
            return None
        within_s = self._link(a, b).delay_s + self._link(b, a).delay_s + PING_MARGIN_S
        source = self._ends[a].namespace
        addresses = self._ends[b].end.addresses
        # Containers may have addresses in networks that they do not share.
        for trip in asyncio.as_completed([round_trip_ms(source, address, within_s) for address in addresses]):
            trip_ms = await trip
            if trip_ms is not None:
                return trip_ms
        return None

    def _enter(self, name: str, end: End) -> None:
        if not end.namespace:
            return
        try:
            namespace = Namespace(end)
        except (FileNotFoundError, ProcessLookupError):
            if not end.container:
                raise
        else:
            self._ends[name] = _Entered(name, end, namespace)

    def _link(self, a: str, b: str) -> Link:
        if (a, b) not in self._links:
            polled = CLIENTS in (a, b)
            self._links[a, b] = Link(
                f"{self._seed}/{a}->{b}",
                0 if polled else self._delay_s,
                lambda port: a in self._ends and self._ends[a].connections.listens(port),
                polled=polled,
            )
        return self._links[a, b]

    def _apply(self, names: Iterable[str]) -> None:
        """Update the queues and rules of the named endpoints to match the current faults and delays."""
        for name in self._ends.keys() & set(names):
            here = self._ends[name]
            incoming: dict[int, End] = {}
            outgoing: dict[int, End] = {}
            for peer, there in self._places.items():
                ways = [(self._link(peer, name), self._queues[peer], incoming)]
                if there.published or not there.namespace:
                    ways.append((self._link(name, peer), self._queues[peer] + 1, outgoing))
                for link, queue, queued in ways:
                    if link.is_queued and peer != name:
                        here.queues.listen(queue, link.take, exact=not EXACT.isdisjoint(link.faults))
                        queued[queue] = there
            here.table.replace(rules_for(incoming, outgoing, self._addresses), self._spared)
