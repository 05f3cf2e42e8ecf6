"""Pauses nodes with SIGSTOP. A resumed node does not know that time has passed."""

from __future__ import annotations

from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import bursts, choose, draw_pick, leader_first, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.nemesis import CanPause, Evidence, Setting, Step
from crosswind.nemesis.process.outages import hold_still, let_go
from crosswind.nemesis.targets import choose_nodes

# A resumed leader does not know that it was deposed. If all nodes are resumed, their election timeouts have
# all expired, and they start elections at the same time.
WEIGHTS = {"leader": 12, "all": 4, "one": 1, "follower": 1, "majority": 2}
# With a single node, all targets are the same.
SINGLE = {"all": 1}


class Pause(BaseNemesis):
    name = "pause"
    about = About(
        "stops the leader, a follower, a majority or all with SIGSTOP; containers are frozen",
        "the kernel shows them stopped",
    )
    does = Does({"processes"}, outage=True, deposes=True, begins_with_leader=True, hunt_weight=6)
    needs = frozenset({"pause"})
    aimable = True
    targets = tuple(WEIGHTS)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, fail_over=setting.fail_over)
        targets = choose(rng, WEIGHTS if len(setting.nodes) > 1 else SINGLE, len(windows))
        if setting.fail_over:
            targets = leader_first(targets)
        return steps(self.name, first, windows, targets, lambda: {"pick": draw_pick(rng)})

    async def inject(self, cluster: CanPause, step: Step) -> Evidence:
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        return await hold_still(cluster, step, chosen)

    async def heal(self, cluster: CanPause, step: Step) -> Evidence:
        return await let_go(cluster, step)
