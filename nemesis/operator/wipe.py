"""Restarts a member with an empty data directory, as after a lost disk. The node is not told to join the cluster.

The node may refuse to start, but no answer may be wrong. Two rules keep the fault within what a replicated system can
survive. First, the files are deleted only after the other nodes have served without the node, so a majority has
everything that the node had acknowledged. Second, only a minority of the nodes may be lost. A wiped node counts as
lost from then on, since there is no way to tell when it has caught up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import replace
from random import Random
from typing import Protocol

from crosswind._polling import until
from crosswind._records import WipedStartReport, WipeReport
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.disk.lasting_rot import KnowsDamage, candidates
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import ended
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanChangeMembers, Evidence, Facts, Setting, Step
from crosswind.nemesis.operator.membership import LENGTHS, NO_MAJORITY_NOTE, WEIGHTS, can_spare
from crosswind.nemesis.process.kill import GAP_S
from crosswind.nemesis.process.outages import take_down
from crosswind.nemesis.states import serving
from crosswind.nemesis.targets import FREE_DEADLINE_S, POLL_S, Chosen, choose_nodes, drawn

# The other nodes must serve within this multiple of the deadline for a leader. Votes may split, and clients must time
# out first.
SERVE_TIMEOUT_FACTOR = 4


class CanWipe(CanChangeMembers, KnowsDamage, Protocol):
    """A cluster that can delete a node's files. Changing its members also needs the capability "members"."""

    async def wipe(self, node: str) -> WipeReport:
        """Delete the files of a node that is down. It is one of `damaged_nodes` until it is added as a new member."""

    async def start_wiped(self, node: str) -> WipedStartReport:
        """Start the node, and wait until it answers or ends."""


class Wipe(BaseNemesis):
    name = "wipe"
    about = About(
        "kills a node, deletes its files, and starts it without telling it to join. It may refuse to "
        "start, but no answer may be wrong",
        "clients were served without it, and files were deleted",
    )
    does = Does({"data", "processes"}, restarts=True, outage=True, opt_in=True)
    needs = frozenset({"kill", "wipe"})
    aimable = True
    min_nodes = 3  # the others still have the data
    weights = WEIGHTS
    lengths = LENGTHS
    gap_s = GAP_S

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        """Draw the steps, and aim the first fault at the first node.

        In most systems that node bootstraps the cluster, and a run may be able to wipe only one node.
        """
        return [
            replace(step, target="one", options={"pick": 0.0}) if step.number == first else step
            for step in super().plan(rng, setting, first)
        ]

    async def inject(self, cluster: CanWipe, step: Step) -> Evidence:
        """Kill a node, and delete its files once the other nodes have served without it."""
        active_faults = in_force(cluster)
        chosen = await _choose(cluster, step)
        killed = await take_down(
            cluster, step, chosen, "killed", lambda nodes: cluster.kill(nodes, lose_unsynced=False)
        )
        if not killed.took_effect:
            return killed
        (node,) = killed.nodes

        # This evidence is a placeholder. It stays if the wait or the deletion is interrupted.
        active_faults.injected[step.number] = ended(killed, {}, [f"the files of {node} were not deleted"], "")
        if await _is_served_without(cluster, killed.nodes):
            wiped = await cluster.wipe(node)
            complaints = []
            if not wiped["files"]:
                complaints.append(f"{node} had written no data into node.directory, so it lost nothing")
            outcome = f"the others served without it; deleted its files ({wiped['files']:,})"
            evidence = ended(killed, {"wiped": wiped}, complaints, outcome)
        else:
            evidence = ended(
                killed, {}, [f"the others did not serve without {node}, so it kept its files"], ""
            )
        active_faults.injected[step.number] = evidence
        return evidence

    async def undo(self, cluster: CanWipe, step: Step, begun: Evidence) -> Evidence:
        """Start the wiped node.

        If the node refuses to start and the system supports membership changes, add the node as a new member, as an
        operator would.
        """
        (node,) = begun.nodes
        active_faults = in_force(cluster)
        if "wiped" not in begun.facts:  # The node has kept its files, so this is an ordinary start.
            await cluster.start_nodes([node])
            active_faults.hear([node], "down")
            return begun

        started = await cluster.start_wiped(node)
        facts: Facts = {"started": started}
        is_lost = False
        if started["runs"]:
            outcome = "it runs again, without data"
        elif "members" in cluster.capabilities:
            outcome = f"it refused to start ({started['said']}), and was added as a new member"
            facts["added"] = await cluster.add_node(node)
        else:
            outcome = f"it refused to start ({started['said']}), and stays down"
            is_lost = True
        if not is_lost:
            active_faults.hear([node], "down")
        # With a node lost, the next fault could be one too many.
        return replace(ended(begun, facts, [], outcome), is_last=is_lost)


async def _choose(cluster: CanWipe, step: Step) -> Chosen:
    """Choose the node to wipe, once the other nodes can be expected to serve without it.

    Use the step's target, unless wiping it would leave more than a minority of its role without data.
    In that case, choose another node.
    """
    active_faults = in_force(cluster)

    def can_lose_a_node() -> bool:
        # No link may be cut, unless the step is aimed at one particular node.
        return can_spare(cluster, step.aim) and (not active_faults.cut or step.aim in cluster.nodes)

    if not await until(can_lose_a_node, FREE_DEADLINE_S, POLL_S, what="a majority that can spare a node"):
        return Chosen((), NO_MAJORITY_NOTE)
    chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
    allowed_nodes = candidates(cluster, step.aim)
    if set(chosen.nodes) <= set(allowed_nodes):
        return chosen
    return Chosen(
        drawn(allowed_nodes, step.options["pick"], 1), "only a minority of a role may lose its data"
    )


async def _is_served_without(cluster: CanWipe, down_nodes: Collection[str]) -> bool:
    """Wait until a node outside `down_nodes` leads and client operations succeed. Return False on timeout.

    A scripted test has no load, so it waits only for the leader. The script must check that clients are served.
    """
    count_successes = in_force(cluster).succeeded
    within_s = SERVE_TIMEOUT_FACTOR * cluster.leader_deadline_s

    async def has_other_leader() -> bool:
        if "elections" not in cluster.capabilities:  # The system has no leaders to wait for.
            return True
        return await cluster.leader() not in (None, *down_nodes)

    has_leader: bool = await until(has_other_leader, within_s, POLL_S, what="another node to lead")
    if not has_leader:
        return False
    await asyncio.sleep(POLL_S)  # replies that the node sent before its end must not count
    return count_successes is None or await serving(count_successes, within_s)
