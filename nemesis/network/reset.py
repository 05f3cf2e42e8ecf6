"""Resets the connections of clients and nodes, as a restarted load balancer does."""

from __future__ import annotations

import asyncio
from collections import Counter
from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import count, name, never_injected
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanReset, Evidence, Link, Range, Step
from crosswind.nemesis.network.calls import WEIGHTS, calls, counted

EVERY_MS = (50, 250)
HIT_WITHIN_S = 2.0
# The interval between attempts while no connection is open. It is short, because some connections carry one request.
LOOK_AGAIN_S = 0.005


class Reset(BaseNemesis):
    name = "reset"
    about = About(
        "resets open connections again and again: those of clients and between roles (`callers`), or also"
        " within a role (`all`)",
        "reset connections",
    )
    does = Does({"connections"}, hunt_weight=2.5)
    needs = frozenset({"reset"})
    aimable = True
    weights = WEIGHTS
    # "every_ms" is the pause between two resets. With 0, there is only one reset.
    options = {"every_ms": Range(0, 60_000)}

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"every_ms": rng.randint(*EVERY_MS)}

    async def inject(self, cluster: CanReset, step: Step) -> Evidence:
        resets = _Resets(cluster, step)
        in_force(cluster).injected[step.number] = resets
        # A scripted test, which names the links, causes its traffic only after this method has returned.
        await resets.wait_for(resets.first_attempt if step.links else resets.first_reset)
        return resets.evidence()

    async def heal(self, cluster: CanReset, step: Step) -> Evidence:
        resets: _Resets | None = in_force(cluster).injected.pop(step.number, None)
        if resets is None:
            return never_injected()
        await resets.wait_for(resets.first_reset)
        resets.ended.set_result(None)
        await resets.task
        return resets.evidence()


class _Resets:
    """The repeated connection resets of one step. They continue until the future `ended` is done."""

    def __init__(self, cluster: CanReset, step: Step) -> None:
        # One direction of each link is enough, because a reset hits the connections that either side has opened.
        self._links = list({frozenset(link): link for link in calls(cluster, step)}.values())
        self._counts: Counter[Link] = Counter()
        self.first_attempt = asyncio.Future[None]()
        self.first_reset = asyncio.Future[None]()
        self.ended = asyncio.Future[None]()
        every_s = step.options["every_ms"] / 1e3 or None
        self.task = asyncio.create_task(self._repeat(cluster, every_s))

    async def _repeat(self, cluster: CanReset, every_s: float | None) -> None:
        while not self.ended.done():
            facts = await cluster.reset(self._links)
            new_counts = Counter({link: count(facts, link, "reset_connections") for link in self._links})
            self._counts += new_counts
            has_reset = new_counts.total() > 0
            if not self.first_attempt.done():
                self.first_attempt.set_result(None)
            if has_reset and not self.first_reset.done():
                self.first_reset.set_result(None)
            await asyncio.wait([self.ended], timeout=every_s if has_reset else LOOK_AGAIN_S)

    async def wait_for(self, state: asyncio.Future[None]) -> None:
        await asyncio.wait([state, self.task], timeout=HIT_WITHIN_S, return_when=asyncio.FIRST_COMPLETED)

    def evidence(self) -> Evidence:
        facts = {name(link): {"reset_connections": self._counts[link]} for link in self._links}
        return counted(facts, self._links, "reset_connections", "no connection was open")
