"""Kills a follower at each disk call that it makes only now and then under load, as for a snapshot of its own.

`crash-point` comes to these calls too, but only after the routine ones, and each of its crashes postpones them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from crosswind.nemesis.bursts import PICK, draw_pick
from crosswind.nemesis.disk.catch_up import HUNT_WEIGHT
from crosswind.nemesis.disk.catching_up.follower import (
    MIN_VOTERS,
    POLL_S,
    CanCatchUp,
    Follower,
    NodeFailed,
    choose_follower,
)
from crosswind.nemesis.disk.catching_up.survey import Moment, rare_moments
from crosswind.nemesis.disk.crash_points.choice import KILL
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import no_target
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Facts, Range, Step, Text
from crosswind.nemesis.replicas import (
    HEAL_AFTER_S,
    MANY_WRITES,
    WRITES_WITHIN_S,
    ReplicaFault,
    replicas_of,
    ruled_out,
)


@dataclass
class _Progress:
    """The state of one run. Its first step watches a follower, to learn the moments."""

    has_found_follower: bool = False
    moments: list[Moment] = field(default_factory=list)
    tries: Counter[Moment] = field(default_factory=Counter)
    hits: set[Moment] = field(default_factory=set)

    @property
    def has_tried_all(self) -> bool:
        return self.has_found_follower and all(self.tries[moment] for moment in self.moments)


class SnapshotKill(ReplicaFault):
    name = "snapshot-kill"
    about = About("kills a follower while it saves a snapshot of its own", "the disk held the call")
    does = Does(
        {"processes", "unsynced", "disks"},
        restarts=True,
        at_points=True,
        counts_as="kill",
        hunt_weight=HUNT_WEIGHT,
    )
    needs = frozenset({"kill", "elections", "points", "disk", "catch-up"})
    min_nodes = MIN_VOTERS
    # A step without a point chooses one.
    options = {
        "pick": PICK,
        "point": Text(r"|(before|after) \w+ .+", "after rename snapshot.tmp"),
        "nth": Range(1, 1_000_000),
    }

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"pick": draw_pick(rng), "point": "", "nth": 1}

    def series(self, cluster: CanCatchUp, step: Step) -> Iterator[Step]:
        rng = Random(step.options["pick"])
        while True:
            yield replace(step, target="one", options={**step.options, "pick": draw_pick(rng)})
            if self.is_once and (_progress(cluster).has_tried_all or replicas_of(cluster).differ):
                return

    def resolved(self, cluster: CanCatchUp, step: Step, evidence: Evidence) -> tuple[Step, float]:
        return replace(step, options={**step.options, **evidence.facts.get("chosen", {})}), HEAL_AFTER_S

    def facts(self, cluster: CanCatchUp) -> Facts:
        progress = _progress(cluster)
        missed = [str(moment) for moment in progress.moments if moment not in progress.hits]
        return {"missed_snapshot_calls": missed}

    async def play(self, cluster: CanCatchUp, step: Step) -> Evidence:
        why_unusable = replicas_of(cluster).why_unusable
        if why_unusable and self.is_once and "raft" not in cluster.capabilities:
            return ruled_out(why_unusable, is_last=True)
        follower = await choose_follower(cluster, step)
        if follower is None:
            return no_target("a follower among three replicas")

        progress = _progress(cluster)
        progress.has_found_follower = True
        if not (step.options["point"] or progress.moments):
            calls_before = await follower.calls(follower.node)
            write_count = await replicas_of(cluster).write_many(MANY_WRITES, WRITES_WITHIN_S)
            progress.moments = rare_moments(await follower.calls(follower.node) - calls_before, write_count)

        if step.options["point"]:
            moment = Moment(step.options["point"], int(step.options["nth"]))
        elif progress.moments:
            moment = min(progress.moments, key=lambda moment: progress.tries[moment])
        else:
            return _without_snapshots("a follower made only routine disk calls under load")

        progress.tries[moment] += 1
        evidence = await _kill_at(cluster, follower, moment)
        if evidence.took_effect:
            progress.hits.add(moment)
        elif progress.moments and progress.has_tried_all and not (progress.hits or evidence.is_last):
            # A file that doubles its size, for example, makes calls that belong to no snapshot.
            return _without_snapshots("a follower's rare disk calls did not come again")
        return evidence


async def _kill_at(cluster: CanCatchUp, follower: Follower, moment: Moment) -> Evidence:
    """Write until the follower's disk holds it at this moment. Then kill it, start it, and compare its state."""
    node = follower.node
    replicas = replicas_of(cluster)
    facts: Facts = {"chosen": {"point": moment.point, "nth": moment.nth}}
    summary = f'{node} did not come to "{moment}"'
    try:
        try:
            await cluster.arm_call(node, moment.point, moment.nth)
            if await _is_held_under_load(cluster, node):
                await follower.end([node])
                facts |= {"point": moment.point, "harm": KILL, "phase": "load"}
                summary = f'{node} was killed at "{moment}"'
        finally:
            await follower.restore()
    except NodeFailed as error:
        return Evidence("point" in facts, (node,), f"{summary}; {error}", facts, is_last=True)

    # A later snapshot from the leader would replace what the node has made of its own files.
    await replicas.write_many(1, WRITES_WITHIN_S)
    with replicas.resting():
        await replicas.compare(cluster.leader_deadline_s)
    return Evidence("point" in facts, (node,), summary, facts)


async def _is_held_under_load(cluster: CanCatchUp, node: str) -> bool:
    async with asyncio.TaskGroup() as group:
        writing = group.create_task(replicas_of(cluster).write_many(2 * MANY_WRITES, WRITES_WITHIN_S))
        is_held = False
        while not (is_held or writing.done()):
            is_held = bool(await cluster.at_points([node], POLL_S))
        writing.cancel()
    # The node may have come to its call after the disk's last answer.
    return is_held or bool(await cluster.at_points([node], POLL_S))


def _without_snapshots(sign: str) -> Evidence:
    reason = f"{sign}; to test snapshots, let the nodes take one every 50 entries"
    return Evidence(False, (), reason, {"not_tested": reason})


def _progress(cluster: CanCatchUp) -> _Progress:
    progress: _Progress = in_force(cluster).learned.setdefault(_Progress, _Progress())
    return progress
