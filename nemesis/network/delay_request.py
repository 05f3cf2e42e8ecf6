"""Delays single requests at random, so that requests on other connections overtake them. That provokes races."""

from __future__ import annotations

from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanDelayRequests, Evidence, Link, Range, Step
from crosswind.nemesis.network.calls import WEIGHTS, calls, counted

# Most requests must stay quick, or none would overtake.
SHARE = (0.05, 0.3)
# Long enough for another caller's whole transaction, and below the usual timeouts.
MAX_MS = (20, 200)
_COUNTER_AND_COMPLAINT = (
    "delayed_requests",
    "no request was delayed on the links; callers must dial node.address",
)


class DelayRequest(BaseNemesis):
    name = "delay-request"
    about = About(
        "delays 5–30 % of the requests by 10–200 ms, while other connections go on. That finds races",
        "delayed requests",
    )
    does = Does({"connections"})
    needs = frozenset({"delay-request"})
    aimable = True
    weights = WEIGHTS
    # max_ms: a delay lasts between half of this and all of it
    options = {"share": Range(0.001, 1), "max_ms": Range(1, 10_000)}

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"share": round(rng.uniform(*SHARE), 2), "max_ms": rng.randint(*MAX_MS)}

    async def inject(self, cluster: CanDelayRequests, step: Step) -> Evidence:
        links = calls(cluster, step)
        in_force(cluster).injected[step.number] = links
        facts = await cluster.delay_requests(links, step.options["share"], step.options["max_ms"])
        return counted(facts, links, *_COUNTER_AND_COMPLAINT)

    async def undo(self, cluster: CanDelayRequests, step: Step, links: tuple[Link, ...]) -> Evidence:
        return counted(await cluster.undelay_requests(links), links, *_COUNTER_AND_COMPLAINT)
