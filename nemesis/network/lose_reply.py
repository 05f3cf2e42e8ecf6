"""Loses replies: the server has acted, but its caller gets a reset. A caller that retries may do the work twice."""

from __future__ import annotations

from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.does import Does
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanLoseReplies, Evidence, Link, Range, Step
from crosswind.nemesis.network.calls import WEIGHTS, calls, counted

# Low enough for a new connection to get through its handshake.
SHARE = (0.1, 0.4)
_PROOF = ("lost_replies", "no reply crossed the links; callers must dial node.address")


class LoseReply(BaseNemesis):
    name = "lose-reply"
    does = Does({"connections"})
    needs = frozenset({"lose-reply"})
    aimable = True
    weights = WEIGHTS
    options = {"share": Range(0.001, 1)}

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"share": round(rng.uniform(*SHARE), 2)}

    async def inject(self, cluster: CanLoseReplies, step: Step) -> Evidence:
        links = in_force(cluster).injected[step.number] = calls(cluster, step)
        return counted(await cluster.lose_replies(links, step.options["share"]), links, *_PROOF)

    async def undo(self, cluster: CanLoseReplies, step: Step, links: tuple[Link, ...]) -> Evidence:
        return counted(await cluster.keep_replies(links), links, *_PROOF)
