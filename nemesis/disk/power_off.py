"""Cuts the power of nodes: all processes end at the same instant, and everything that they have not synced to
disk is lost.

A plain `kill -9` loses nothing, since the kernel still flushes the process's buffered writes to disk.
"""

from __future__ import annotations

from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, bursts, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.nemesis import CanLosePower, Evidence, Facts, Setting, Step
from crosswind.nemesis.process.kill import GAP_S, LENGTHS, SINGLE
from crosswind.nemesis.process.outages import start_again, take_down
from crosswind.nemesis.targets import choose_nodes

# What a majority has acknowledged is lost only if most nodes lose it.
WEIGHTS = {"all": 3, "majority": 3, "leader": 1, "one": 1}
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
    targets = tuple(WEIGHTS)
    # torn: a part of the data that was not synced has reached the disk nevertheless, sector by sector.
    # "zeros": new files and appends have their full length, and hold only zeros.
    options = {"pick": PICK, "torn": (False, True, "zeros")}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S)
        many = len(setting.nodes) > 1
        targets = choose(rng, WEIGHTS if many else SINGLE, len(windows), ("all",) if many else ())
        return steps(
            self.name,
            first,
            windows,
            targets,
            lambda: {"pick": draw_pick(rng), "torn": _draw_torn(rng)},
        )

    async def inject(self, cluster: CanLosePower, step: Step) -> Evidence:
        pick = step.options["pick"]
        chosen = await choose_nodes(cluster, step.target, pick, avoid=("down",), aim=step.aim)
        torn = round(pick * 1000) if step.options["torn"] is True else step.options["torn"] or None
        return await take_down(
            cluster,
            step,
            chosen,
            "without power",
            lambda nodes: cluster.cut_power(nodes, torn),
            tell=tell_lost,
        )

    async def heal(self, cluster: CanLosePower, step: Step) -> Evidence:
        return await start_again(cluster, step, "without power")


def _draw_torn(rng: Random) -> bool | str:
    drawn = rng.random()
    return "zeros" if TORN <= drawn < TORN + ZEROS else drawn < TORN


def tell_lost(facts: Facts) -> str:
    """Describe the unsynced data that the nodes lost. A system that syncs before it answers loses none."""
    lost_bytes, files, entries = (
        sum(fact[what] for fact in facts.values()) for what in ("lost_bytes", "lost_files", "lost_entries")
    )
    if not files and not entries:
        return "everything was synced, so nothing was lost"
    lost = [f"{lost_bytes:,} unsynced bytes of {files:,} file{('s' if files != 1 else '')}"] if files else []
    lost += [f"{entries:,} unsynced change{('s' if entries != 1 else '')} of directories"] if entries else []
    return f"lost {' and '.join(lost)}"
