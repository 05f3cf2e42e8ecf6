"""Runs the cluster on a series of minimal majorities. Each majority is killed before the next one starts.

Two consecutive majorities have exactly one node in common, and that node has just been restarted. So the second
majority can learn the entries, terms and votes of the first majority only from the files of that node.

With the target "staggered", the other nodes of the second majority lag by different amounts. An election must then
find the best of three or more logs, and not just a better one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import cycle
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
STAGGERED = "staggered"
# In a smaller cluster, only one node can lack a committed write.
MIN_STAGGERED_NODES = 5
# How long clients write between two kills. The first operation that is served may be a read.
LAG_S = 0.5


@dataclass(slots=True)
class _Rotation:
    """The state of one step.

    ring: the replicas in the order in which the majorities are taken from them. The leader is the last one
    """

    serves: Serves
    evidence: Evidence
    ring: Sequence[str] = ()
    running_nodes: Sequence[str] = ()


class Rotate(BaseNemesis):
    name = "rotate"
    about = About(
        "runs only a bare majority at a time: for example, the nodes A and B, then B and C, then C and A. It"
        " kills each group before it starts the next, so C can learn what A and B did only from B's files",
        "at least two of the groups served clients",
    )
    does = Does({"processes", "unsynced"}, restarts=True, hunt_weight=8)
    # "points" is needed because the clusters that have crash points can start only some of their nodes.
    needs = frozenset({"kill", "elections", "points"})
    min_nodes = 3
    targets = (SERIES, "all", STAGGERED)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        window = (FIRST_S, round(setting.time_limit_s - CALM_AT_END_S, 3))
        return steps(self.name, first, [window], [SERIES], lambda: {"pick": draw_pick(rng)})

    async def begin(self, cluster: CanCrashAtPoints, tried: Sequence[Mapping[str, Any]]) -> None:
        """Do nothing: earlier runs do not matter."""

    def series(self, cluster: CanCrashAtPoints, step: Step) -> Iterator[Step]:
        rng = Random(step.options["pick"])
        replica_count = max(len(cluster.replicas(node)) for node in cluster.nodes)
        targets = (STAGGERED, "all") if replica_count >= MIN_STAGGERED_NODES else ("all",)
        for target in cycle(targets):
            yield replace(step, target=target, options={"pick": draw_pick(rng)})

    async def approach(self, cluster: CanCrashAtPoints, step: Step, serves: Serves, within_s: float) -> bool:
        in_force(cluster).injected[step.number] = _Rotation(serves, incomplete(()))
        return True

    async def inject(self, cluster: CanCrashAtPoints, step: Step) -> Evidence:
        """Run the majorities that the target stands for. Return while the last one still runs alone."""
        active_faults = in_force(cluster)
        rotation: _Rotation = active_faults.injected[step.number]
        chosen = await choose_nodes(cluster, "leader", step.options["pick"])
        # `chosen.nodes` holds the leader, or is empty if there is none.
        followers = []
        for leader in chosen.nodes:
            followers += [node for node in cluster.replicas(leader) if node != leader]
        if len(followers) < 2 or active_faults.silenced:
            rotation.evidence = no_target(
                step.target, "it needs a leader with two replicas, and all nodes up"
            )
            return rotation.evidence
        # The majorities are taken from a ring. The leader comes last, so that the first majority lacks it.
        Random(step.options["pick"]).shuffle(followers)
        ring = [*followers, *chosen.nodes]
        rotation.ring = ring
        rotation.running_nodes = ring

        play = _stagger if step.target == STAGGERED else _rotate
        rotation.evidence = await play(cluster, step, rotation, chosen.note)
        return rotation.evidence

    def resolved(self, cluster: CanCrashAtPoints, step: Step, evidence: Evidence) -> tuple[Step, float]:
        return step, DOWN_S

    async def heal(self, cluster: CanCrashAtPoints, step: Step) -> Evidence:
        active_faults = in_force(cluster)
        rotation: _Rotation | None = active_faults.injected.pop(step.number, None)
        if rotation is None:
            return never_injected()
        down_nodes = [node for node in rotation.ring if node not in rotation.running_nodes]
        # Kill them first, because the inject may have been cancelled while it was starting them.
        await cluster.kill(down_nodes, lose_unsynced=False)
        await cluster.launch(down_nodes)
        refusals = await cluster.refusals(rotation.ring)
        active_faults.hear(down_nodes, "down")
        active_faults.silence(list(refusals), "down")
        outcome = "; ".join(refusals.values()) or "all nodes started again"
        return replace(ended(rotation.evidence, {"refused": refusals}, [], outcome), is_last=bool(refusals))

    def facts(self, cluster: CanCrashAtPoints) -> Facts:
        return {}


async def _rotate(cluster: CanCrashAtPoints, step: Step, rotation: _Rotation, note: str) -> Evidence:
    """Kill a minority that includes the leader, so that the rest is the first majority. Then rotate majorities."""
    active_faults = in_force(cluster)
    ring = rotation.ring
    served_majorities = []
    complaints = []
    half = len(ring) // 2
    for turn in range(MAJORITIES):
        # Each majority begins at the ring position at which the previous one ends. For the ring a, b, c, the
        # majorities are a and b, then b and c, and then c and a.
        majority = sorted(ring[(turn * half + offset) % len(ring)] for offset in range(half + 1))
        # The first majority just keeps running. Each later one starts after all nodes have been killed.
        is_first = turn == 0
        survivors = majority if is_first else []
        victims = [node for node in rotation.running_nodes if node not in survivors]
        rotation.running_nodes = ()  # If the inject is cancelled from here on, the heal restarts all nodes.
        complaints += await _kill(cluster, victims)
        if not is_first:
            # If a client is served during this span, the kills have missed the processes that serve.
            active_faults.begin_span(step.number, ring, "dead")
            await asyncio.sleep(DOWN_S)
            active_faults.end_span(step.number)
            await cluster.launch(majority)
            active_faults.hear(majority, "down")
        rotation.running_nodes = majority
        active_faults.begin_span(step.number, sorted(set(ring) - set(majority)), "dead")
        # Wait for this majority to serve clients alone. If it does not, stop rotating.
        if not await rotation.serves(START_S + 2 * cluster.leader_deadline_s):
            break
        served_majorities.append(" and ".join(majority))

    if len(served_majorities) < 2:
        # Only a second majority shows that the shared node has remembered everything.
        complaints.append(f"{' and '.join(rotation.running_nodes)} did not serve alone")
    proof = f"served alone, with kills in between: {', then '.join(served_majorities)}"
    return conclude(sorted(ring), {"served": served_majorities}, complaints, proof, note)


async def _stagger(cluster: CanCrashAtPoints, step: Step, rotation: _Rotation, note: str) -> Evidence:
    """Let a minority fall behind node by node. Then let it elect a leader with one node that has every write."""
    active_faults = in_force(cluster)
    ring = rotation.ring
    timeout_s = START_S + 2 * cluster.leader_deadline_s
    lagging_nodes = ring[: (len(ring) - 1) // 2]
    current_nodes = ring[len(lagging_nodes) :]
    rotation.running_nodes = ()  # If the inject is cancelled from here on, the heal restarts all nodes.

    complaints = []
    for count, node in enumerate(lagging_nodes, 1):
        complaints += await _kill(cluster, [node])
        active_faults.begin_span(step.number, lagging_nodes[:count], "dead")
        if not await rotation.serves(timeout_s):
            complaints.append(f"no client was served after {node} was killed")
            return conclude(sorted(ring), {}, complaints, "", note)
        await asyncio.sleep(LAG_S)

    complaints += await _kill(cluster, current_nodes)
    active_faults.begin_span(step.number, ring, "dead")
    await asyncio.sleep(DOWN_S)

    # The node that must win starts neither first nor last, so that only its log speaks for it.
    needed_count = len(ring) // 2 + 1 - len(lagging_nodes)
    majority = [lagging_nodes[0], *current_nodes[:needed_count], *lagging_nodes[1:]]
    active_faults.begin_span(step.number, current_nodes[needed_count:], "dead")
    for node in majority:
        await cluster.launch([node])
        active_faults.hear([node], "down")
        # In some systems, no node is ready until a majority runs.
        with suppress(TimeoutError):
            await asyncio.wait_for(cluster.refusals([node]), START_S)
    rotation.running_nodes = majority

    if not await rotation.serves(timeout_s):
        complaints.append(f"{' and '.join(majority)} did not serve alone")
    proof = (
        f"killed {', then '.join(lagging_nodes)}, then the rest;"
        f" started {', then '.join(majority)}, which served alone"
    )
    return conclude(sorted(ring), {"lagging": lagging_nodes, "started": majority}, complaints, proof, note)


async def _kill(cluster: CanCrashAtPoints, nodes: Sequence[str]) -> list[str]:
    """Kill nodes, and return a complaint for each that is not gone."""
    in_force(cluster).silence(nodes, "down")
    return not_gone(await cluster.kill(nodes, lose_unsynced=False), nodes)
