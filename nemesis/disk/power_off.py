"""Cuts the power of nodes: all processes end at the same instant, and everything that they have not synced to
disk is lost.

A plain `kill -9` loses nothing, since the kernel still flushes the process's buffered writes to disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, bursts, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.nemesis import HOLD_SYNC, CanHoldSyncs, CanLosePower, Evidence, Facts, Setting, Step
from crosswind.nemesis.process.kill import GAP_S, LENGTHS, SINGLE
from crosswind.nemesis.process.outages import start_again, take_down
from crosswind.nemesis.targets import choose_nodes

# Data that a majority has acknowledged is lost only if most nodes lose it.
WEIGHTS = {"all": 3, "majority": 3, "leader": 1, "one": 1}
# This target hits all nodes while one waits for a sync. At a random time, a node that syncs each write loses nothing.
SYNCING = "syncing"
SYNCING_WEIGHT = 32
# The probabilities that the option "torn" is True, and that it is "zeros".
TORN = 0.25
ZEROS = 0.125


class PowerOff(BaseNemesis):
    name = "power-off"
    about = About(
        "cuts the power of one node, a majority or all. They lose what they have not synced, or a part of it",
        "the processes are gone; the lost bytes are counted",
    )
    does = Does({"processes", "unsynced"}, restarts=True, outage=True, hunt_weight=6)
    needs = frozenset({"kill", "power"})
    aimable = True
    targets = (*WEIGHTS, SYNCING)
    target_needs = {SYNCING: frozenset({HOLD_SYNC})}
    # With torn=True, some sectors of the unsynced data have reached the disk anyway.
    # With torn="zeros", new files and appends have their full length, but hold only zeros.
    options = {"pick": PICK, "torn": (False, True, "zeros")}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S)
        if HOLD_SYNC in setting.can:
            targets = choose(rng, WEIGHTS | {SYNCING: SYNCING_WEIGHT}, len(windows))
        elif len(setting.nodes) > 1:
            targets = choose(rng, WEIGHTS, len(windows), always=("all",))
        else:
            targets = choose(rng, SINGLE, len(windows))
        return steps(
            self.name,
            first,
            windows,
            targets,
            lambda: {"pick": draw_pick(rng), "torn": _draw_torn(rng)},
        )

    async def inject(self, cluster: CanHoldSyncs, step: Step) -> Evidence:
        pick = step.options["pick"]
        target = "all" if step.target == SYNCING else step.target
        chosen = await choose_nodes(cluster, target, pick, avoid=("down",), aim=step.aim)
        torn = step.options["torn"] or None
        if torn is True:
            torn = round(pick * 1000)  # the seed that chooses the surviving sectors

        async def cut_power(nodes: Sequence[str]) -> Facts:
            points = await cluster.hold_sync(nodes, step.number) if step.target == SYNCING else {}
            facts: Facts = await cluster.cut_power(nodes, torn)
            for node, point in points.items():
                facts[node]["point"] = point
            return facts

        def describe(facts: Facts) -> str:
            if step.target != SYNCING:
                return describe_lost_data(facts)
            points = sorted({report["point"] for report in facts.values() if "point" in report})
            return f"{', '.join(points) or 'no sync came in time'}; {describe_lost_data(facts)}"

        return await take_down(cluster, step, chosen, "without power", cut_power, tell=describe)

    async def heal(self, cluster: CanLosePower, step: Step) -> Evidence:
        return await start_again(cluster, step, "without power")


def _draw_torn(rng: Random) -> bool | str:
    draw = rng.random()
    if draw < TORN:
        return True
    if draw < TORN + ZEROS:
        return "zeros"
    return False


def describe_lost_data(facts: Facts) -> str:
    """Describe the unsynced data that the nodes lost. A system that syncs before it answers loses none."""
    lost_bytes = sum(node_facts["lost_bytes"] for node_facts in facts.values())
    lost_files = sum(node_facts["lost_files"] for node_facts in facts.values())
    lost_entries = sum(node_facts["lost_entries"] for node_facts in facts.values())
    if not lost_files and not lost_entries:
        return "everything was synced, so nothing was lost"
    losses = []
    if lost_files:
        plural = "s" if lost_files != 1 else ""
        losses.append(f"{lost_bytes:,} unsynced bytes of {lost_files:,} file{plural}")
    if lost_entries:
        plural = "s" if lost_entries != 1 else ""
        losses.append(f"{lost_entries:,} unsynced change{plural} of directories")
    return f"lost {' and '.join(losses)}"
