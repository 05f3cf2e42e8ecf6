"""The links between containers, cut and delayed from side containers, with the proof."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Collection, Mapping, Sequence

from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.netns.cuts import Cuts, Place
from crosswind.clusters.netns.delays import Delays
from crosswind.clusters.netns.shell import Shell

SEEN_WITHIN_S = 2.0
POLL_S = 0.05


class ContainerLinks:
    """Verbs and facts are as nemesis/nemesis.py has them.

    sides: the shell for cuts, and that for delays, since cuts must not wait for pings
    """

    def __init__(self, sides: tuple[Shell, Shell], seed: int) -> None:
        self.sides = sides
        self.cuts, self.delays = Cuts(sides[0]), Delays(sides[1], seed)

    async def close(self) -> None:
        for side in self.sides:
            await side.close()

    async def move(self, places: Mapping[str, Place], others: Collection[str]) -> None:
        """Note where the running containers are now, so that every fault goes on there. others: as of Cuts.move"""
        await self.cuts.move(places, others)
        await self.delays.move(places)

    async def still_harmed(self) -> list[str]:
        return [*await self.cuts.still_cut(), *self.delays.still_delayed()]

    async def cut(self, links: Sequence[Pair]) -> Facts:
        await self.cuts.cut(links)
        deadline_s = time.monotonic() + SEEN_WITHIN_S
        while True:
            facts = await self._held(links)
            if any(fact["held_bytes"] for fact in facts.values()) or time.monotonic() > deadline_s:
                return facts
            await asyncio.sleep(POLL_S)

    async def mend(self, links: Sequence[Pair]) -> Facts:
        await self.cuts.mend(links)
        return await self._held(links)

    async def _held(self, links: Sequence[Pair]) -> Facts:
        held_bytes = await self.cuts.held_bytes(links)
        return {f"{a}->{b}": {"held_bytes": count} for (a, b), count in held_bytes.items()}

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> Facts:
        return await self._measured(links, self.delays.delay(links, extra_ms, jitter_ms))

    async def undelay(self, links: Sequence[Pair]) -> Facts:
        return await self._measured(links, self.delays.undelay(links))

    async def _measured(self, links: Sequence[Pair], change: Awaitable[None]) -> Facts:
        """Measure round trips before and after a change, and count the delayed bytes."""
        before = await self.delays.round_trips_ms(links)
        await change
        trips = zip(links, before, await self.delays.round_trips_ms(links), strict=True)
        delayed = await self.delays.delayed_bytes(links)
        return {
            f"{a}->{b}": {"rtt_before_ms": then, "rtt_ms": now, "delayed_bytes": delayed[a, b]}
            for (a, b), then, now in trips
        }
