"""Stops, kills or pauses workers until they are marked offline, and then brings them back."""

from __future__ import annotations

from random import Random
from typing import Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, bursts, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.nemesis import CanKill, CanPause, Evidence, Setting, Step
from crosswind.nemesis.process.outages import hold_still, let_go, start_again, take_down
from crosswind.nemesis.targets import Chosen, drawn, free

WEIGHTS = {"one": 2, "two": 1}
HOW = ("stop", "kill", "pause")
# A worker is offline after three heartbeats of 5 s, and must be marked so within 20 s.
LENGTHS: tuple[Length, ...] = ((1, 22.0, 24.0),)
# Time to be online again before the next fault.
GAP_S = (8.0, 10.0)


class CanHarmWorkers(CanKill, CanPause, Protocol):
    """A cluster whose methods for process faults also accept the names of workers."""


class Workers(BaseNemesis):
    name = "workers"
    about = About(
        "stops, kills or pauses the orchestrator's workers",
        "the process table, and the leader's list of workers",
    )
    does = Does({"processes"}, restarts=True, outage=True)
    needs = frozenset({"kill", "pause"})
    on = "workers"
    min_time_s = 30.0
    targets = tuple(WEIGHTS)
    options = {"pick": PICK, "how": HOW}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S, shortest_s=LENGTHS[0][1])
        targets = choose(rng, WEIGHTS if len(setting.nodes) > 1 else {"one": 1}, len(windows))
        return steps(
            self.name, first, windows, targets, lambda: {"pick": draw_pick(rng), "how": rng.choice(HOW)}
        )

    async def inject(self, cluster: CanHarmWorkers, step: Step) -> Evidence:
        free_workers = await free(cluster, cluster.workers)
        count = {"one": 1, "two": 2}[step.target]
        chosen = Chosen(drawn(free_workers, step.options["pick"], count))
        match step.options["how"]:
            case "pause":
                return await hold_still(cluster, step, chosen)
            case "kill":
                return await take_down(
                    cluster, step, chosen, "killed", lambda names: cluster.kill(names, lose_unsynced=False)
                )
            case _:
                return await take_down(cluster, step, chosen, "stopped", cluster.stop_nodes)

    async def heal(self, cluster: CanHarmWorkers, step: Step) -> Evidence:
        match step.options["how"]:
            case "pause":
                return await let_go(cluster, step)
            case "kill":
                return await start_again(cluster, step, "killed")
            case _:
                return await start_again(cluster, step, "stopped")
