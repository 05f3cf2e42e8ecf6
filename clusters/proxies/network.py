"""All links of a cluster, and their faults."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Address, Lease, Pair
from crosswind.clusters.machine.capture import Capture
from crosswind.clusters.proxies.http2 import CLIENT_PREFACE, PING, SETTINGS, build
from crosswind.clusters.proxies.links import CutKind, Link
from crosswind.clusters.proxies.proxy import KEEPALIVE_LIMIT_S, Connection, Proxy

if TYPE_CHECKING:
    from crosswind._records import CallReports, CutReports

CUT_SEEN_WITHIN_S = 2.0
# After the first link has held traffic back, wait this much longer for the others: two heartbeats.
CUT_SEEN_BY_ALL_S = 0.3
# The number of round trips that are measured. The shortest one counts.
ROUND_TRIPS = 3


class Network:
    """The links between all sites of a cluster.

    delays_s: {(source, destination): one-way delay}. Other links have no delay
    seed:     the random seed for the jitter
    """

    # How long a new fault waits for traffic that shows it.
    seen_within_s = CUT_SEEN_WITHIN_S
    _stall_limit_s = KEEPALIVE_LIMIT_S
    # How long a round trip may take on top of the links' delays before it counts as unanswered.
    _round_trip_timeout_s = 1.0
    _echo: asyncio.Server | None = None

    def __init__(
        self, lease: Lease, destinations: Mapping[str, Address], delays_s: Mapping[Pair, float], seed: int
    ):
        self._links: dict[Pair, Link] = {}
        self._proxies: dict[Pair, Proxy] = {}
        for a, b in lease.listeners:
            for pair in ((a, b), (b, a)):
                if pair not in self._links:
                    rng = Random(f"{seed}/links/{pair[0]}->{pair[1]}")
                    self._links[pair] = Link(*pair, delays_s.get(pair, 0.0), rng)
        for (a, b), listener in lease.listeners.items():
            self._proxies[a, b] = Proxy(listener, destinations[b], self._links[a, b], self._links[b, a])

    def capture_between(self, nodes: Sequence[str], capture: Capture) -> None:
        """Copy the traffic of all later connections between these nodes."""
        for (caller, server), proxy in self._proxies.items():
            if caller in nodes and server in nodes:
                proxy.capture = partial(capture.open, caller, server, 0)

    async def cut(self, pairs: Sequence[Pair], kind: CutKind) -> CutReports:
        """Cut links, and wait up to 2 s until they have held back traffic. Return the result that CanCut defines."""
        links = [self._link(pair) for pair in pairs]
        for source, destination in pairs:
            both_directions = (self._links[source, destination], self._links[destination, source])
            # The counters start again with the first cut between two sites.
            if all(link.cut is None for link in both_directions):
                for link in both_directions:
                    link.mark()
        for link in links:
            link.cut = kind
        self._apply_cuts(pairs)
        await self._until_traffic_is_held(links)
        return self.facts(pairs)

    async def mend(self, pairs: Sequence[Pair]) -> CutReports:
        links = [self._link(pair) for pair in pairs]
        facts = self.facts(pairs)
        for link in links:
            link.cut = None
        self._apply_cuts(pairs)
        return facts

    async def _until_traffic_is_held(self, links: Sequence[Link]) -> None:
        """Wait until all links have held traffic back, but only briefly after the first of them has."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self.seen_within_s
        holding_before = 0
        while loop.time() < deadline_s:
            holding_count = sum(_has_held(link) for link in links)
            if holding_count == len(links):
                return
            if holding_count and not holding_before:  # The first link has just begun to hold traffic back.
                deadline_s = min(deadline_s, loop.time() + CUT_SEEN_BY_ALL_S)
            holding_before = holding_count
            await asyncio.sleep(0.01)

    def facts(self, pairs: Iterable[Pair]) -> dict[str, Any]:
        """Return {"a->b": facts} of these links and their reverses."""
        both_directions = _with_reverses(pairs)
        links = [self._link(pair) for pair in both_directions]
        doubts = self.doubts(both_directions)
        return {link.name: link.facts() | doubts for link in links}

    def bypasses(self) -> list[str]:
        """Return the ways in which traffic was seen to bypass the links.

        The list is empty in this class, because its sites know only the addresses of the links.
        """
        return []

    def doubts(self, pairs: Sequence[Pair]) -> dict[str, Any]:
        """Return {"doubt": reason} if it is uncertain that a fault on these links had an effect, or else {}.

        The evidence for an effect is the bytes that the links have held back or delayed.
        """
        return {}

    def set_base_delay(self, pair: Pair, delay_s: float) -> None:
        """Set the delay that a link has without any fault."""
        self._link(pair).delay_s = delay_s

    async def delay(self, pairs: Sequence[Pair], extra_s: float, jitter_s: float) -> dict[str, Any]:
        """Set an extra delay and jitter on these links, in addition to their base delay. Return {}."""
        for pair in pairs:
            link = self._link(pair)
            link.extra_s = extra_s
            link.jitter_s = jitter_s
            if extra_s:
                link.delayed_bytes = 0
        return {}

    async def delayed(self, pairs: Sequence[Pair]) -> dict[str, Any]:
        """Return {"a->b": {"delayed_bytes": int}} for the most recent delay fault.

        If the fault is still active, first wait up to 2 s until it has delayed a byte.
        """
        links = [self._link(pair) for pair in pairs]
        deadline_s = time.monotonic() + self.seen_within_s
        while time.monotonic() < deadline_s:
            if any(link.delayed_bytes or not link.extra_s for link in links):
                break
            await asyncio.sleep(0.01)
        doubts = self.doubts(pairs)
        return {link.name: {"delayed_bytes": link.delayed_bytes} | doubts for link in links}

    async def delay_requests(
        self, pairs: Sequence[Pair], share: float, max_s: float, wait: bool
    ) -> CallReports:
        """Start to delay the fraction `share` of the requests on these links, each by at most `max_s`.

        Return {"a->b": {"delayed_requests": how many requests the link has delayed}}.

        wait: whether to wait up to 2 s until a request has been delayed
        """
        links = [self._link(pair) for pair in pairs]
        for link in links:
            if not link.request_delays:  # Faults that overlap share one count.
                link.delayed_requests = 0
            link.request_delays.append((share, max_s))
        if wait:
            await until(
                lambda: any(link.delayed_requests for link in links),
                self.seen_within_s,
                0.01,
                what="a delayed request",
            )
        return {link.name: {"delayed_requests": link.delayed_requests} for link in links}

    async def undelay_requests(self, pairs: Sequence[Pair]) -> CallReports:
        links = [self._link(pair) for pair in pairs]
        for link in links:
            del link.request_delays[:1]
        return {link.name: {"delayed_requests": link.delayed_requests} for link in links}

    async def round_trips_ms(self, pairs: Sequence[Pair]) -> list[float | None]:
        """Return each pair's round-trip time to an echo server over the pair's links, or None if no answer came."""
        if self._echo is None:
            self._echo = await asyncio.start_server(_echo, "127.0.0.1", 0)
        address = self._echo.sockets[0].getsockname()
        return list(await asyncio.gather(*(self._round_trip_ms(pair, address) for pair in pairs)))

    async def _round_trip_ms(self, pair: Pair, echo: Address) -> float | None:
        """Return the shortest of a few round trips of an HTTP/2 PING over a pair's links, or None if one fails.

        echo: the address of a server that sends each PING back
        """
        source, destination = pair
        there = self._link(pair)
        back = self._link((destination, source))
        # The connection is listed among a proxy's own, so that cuts apply to it.
        proxy = self._proxies.get(pair) or self._proxies[destination, source]
        connections = proxy.connections
        our_end, proxy_end = socket.socketpair()
        proxy_end.setblocking(False)
        reader, writer = await asyncio.open_connection(sock=our_end)
        connection = Connection(
            proxy_end,
            echo,
            there,
            back,
            lambda ended: connections.pop(ended, None),
            stall_limit_s=self._stall_limit_s,
            counted=False,  # Our own traffic is no evidence that a fault had an effect.
        )
        connections[connection] = None

        trips_ms: list[float] = []
        base_delay_s = there.delay_s + back.delay_s
        fault_delay_s = sum(link.extra_s + link.jitter_s for link in (there, back))
        # The base delay applies once for connecting, and once for each trip. With a delay fault, one trip is enough.
        timeout_s = self._round_trip_timeout_s + (1 + ROUND_TRIPS) * base_delay_s + fault_delay_s
        trip_count = 1 if fault_delay_s else ROUND_TRIPS
        try:
            async with asyncio.timeout(timeout_s):
                writer.write(CLIENT_PREFACE)
                await asyncio.sleep(base_delay_s)  # connecting takes a round trip
                while len(trips_ms) < trip_count:
                    ping = build(PING, len(trips_ms).to_bytes(8, "big"))
                    began_s = time.monotonic()
                    writer.write(ping)
                    await reader.readuntil(ping)
                    trips_ms.append((time.monotonic() - began_s) * 1e3)
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            return None
        finally:
            writer.close()
            connection.reset()
        return round(min(trips_ms), 3)

    async def throttle(self, pairs: Sequence[Pair], rate_bytes_s: float | None) -> dict[str, Any]:
        """Limit the links' bandwidth. None: no limit. Returns {}."""
        for pair in pairs:
            self._link(pair).rate_bytes_s = rate_bytes_s
        return {}

    async def reset(self, pairs: Sequence[Pair]) -> CallReports:
        """Reset every connection between the sites. Facts: {"a->b": {"reset_connections": int}}."""
        for pair in pairs:
            self._link(pair)
        facts: CallReports = {}
        for a, b in pairs:
            connections = [connection for connection in self._between([(a, b)]) if connection.counted]
            for connection in connections:
                connection.reset()
            facts[f"{a}->{b}"] = {"reset_connections": len(connections)}
        return facts

    def skip_delays(self, *, skips: bool) -> None:
        """Turn the base delay of all links off, or on again."""
        for link in self._links.values():
            link.skips_delay = skips

    def is_carrying(self) -> bool:
        """Tell whether bytes are on their way through a link that is not cut."""
        return any(flow.is_carrying for link in self._links.values() for flow in link.flows)

    def still_harmed(self) -> list[str]:
        faults_by_link = {link.name: link.harms() for link in self._links.values()}
        return [
            f"{link} is still harmed: {', '.join(faults)}"
            for link, faults in faults_by_link.items()
            if faults
        ]

    def close(self) -> None:
        for proxy in self._proxies.values():
            proxy.close()
        if self._echo is not None:
            self._echo.close()

    def _apply_cuts(self, pairs: Sequence[Pair]) -> None:
        for connection in self._between(pairs):
            connection.obey()

    def _between(self, pairs: Iterable[Pair]) -> list[Connection]:
        """Return every connection over these links, whichever side opened it."""
        connections: list[Connection] = []
        for pair in _with_reverses(pairs):
            if pair in self._proxies:
                connections += self._proxies[pair].connections
        return connections

    def _link(self, pair: Pair) -> Link:
        link = self._links.get(pair)
        if link is None:
            raise ClusterError(
                f"there is no link {pair[0]}->{pair[1]}; known sites: {', '.join(self._sites())}"
            )
        return link

    def _sites(self) -> list[str]:
        return sorted({site for pair in self._links for site in pair})


def _with_reverses(pairs: Iterable[Pair]) -> list[Pair]:
    """Return each pair followed by its reverse, without duplicates."""
    return list(dict.fromkeys(pair for a, b in pairs for pair in ((a, b), (b, a))))


async def _echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Echo HTTP/2's PING frames, which also pass a cut of messages."""
    try:
        await reader.readexactly(len(CLIENT_PREFACE))
        writer.write(build(SETTINGS))
        while data := await reader.read(64):
            writer.write(data)
    except (OSError, asyncio.IncompleteReadError):  # the measurement has ended
        pass
    writer.close()


def _has_held(link: Link) -> bool:
    facts = link.facts()
    return bool(facts["held_bytes"] or facts["held_connections"])
