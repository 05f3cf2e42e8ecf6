"""Gives one node a small share of the CPU. It stays alive, so its peers may never treat it as failed."""

from __future__ import annotations

from random import Random
from typing import Any, Protocol

from crosswind._records import ThrottleReports
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, draw_pick
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, incomplete, no_target
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Cluster, Evidence, Range, Step
from crosswind.nemesis.targets import Chosen, choose_nodes

WEIGHTS = {"leader": 2, "one": 1}
# Long, since it takes a while until a slow node has fallen behind.
LENGTHS: tuple[Length, ...] = ((1, 1.0, 2.0), (2, 2.0, 4.0))
SHARES = (0.01, 0.02, 0.05, 0.1)
# The fault is proven if the node ran in at least MIN_SLICES time slices, and for at most MAX_SHARE of the time.
MIN_SLICES = 2
MAX_SHARE = 0.5


class CanThrottle(Cluster, Protocol):
    """A cluster that can limit a node's CPU time."""

    async def slow_down(self, node: str, share: float) -> ThrottleReports:
        """Let the node run only for the fraction `share` of the time. The limit also applies after a restart.

        Return when the limit has taken effect, or after 2 s.
        """

    async def speed_up(self, node: str) -> ThrottleReports:
        """Remove the node's CPU limit. A node that another fault has paused stays paused."""


class SlowNode(BaseNemesis):
    name = "slow-node"
    about = About(
        "lets a node run for only 1–10 % of the time",
        "it was stopped for at least half of the time, and ran in between",
    )
    does = Does({"cpu"})
    needs = frozenset({"throttle"})
    aimable = True
    weights = WEIGHTS
    lengths = LENGTHS
    options = {"pick": PICK, "share": Range(0.01, 0.3)}

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"pick": draw_pick(rng), "share": rng.choice(SHARES)}

    async def inject(self, cluster: CanThrottle, step: Step) -> Evidence:
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        in_force(cluster).injected[step.number] = chosen
        return _evidence(chosen, await cluster.slow_down(chosen.nodes[0], step.options["share"]))

    async def undo(self, cluster: CanThrottle, step: Step, chosen: Chosen) -> Evidence:
        return _evidence(chosen, await cluster.speed_up(chosen.nodes[0]))


def _evidence(chosen: Chosen, facts: ThrottleReports) -> Evidence:
    """Return the fault's evidence. It is proven if the node ran in several time slices, but was mostly stopped."""
    (node,) = chosen.nodes
    node_facts = facts.get(node)
    if node_facts is None:
        return incomplete(chosen.nodes)
    total_ms = node_facts["ran_ms"] + node_facts["stood_ms"]
    share = node_facts["ran_ms"] / total_ms if total_ms else 1.0
    slice_count = node_facts["slices"]
    plural = "s" if slice_count != 1 else ""
    proof = f"{node} could run for {share:.0%} of {total_ms / 1e3:.1f} s, in {slice_count} slice{plural}"
    complaints = []
    if not total_ms:
        complaints.append(f"{node} was paused or down all the time")
    elif slice_count < MIN_SLICES or share > MAX_SHARE:
        complaints.append(f"{proof}; expected {MIN_SLICES} or more, and at most {MAX_SHARE:.0%}")
    return conclude(chosen.nodes, {"slowed": dict(facts)}, complaints, proof, chosen.note)
