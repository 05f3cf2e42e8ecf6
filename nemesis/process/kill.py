"""Kills nodes with SIGKILL.

In the simulator, a kill often also discards data that was never synced to disk. Real processes lose such data only in
a power failure (power_off.py), so their runs turn `lose_unsynced` off (harness/injection/unsynced.py).
"""

from __future__ import annotations

from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, bursts, choose, draw_pick, leader_first, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.nemesis import CanKill, Evidence, Setting, Step
from crosswind.nemesis.process.outages import start_again, take_down
from crosswind.nemesis.targets import choose_nodes

WEIGHTS = {"leader": 4, "all": 2, "majority": 2, "one": 1}
# With a single node, all targets are the same.
SINGLE = {"all": 1}
# Short, since a restart takes another second or more. The gap allows for that.
GAP_S = (1.5, 2.5)
LENGTHS: tuple[Length, ...] = ((2, 0.2, 0.5), (3, 0.5, 1.2), (1, 1.2, 2.0))
LOSE_UNSYNCED = 0.85


class Kill(BaseNemesis):
    name = "kill"
    about = About(
        "ends the leader, one node, a majority or all with SIGKILL",
        "the process is gone, and comes back with another pid",
    )
    does = Does(
        {"processes", "unsynced"},
        restarts=True,
        outage=True,
        deposes=True,
        begins_with_leader=True,
        hunt_weight=5,
    )
    needs = frozenset({"kill"})
    aimable = True
    targets = tuple(WEIGHTS)
    options = {"pick": PICK, "lose_unsynced": (False, True)}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S, fail_over=setting.fail_over)
        if len(setting.nodes) > 1:
            # Data that was acknowledged but never synced is lost only if all nodes are down at once.
            targets = choose(rng, WEIGHTS, len(windows), always=("leader", "all"))
        else:
            targets = choose(rng, SINGLE, len(windows))
        if setting.fail_over:
            targets = leader_first(targets)
        return steps(
            self.name,
            first,
            windows,
            targets,
            lambda: {"pick": draw_pick(rng), "lose_unsynced": rng.random() < LOSE_UNSYNCED},
        )

    async def inject(self, cluster: CanKill, step: Step) -> Evidence:
        # A paused node may be killed too.
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], avoid=("down",), aim=step.aim)
        lose_unsynced = step.options["lose_unsynced"]
        return await take_down(
            cluster, step, chosen, "killed", lambda nodes: cluster.kill(nodes, lose_unsynced=lose_unsynced)
        )

    async def heal(self, cluster: CanKill, step: Step) -> Evidence:
        return await start_again(cluster, step, "killed")
