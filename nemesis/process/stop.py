"""Stops nodes with SIGTERM, and keeps them down for about the duration of an upgrade."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import draw_pick
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import not_gone, not_graceful
from crosswind.nemesis.nemesis import CanKill, Evidence, Facts, Setting, Step
from crosswind.nemesis.process.outages import LONG_MIN_TIME_S, long_outages, start_again, take_down
from crosswind.nemesis.targets import choose_nodes

WEIGHTS = {"leader": 2, "one": 1}


class Stop(BaseNemesis):
    name = "stop"
    about = About(
        "ends the leader or one node with SIGTERM, for 5.5–8 s", "it ended with exit code 0, and comes back"
    )
    does = Does({"processes"}, restarts=True, outage=True, deposes=True, also_alone=True, hunt_weight=2.5)
    needs = frozenset({"kill"})
    aimable = True
    min_nodes = 3  # the other nodes must keep serving
    min_time_s = LONG_MIN_TIME_S
    targets = tuple(WEIGHTS)
    checkers = ("availability",)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        return long_outages(self.name, rng, setting, first, WEIGHTS, lambda: {"pick": draw_pick(rng)})

    async def inject(self, cluster: CanKill, step: Step) -> Evidence:
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        return await take_down(cluster, step, chosen, "stopped", cluster.stop_nodes, _not_stopped_cleanly)

    async def heal(self, cluster: CanKill, step: Step) -> Evidence:
        return await start_again(cluster, step, "stopped")


def _not_stopped_cleanly(facts: Facts, nodes: Sequence[str]) -> list[str]:
    return not_gone(facts, nodes) + not_graceful(facts, nodes)
