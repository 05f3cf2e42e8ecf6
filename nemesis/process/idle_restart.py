"""Restarts one node after another while the clients rest, so that its state can be compared at the same index."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import Any

from crosswind.nemesis.bursts import PICK, draw_pick
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import ended
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanKill, Evidence, Range, Step
from crosswind.nemesis.process.outages import start_again, take_down
from crosswind.nemesis.replicas import MANY_WRITES, WRITES_WITHIN_S, ReplicaFault, replicas_of, ruled_out
from crosswind.nemesis.targets import choose_nodes

# How long running nodes get to reach the same index. A single node always waits this long, for its last operations.
SETTLES_WITHIN_S = 1.0


class IdleRestart(ReplicaFault):
    name = "idle-restart"
    about = About(
        "kills and starts one node after another while the clients rest",
        "the node's `state` was compared after its start",
    )
    does = Does({"processes", "unsynced"}, restarts=True, at_points=True, counts_as="kill")
    needs = frozenset({"kill", "state"})
    options = {"pick": PICK, "writes": Range(0, 1_000_000)}

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"pick": draw_pick(rng), "writes": MANY_WRITES}

    def series(self, cluster: CanKill, step: Step) -> Iterator[Step]:
        """Yield a step for each node. Many writes precede the first, so that the nodes start from a snapshot."""
        node_count = len(cluster.nodes)
        first_position = int(step.options["pick"] * node_count)
        for turn in itertools.count():
            if self.is_once and (turn == node_count or replicas_of(cluster).differ):
                return
            position = (first_position + turn) % node_count
            pick = round((position + 0.5) / node_count, 3)
            writes = 0 if turn % node_count else step.options["writes"]
            yield replace(step, target="one", options={"pick": pick, "writes": writes})

    async def play(self, cluster: CanKill, step: Step) -> Evidence:
        replicas = replicas_of(cluster)
        if replicas.why_unusable:
            return ruled_out(replicas.why_unusable, is_last=self.is_once)
        await replicas.write_many(int(step.options["writes"]), WRITES_WITHIN_S)
        chosen = await choose_nodes(cluster, "one", step.options["pick"])

        with replicas.resting():
            await replicas.compare(SETTLES_WITHIN_S)
            try:
                await take_down(
                    cluster, step, chosen, "killed", lambda nodes: cluster.kill(nodes, lose_unsynced=False)
                )
            finally:
                in_force(cluster).end_span(step.number)
                restart = await start_again(cluster, step, "killed")
            compared = await replicas.compare(replicas.catch_up_s / 3)

        # A node may apply its log only once it learns of a new commit.
        if not (compared >= set(chosen.nodes) or replicas.differ):
            await replicas.write_many(1, WRITES_WITHIN_S)
            with replicas.resting():
                compared = await replicas.compare(SETTLES_WITHIN_S)
        is_compared = compared >= set(chosen.nodes) or replicas.differ
        complaints = (
            [] if is_compared else ["after its start, the node reached no index that another state had"]
        )
        return ended(restart, {}, complaints, "compared")
