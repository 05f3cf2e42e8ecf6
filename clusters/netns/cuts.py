"""Cuts links between containers, by rules in the nodes' network namespaces.

A cut of a->b drops, at b, what comes from any address of a. Two containers also reach each other by ports that
they publish on the host. Such packets come from the host's address, so they are dropped at a.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.netns.shell import Shell

# A cut is tried out at once; the first packet on a way may have to wait until the kernel has found the neighbour.
PROVEN_WITHIN_S = 5.0
POLL_S = 0.02
# A network, and whether the address is of IPv6: one way between two nodes that both have such an address.
Way = tuple[str, bool]
KNOCK_PORT = 9  # `discard`: nothing else uses it
# What the commands print before the answer of each node, and instead of an answer.
NEXT, FAILED, ENDED = "next-node", "failed", "ended"


@dataclass(frozen=True, slots=True)
class Place:
    """A running node's container, addresses and ports. All of these may change at each start.

    id, pid:   its container, and the container's first process on the engine's host
    published: ports of the host that lead to it, as (protocol, number, whether for IPv6). One port of a container
        may have two numbers, and another container's port may have one of them for the other IP version
    """

    id: str
    pid: int
    addresses: Mapping[Way, str] = field(default_factory=dict)
    published: Sequence[tuple[str, int, bool]] = ()

    @classmethod
    def of(cls, facts: Mapping[str, Any]) -> Place:
        """Return where a container is. facts: as `docker inspect` shows them."""
        networks = (facts["NetworkSettings"]["Networks"] or {}).items()
        published = {
            (port.partition("/")[2], int(binding["HostPort"]), ":" in binding["HostIp"])
            for port, bindings in (facts["NetworkSettings"]["Ports"] or {}).items()
            for binding in bindings or ()
            if not ip_address(binding["HostIp"] or "0.0.0.0").is_loopback  # no container reaches such a port
        }
        return cls(
            facts["Id"],
            facts["State"]["Pid"],
            {
                (name, key == "GlobalIPv6Address"): network[key]
                for name, network in networks
                for key in ("IPAddress", "GlobalIPv6Address")
                if network.get(key)
            },
            sorted(published),
        )

    @property
    def runs(self) -> str:
        """A command that fails if the container has ended: its process id may be any other process' by now."""
        return f"grep -qs {self.id} /proc/{self.pid}/cgroup"

    @property
    def enter(self) -> str:
        """Return the words that make a command run in the container's network namespace."""
        return f"{self.runs} && nsenter -t {self.pid} -n"


@dataclass(frozen=True, slots=True)
class Rule:
    """A line for iptables-restore.

    link: the link that it cuts
    way:  set if it only drops the packets that try the cut out on this way
    """

    text: str
    link: Pair | None = None
    way: Way | None = None


def rules(
    node: str, places: Mapping[str, Place], others: Collection[str], cut: Collection[Pair], *, ipv6: bool
) -> list[Rule]:
    """Return a node's rules for one of the two protocols. others: addresses of containers that are no nodes."""
    direct, published = [], []
    for link in sorted(cut):
        source, destination = (places.get(end) for end in link)
        if source is None or destination is None:
            continue
        if node == link[1]:
            for way, address in source.addresses.items():
                if way[1] == ipv6:
                    direct.append(
                        Rule(f"-A INPUT -s {address} -p udp --dport {KNOCK_PORT} -j DROP", link, way)
                    )
                    direct.append(Rule(f"-A INPUT -s {address} -j DROP", link))
            published += [
                Rule(f"-A INPUT -p {kind} --sport {port} -j DROP", link)
                for kind, port, family in source.published
                if family == ipv6
            ]
        if node == link[0]:
            published += [
                Rule(f"-A OUTPUT -p {kind} --dport {port} -j DROP", link)
                for kind, port, family in destination.published
                if family == ipv6
            ]
    if not published:
        return direct
    # Those are ports of the host; containers may use the same numbers.
    containers = {*others, *(address for place in places.values() for address in place.addresses.values())}
    accepted = [
        Rule(f"-A {chain} {address} -j ACCEPT")
        for address in sorted(containers)
        if (":" in address) == ipv6
        for chain in ("INPUT -s", "OUTPUT -d")
    ]
    return [*direct, *accepted, *published]


class Cuts:
    """The cuts between the nodes of one cluster."""

    def __init__(self, side: Shell) -> None:
        self._side = side
        self._lock = asyncio.Lock()
        self._places: dict[str, Place] = {}
        self._others: Collection[str] = ()
        self._cut: dict[Pair, None] = {}
        # {(process id, whether for IPv6): rules}
        self._in_force: dict[tuple[int, bool], list[Rule]] = {}
        self._held_bytes: Counter[Pair] = Counter()  # since the link was cut
        self._proven: set[tuple[Pair, Way]] = set()  # a packet was dropped there since the link was cut

    async def move(self, places: Mapping[str, Place], others: Collection[str]) -> None:
        """Note where the running nodes are now, and make everybody's rules anew."""
        self._places, self._others = dict(places), others
        await self._apply()

    async def cut(self, links: Sequence[Pair]) -> None:
        """Cut links. Return when a packet was sent, and dropped, on every way from node to node; raise ClusterError
        if one is not. The packets sent for that do not count as held back."""
        self._cut |= dict.fromkeys(links)
        await self._apply()  # also reads what earlier cuts of these links have held back
        self._proven = {(link, way) for link, way in self._proven if link not in links}
        for link in links:
            self._held_bytes[link] = 0
        deadline_s = time.monotonic() + PROVEN_WITHIN_S
        while unproven := [each for each in self._ways(links) if each not in self._proven]:
            if time.monotonic() > deadline_s:
                (a, b), (network, _) = unproven[0]
                raise ClusterError(f"the cut {a}->{b} is not proven: nothing was dropped in {network}")
            await self._side.run("".join(self._knock(*each) for each in unproven))
            await self._apply(everywhere=True)  # a node may end meanwhile
            await asyncio.sleep(POLL_S)

    async def mend(self, links: Sequence[Pair]) -> None:
        for link in links:
            self._cut.pop(link, None)
        await self._apply()

    async def held_bytes(self, links: Sequence[Pair]) -> dict[Pair, int]:
        """Return how much was held back on each link since it was cut."""
        await self._apply()
        return {link: self._held_bytes[link] for link in links}

    async def still_cut(self) -> list[str]:
        """Return the nodes that drop packets, according to their namespaces."""
        return [f"{node} is still harmed: cut" for node in await self._apply(everywhere=True)]

    def _ways(self, links: Sequence[Pair]) -> Iterator[tuple[Pair, Way]]:
        """Yield the ways on which the nodes of these links reach each other directly."""
        for link in links:
            if link in self._cut and link[0] in self._places and link[1] in self._places:
                source, destination = (self._places[end].addresses for end in link)
                yield from ((link, way) for way in source if way in destination)

    def _knock(self, link: Pair, way: Way) -> str:
        """Return a command that sends a datagram."""
        source, destination = (self._places[end] for end in link)
        target = f"/dev/udp/{destination.addresses[way]}/{KNOCK_PORT}"
        return f"{source.enter} bash -c 'echo >{target}' </dev/null >/dev/null 2>&1\n"

    async def _apply(self, *, everywhere: bool = False) -> list[str]:
        """Read the nodes' counters, and replace their rules; return the nodes that were dropping packets. If the caller
        is cancelled, this goes on, and the next call waits for it.

        everywhere: also at nodes that should have no rules
        """
        return await asyncio.shield(self._replace_all(everywhere))

    async def _replace_all(self, everywhere: bool) -> list[str]:
        async with self._lock:
            places = dict(self._places)
            ipv6 = any(way[1] for place in places.values() for way in place.addresses)
            made = {}
            for node, place in places.items():
                for family in (False, True) if ipv6 else (False,):
                    wanted = rules(node, places, self._others, self._cut, ipv6=family)
                    if everywhere or wanted or self._in_force.get((place.pid, family)):
                        made[node, family] = wanted
            script = "".join(_replace(places[node], of, family) for (node, family), of in made.items())
            answers = (await self._side.run(script)).split(f"{NEXT}\n")[1:]
            dropping, failed = set(), ""
            for ((node, family), wanted), answer in zip(made.items(), answers, strict=True):
                lines = answer.splitlines()
                if lines[-1:] == [FAILED]:
                    failed = f"cannot change the rules of {node}: {' '.join(lines[:-1])}"
                    continue
                if lines[-1:] == [ENDED]:
                    if self._places.get(node) == places[node]:  # else it has been started again
                        del self._places[node]
                    continue
                counters = [line for line in lines if line.startswith("[")]
                if any(line.endswith("DROP") for line in counters):
                    dropping.add(node)
                key = places[node].pid, family
                self._count(self._in_force.get(key, ()), counters)
                self._in_force[key] = wanted
            if failed:
                raise ClusterError(failed)
            return sorted(dropping)

    def _count(self, of: Sequence[Rule], counters: Sequence[str]) -> None:
        """Add up lines of iptables-save such as `[packets:bytes] -A INPUT -s 10.0.0.1/32 -j DROP`."""
        for rule, line in zip(of, counters, strict=False):
            packets, held_bytes = map(int, line[1 : line.index("]")].split(":"))
            if rule.link is not None and rule.way is None:
                self._held_bytes[rule.link] += held_bytes
            elif rule.link is not None and rule.way is not None and packets:
                self._proven.add((rule.link, rule.way))


def _replace(place: Place, of: Sequence[Rule], ipv6: bool) -> str:
    """Return commands that print the counters of a node's rules and replace the rules. The whole table `mangle` is
    replaced, so it does not matter what was there."""
    command = "ip6tables" if ipv6 else "iptables"
    lines = "\n".join(rule.text for rule in of)
    return f"""echo {NEXT}
if ! {place.runs}; then echo {ENDED}; else
{place.enter} sh -c '{command}-save -c -t mangle && {command}-restore -w' <<'X' || ! {place.runs} || echo {FAILED}
*mangle
:INPUT ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
{lines}
COMMIT
X
fi
"""
