"""Delays links between containers, by a process in the network namespace of each node that sends (delayer.py)."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.netns.cuts import FAILED, Place
from crosswind.clusters.netns.shell import Shell

DELAYER = Path(__file__).with_name("delayer.py")
PINGS = "ping -n -q -c 3 -i 0.2 -W 3"


class Delays:
    """The delays between the nodes of one cluster, which are the same on all ways with IPv4."""

    def __init__(self, side: Shell, seed: int) -> None:
        self._side = side
        self._seed = seed
        self._places: Mapping[str, Place] = {}
        self._delayed: dict[Pair, str] = {}  # {link: "extra_ms:jitter_ms"}
        # {node's process id: (the delayer's arguments, its process id)}
        self._running: dict[int, tuple[list[str], str]] = {}
        # {delayer's process id: {address: (link, the bytes counted so far)}}
        self._counted: dict[str, dict[str, tuple[Pair, int]]] = {}
        self._delayed_bytes: Counter[Pair] = Counter()  # since the link's delay began
        self._lock = asyncio.Lock()

    async def move(self, places: Mapping[str, Place]) -> None:
        """Note where the running nodes are now, and delay their links as before."""
        self._places = places
        await self._apply()

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> None:
        """Raises ClusterError for nodes that also reach each other by IPv6, which is not delayed."""
        for a, b in links:
            if a in self._places and b in self._places:
                both = self._places[a].addresses.keys() & self._places[b].addresses.keys()
                if any(ipv6 for _, ipv6 in both):
                    raise ClusterError(f"{a} and {b} reach each other by IPv6, and only IPv4 can be delayed")
        for link in links:
            self._delayed_bytes[link] = 0
        self._delayed |= dict.fromkeys(links, f"{extra_ms}:{jitter_ms}")
        await self._apply()

    async def undelay(self, links: Sequence[Pair]) -> None:
        for link in links:
            self._delayed.pop(link, None)
        await self._apply()

    async def delayed_bytes(self, links: Sequence[Pair]) -> dict[Pair, int]:
        """Return how much of the system's data the last delay of each link has delayed."""
        await self._apply()
        return {link: self._delayed_bytes[link] for link in links}

    def still_delayed(self) -> list[str]:
        return [f"{a}->{b} is still harmed: delayed" for a, b in self._delayed]

    async def round_trips_ms(self, links: Sequence[Pair]) -> list[float | None]:
        """Return the shortest of some round trips from a to b and back, for each link; None without an answer."""
        commands = [
            f"echo {number} $({self._places[a].enter} {PINGS} {self._addresses(a, b)[0]} | tail -n 1) &\n"
            for number, (a, b) in enumerate(links)
            if self._addresses(a, b)
        ]
        said = await self._side.run("".join(commands) + "wait")
        trips = dict(re.findall(r"^(\d+) rtt [^=]* = ([\d.]+)/", said, re.MULTILINE))
        return [float(trips[str(number)]) if str(number) in trips else None for number in range(len(links))]

    def _addresses(self, a: str, b: str) -> list[str]:
        """Return the addresses at which one node reaches another one; [] if one of them does not run."""
        if a not in self._places or b not in self._places:
            return []
        near, far = self._places[a].addresses, self._places[b].addresses
        return [address for way, address in far.items() if way in near and not way[1]]

    async def _apply(self) -> None:
        """Start delayers that delay what they should, and end all others. If the caller is cancelled, this goes on, and
        the next call waits for it."""
        await asyncio.shield(self._replace_all())

    async def _replace_all(self) -> None:
        async with self._lock:
            await self._count()
            now = {}
            for node, place in self._places.items():
                links = {
                    to: (a, b) for a, b in sorted(self._delayed) if a == node for to in self._addresses(a, b)
                }
                arguments = [f"{address}={self._delayed[link]}" for address, link in links.items()]
                if arguments and self._running.get(place.pid, ([], ""))[0] == arguments:
                    now[place.pid] = self._running[place.pid]
                elif arguments and (process := await self._start(node, arguments)):
                    now[place.pid] = arguments, process
                    self._counted[process] = {address: (link, 0) for address, link in links.items()}
            before, after = ({process for _, process in of.values()} for of in (self._running, now))
            self._running = now
            self._counted = {process: self._counted[process] for process in after}
            # Such an id could be another process' by now.
            ends = [
                f"grep -qs TUNSETIFF /proc/{process}/cmdline && kill -9 {process}"
                for process in before - after
            ]
            if ends:
                await self._side.run("\n".join(ends))

    async def _count(self) -> None:
        """Add up what the delayers have delayed since the last call."""
        for process, counted in self._counted.items():
            output = f"/proc/{process}/fd/1"
            said = await self._side.run(f"readlink {output} | grep -q memfd:delayed && cat {output}")
            for address, total in re.findall(r"^([\d.]+) +(\d+)$", said, re.MULTILINE):
                link, before = counted[address]
                self._delayed_bytes[link] += int(total) - before
                counted[address] = link, int(total)

    async def _start(self, node: str, arguments: Sequence[str]) -> str | None:
        """Start a delayer; return its process id when it delays packets, or None if the node has ended."""
        place = self._places[node]
        command = shlex.join(["python3", "-c", DELAYER.read_text(), f"{self._seed}/{node}", *arguments])
        said = await self._side.run(f"{place.enter} {command} </dev/null || ! {place.runs} || echo {FAILED}")
        lines = said.splitlines()
        if lines[-1:] == [FAILED]:
            raise ClusterError(f"cannot delay what {node} sends: {' '.join(lines[-2:-1])}")
        return lines[-1] if lines and lines[-1].isdigit() else None
