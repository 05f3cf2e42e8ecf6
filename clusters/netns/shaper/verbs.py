"""The shaper's request handlers. Requests arrive through machine/pipe.py."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.netns.ends import CLIENTS, End
from crosswind.clusters.netns.shaper.connections import Connections
from crosswind.clusters.netns.shaper.lag import LagMeter
from crosswind.clusters.netns.shaper.link import EXACT, Link
from crosswind.clusters.netns.shaper.namespace import Namespace
from crosswind.clusters.netns.shaper.probes import round_trip_ms
from crosswind.clusters.netns.shaper.queues import Packet, Queues
from crosswind.clusters.netns.shaper.rules import Spared, Table, rules_for

FIRST_QUEUE = 25000
# The kernel reports the age of data in ticks of up to this length.
TICK_MS = 10
PING_MARGIN_S = 2.0
NEEDS = (
    "network faults need Linux 5.13 or later with the modules nf_tables, nft_reject_inet,"
    " nfnetlink_queue and nft_queue (or nft_compat and xt_NFQUEUE), and the capabilities SYS_ADMIN,"
    " NET_ADMIN and NET_RAW"
)

Pairs = list[list[str]]


class _ShapedEnd:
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
        self._delays_s: dict[tuple[str, str], float] = {}
        self._ends: dict[str, End] = {}
        self._shaped_ends: dict[str, _ShapedEnd] = {}  # the ends that have a namespace
        self._links: dict[tuple[str, str], Link] = {}
        # {end: the number of the queue for packets from it}. The next number is for packets to it.
        self._queue_numbers: dict[str, int] = {}
        self._addresses: set[str] = set()
        self._spared: list[Spared] = []
        self._lag_meter: LagMeter | None = None

    async def configure(self, seed: int, delay_ms: float) -> None:
        self._seed = seed
        self._delay_s = delay_ms / 1e3

    async def set_delays(self, delays_s: list[tuple[str, str, float]]) -> None:
        """Give some links their own constant delay, as (sender, receiver, delay). Call this before the first `move`."""
        self._delays_s = {(sender, receiver): delay_s for sender, receiver, delay_s in delays_s}

    async def take_lag(self) -> list[tuple[int, int]]:
        """Return this process' stalls since the last call. The first call begins to measure them."""
        self._lag_meter = self._lag_meter or LagMeter()
        return self._lag_meter.take()

    async def callers(self, node: str, port: int) -> list[int]:
        """Return the source ports of the connections to a node's port."""
        return self._shaped_ends[node].connections.to_port(port)

    async def spare(self, ports: list[list[int]]) -> None:
        """Exempt the TCP connections between these pairs of ports from later faults."""
        self._spared = []
        for port, other_port in ports:
            self._spared += [Spared(port, other_port), Spared(other_port, port)]

    async def move(self, ends: dict[str, dict[str, Any]], others: list[str]) -> None:
        """Store the ends' current namespaces and addresses, and install the active faults in those namespaces.

        others: the addresses of the containers that are not ends of any link
        """
        self._ends = {name: End(**fields) for name, fields in ends.items()}
        for name, shaped_end in list(self._shaped_ends.items()):
            if shaped_end.end != self._ends.get(name):  # It has moved, or it is gone.
                self._shaped_ends.pop(name).close()

        for name, end in self._ends.items():
            if name in self._shaped_ends:
                continue
            # Each end has two queues, one for each direction, and keeps their numbers when it moves.
            self._queue_numbers.setdefault(name, FIRST_QUEUE + 2 * len(self._queue_numbers))
            try:
                self._enter(name, end)
            except OSError as error:
                raise ClusterError(f"cannot shape the packets of {name}: {error}; {NEEDS}") from None

        self._addresses = set(others)
        for end in self._ends.values():
            if end.namespace:
                self._addresses.update(end.addresses)
        self._update_rules(self._shaped_ends)

    async def harm(self, links: Pairs, faults: dict[str, Any]) -> None:
        for sender, receiver in links:
            self._link(sender, receiver).harm(faults)
        self._update_rules(end for link in links for end in link)

    async def heal(self, links: Pairs, faults: list[str]) -> None:
        for sender, receiver in links:
            self._link(sender, receiver).heal(faults)
        self._update_rules(end for link in links for end in link)

    async def counts(self, links: Pairs, fault: str) -> list[dict[str, int]]:
        return [self._link(sender, receiver).counts.get(fault, {}) for sender, receiver in links]

    async def harmed(self) -> dict[str, list[str]]:
        return {
            f"{sender}->{receiver}": list(link.faults)
            for (sender, receiver), link in self._links.items()
            if link.faults
        }

    async def reset(self, node: str, peers: list[str], unpolled_s: float) -> dict[str, int]:
        """Reset a node's connections to these peers, and return {peer: number of reset connections}.

        unpolled_s: the time since the harness last requested the node's status. A client connection is counted only if
            it was used within that time, because the other connections may belong to the harness
        """
        counts = dict.fromkeys(peers, 0)
        if node not in self._shaped_ends:
            return counts
        peer_by_address = {}
        for peer in peers:
            if peer in self._ends:
                peer_by_address.update(dict.fromkeys(self._ends[peer].addresses, peer))

        unpolled_ms = 1e3 * unpolled_s - TICK_MS  # The kernel's `idle_ms` may be wrong by one tick.
        for address, idle_ms in self._shaped_ends[node].connections.reset(peer_by_address, self._spared):
            peer = peer_by_address[address]
            may_belong_to_harness = peer == CLIENTS and idle_ms >= unpolled_ms
            if not may_belong_to_harness:
                counts[peer] += 1
        return counts

    async def round_trips_ms(self, links: Pairs) -> list[float | None]:
        """Return the round-trip time of each link. The two directions between two ends share one measurement."""
        pairs = list({frozenset(link) for link in links})
        trips_ms = await asyncio.gather(*(self._round_trip_ms(*sorted(pair)) for pair in pairs))
        return [trips_ms[pairs.index(frozenset(link))] for link in links]

    async def ping(self, node: str, peer: str, within_s: float) -> float | None:
        """Return the round-trip time in ms from a node to a peer's first address. Another shaper manages the peer."""
        return await round_trip_ms(self._shaped_ends[node].namespace, self._ends[peer].addresses[0], within_s)

    async def _round_trip_ms(self, a: str, b: str) -> float | None:
        if a not in self._shaped_ends or b not in self._shaped_ends:
            return None
        within_s = self._link(a, b).delay_s + self._link(b, a).delay_s + PING_MARGIN_S
        source = self._shaped_ends[a].namespace
        addresses = self._shaped_ends[b].end.addresses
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
            if not end.container:  # A container may stop at any time. Any other namespace must exist.
                raise
        else:
            self._shaped_ends[name] = _ShapedEnd(name, end, namespace)

    def _link(self, sender: str, receiver: str) -> Link:
        if (sender, receiver) not in self._links:
            polled = CLIENTS in (sender, receiver)
            self._links[sender, receiver] = Link(
                f"{self._seed}/{sender}->{receiver}",
                0 if polled else self._delays_s.get((sender, receiver), self._delay_s),
                lambda port: (
                    sender in self._shaped_ends and self._shaped_ends[sender].connections.listens(port)
                ),
                polled=polled,
            )
        return self._links[sender, receiver]

    def _update_rules(self, names: Iterable[str]) -> None:
        """Update the queues and rules of the named endpoints to match the current faults and delays."""
        for name in self._shaped_ends.keys() & set(names):
            shaped_end = self._shaped_ends[name]
            incoming: dict[int, End] = {}
            outgoing: dict[int, End] = {}
            for peer, peer_end in self._ends.items():
                # A link is usually shaped at its receiver. It is shaped here, at the sender, if the receiver has no
                # namespace or is reached through a published port.
                # Each direction is (its link, its queue's number, the dict in which that queue is recorded).
                directions = [(self._link(peer, name), self._queue_numbers[peer], incoming)]
                if peer_end.published or not peer_end.namespace:
                    directions.append((self._link(name, peer), self._queue_numbers[peer] + 1, outgoing))
                for link, queue, ends_by_queue in directions:
                    if link.is_queued and peer != name:  # Only a link with a fault or a delay needs a queue.
                        needs_exact_packets = not EXACT.isdisjoint(link.faults)
                        shaped_end.queues.listen(queue, link.take, exact=needs_exact_packets)
                        ends_by_queue[queue] = peer_end
            shaped_end.table.replace(rules_for(incoming, outgoing, self._addresses), self._spared)
