"""Runs the cluster on a series of minimal majorities. Each majority is killed before the next one starts.

Two consecutive majorities have exactly one node in common, and that node has just been restarted. So the second
majority can learn the entries, terms and votes of the first majority only from the files of that node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import CALM_AT_END_S, draw_pick, steps
from crosswind.nemesis.disk.crash_point import DOWN_S, FIRST_S
from crosswind.nemesis.disk.crash_points.crash import START_S
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, ended, incomplete, never_injected, no_target, not_gone
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import SERIES, CanCrashAtPoints, Evidence, Facts, Serves, Setting, Step
from crosswind.nemesis.targets import choose_nodes

MAJORITIES = 3


@dataclass(slots=True)
class _Rotation:
    serves: Serves
    evidence: Evidence
    ring: Sequence[str] = ()
    up: Sequence[str] = ()


class Rotate(BaseNemesis):
    name = "rotate"
    about = About(
        "lets three bare majorities serve one after another, so that one restarted node must remember "
        "everything",
        "at least two of them served",
    )
    does = Does({"processes", "unsynced"}, restarts=True, hunt_weight=8)
    needs = frozenset({"kill", "elections", "points"})  # clusters with points can start a part of their nodes
    min_nodes = 3
    targets = (SERIES, "all")

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        window = (FIRST_S, round(setting.time_limit_s - CALM_AT_END_S, 3))
        return steps(self.name, first, [window], [SERIES], lambda: {"pick": draw_pick(rng)})

    async def begin(self, cluster: CanCrashAtPoints, tried: Sequence[Mapping[str, Any]]) -> None:
        """Do nothing: earlier runs do not matter."""

    def series(self, cluster: CanCrashAtPoints, step: Step) -> Iterator[Step]:
        rng = Random(step.options["pick"])
        while True:
            yield replace(step, target="all", options={"pick": draw_pick(rng)})

    async def approach(self, cluster: CanCrashAtPoints, step: Step, serves: Serves, within_s: float) -> bool:
        in_force(cluster).injected[step.number] = _Rotation(serves, incomplete(()))
        return True

    async def inject(self, cluster: CanCrashAtPoints, step: Step) -> Evidence:
        """Kill a minority that includes the leader, so that the rest is the first majority. Then rotate majorities."""
        force = in_force(cluster)
        rotation: _Rotation = force.injected[step.number]
        chosen = await choose_nodes(cluster, "leader", step.options["pick"])
        others = [node for one in chosen.nodes for node in cluster.replicas(one) if node != one]
        if len(others) < 2 or force.silenced:
            rotation.evidence = no_target(
                step.target, "it needs a leader with two replicas, and all nodes up"
            )
            return rotation.evidence
        Random(step.options["pick"]).shuffle(others)
        ring = rotation.ring = rotation.up = [*others, *chosen.nodes]
        served = []
        complaints = []
        half = len(ring) // 2
        for turn in range(MAJORITIES):
            majority = sorted(ring[(turn * half + at) % len(ring)] for at in range(half + 1))
            victims = [node for node in rotation.up if turn or node not in majority]
            rotation.up = ()
            force.silence(victims, "down")
            complaints += not_gone(await cluster.kill(victims, lose_unsynced=False), victims)
            if turn:
                force.begin_span(step.number, ring, "dead")
                await asyncio.sleep(DOWN_S)  # a client that is served now shows that the kills missed
                force.end_span(step.number)
                await cluster.launch(majority)
                force.hear(majority, "down")
            rotation.up = majority
            force.begin_span(step.number, sorted(set(ring) - set(majority)), "dead")
            if not await rotation.serves(START_S + 2 * cluster.leader_deadline_s):
                break
            served.append(" and ".join(majority))
        if len(served) < 2:
            complaints.append(f"{' and '.join(rotation.up)} did not serve alone")
        proof = f"served alone, with kills in between: {', then '.join(served)}"
        rotation.evidence = conclude(sorted(ring), {"served": served}, complaints, proof, chosen.note)
        return rotation.evidence

    def resolved(self, cluster: CanCrashAtPoints, step: Step, evidence: Evidence) -> tuple[Step, float]:
        return step, DOWN_S

    async def heal(self, cluster: CanCrashAtPoints, step: Step) -> Evidence:
        force = in_force(cluster)
        rotation: _Rotation | None = force.injected.pop(step.number, None)
        if rotation is None:
            return never_injected()
        down = [node for node in rotation.ring if node not in rotation.up]
        await cluster.kill(
            down, lose_unsynced=False
        )  # the inject may have been cancelled while it started them
        await cluster.launch(down)
        refused = await cluster.refusals(rotation.ring)
        force.hear(down, "down")
        force.silence(list(refused), "down")
        how = "; ".join(refused.values()) or "all nodes started again"
        return replace(ended(rotation.evidence, {"refused": refused}, [], how), is_last=bool(refused))

    def facts(self, cluster: CanCrashAtPoints) -> Facts:
        return {}
