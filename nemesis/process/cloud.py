"""Kills everything in one cloud: its control-plane nodes, its workers and its services."""

from __future__ import annotations

import asyncio
from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, draw_pick
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanKill, Evidence, Facts, Setting, Step
from crosswind.nemesis.process.kill import LOSE_UNSYNCED
from crosswind.nemesis.process.outages import LONG_MIN_TIME_S, long_outages, start_again, take_down
from crosswind.nemesis.targets import Chosen, choose_nodes

WEIGHTS = {"leader": 2, "one": 1}


class Cloud(BaseNemesis):
    name = "cloud"
    about = About("kills everything in one cloud, for 5.5–8 s", "all are gone, and come back")
    does = Does({"processes", "unsynced", "services"}, restarts=True, outage=True, deposes=True)
    needs = frozenset({"kill"})
    aimable = True
    min_nodes = 3  # in three clouds, so that no cloud has a majority
    min_time_s = LONG_MIN_TIME_S
    targets = tuple(WEIGHTS)
    options = {"pick": PICK, "lose_unsynced": (False, True)}
    checkers = ("availability",)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        return long_outages(self.name, rng, setting, first, WEIGHTS, lambda: _options(rng))

    async def inject(self, cluster: CanKill, step: Step) -> Evidence:
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], avoid=("down",), aim=step.aim)
        nodes = tuple(name for node in chosen.nodes for name in _live_processes_in_cloud_of(node, cluster))
        lose_unsynced = step.options["lose_unsynced"]
        return await take_down(
            cluster,
            step,
            Chosen(nodes, chosen.note),
            "killed",
            lambda names: _kill(cluster, names, lose_unsynced),
        )

    async def heal(self, cluster: CanKill, step: Step) -> Evidence:
        return await start_again(cluster, step, "killed")


def _options(rng: Random) -> dict[str, float]:
    return {"pick": draw_pick(rng), "lose_unsynced": rng.random() < LOSE_UNSYNCED}


def _live_processes_in_cloud_of(node: str, cluster: CanKill) -> list[str]:
    """Return all processes in the node's cloud, except those that another fault has ended and will restart."""
    clouds = {name: cluster.zones.get(name) for name in (*cluster.nodes, *cluster.workers, *cluster.services)}
    silenced = in_force(cluster).silenced
    return [name for name, cloud in clouds.items() if cloud == clouds[node] and silenced.get(name) != "down"]


async def _kill(cluster: CanKill, names: tuple[str, ...], lose_unsynced: bool) -> Facts:
    """Kill all named processes at the same time.

    `lose_unsynced` applies only to control-plane nodes, since only they record which data is synced.
    """
    nodes = [name for name in names if name in cluster.nodes]
    others = [name for name in names if name not in cluster.nodes]
    node_facts, other_facts = await asyncio.gather(
        cluster.kill(nodes, lose_unsynced=lose_unsynced), cluster.kill(others, lose_unsynced=False)
    )
    return node_facts | other_facts
