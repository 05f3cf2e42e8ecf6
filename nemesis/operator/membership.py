"""Removes a node from the cluster and adds it again as a new member without data, as operators do with a machine that
they replace."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind._polling import until
from crosswind.nemesis import targets
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import Length
from crosswind.nemesis.does import Does
from crosswind.nemesis.evidence import ended, no_target, not_gone, not_replaced
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanChangeMembers, Cluster, Evidence, Facts, Step
from crosswind.nemesis.process.kill import GAP_S
from crosswind.nemesis.process.outages import take_down
from crosswind.nemesis.targets import Chosen, choose_nodes

WEIGHTS = {"leader": 2, "one": 1}
# How long the node is away, besides the time that its removal and its return take.
LENGTHS: tuple[Length, ...] = ((2, 0.2, 0.7), (2, 0.7, 2.0))


class Membership(BaseNemesis):
    name = "membership"
    does = Does({"members", "processes"}, restarts=True)
    needs = frozenset({"members"})
    aimable = True
    min_nodes = 3  # two members go on without the third
    weights = WEIGHTS
    lengths, gap_s = LENGTHS, GAP_S

    async def inject(self, cluster: CanChangeMembers, step: Step) -> Evidence:
        """Wait until no other fault has silenced a node or cut a link: with one node less, the others might then lack a
        majority."""
        chosen = Chosen((), "other faults never left all nodes alone")
        if await _all_are_well(cluster):
            chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)

        async def remove(nodes: tuple[str, ...]) -> Facts:
            return await cluster.remove_node(nodes[0])

        return await take_down(cluster, step, chosen, "removed", remove, _not_removed, _tell)

    async def undo(self, cluster: CanChangeMembers, step: Step, begun: Evidence) -> Evidence:
        facts = await cluster.add_node(begun.nodes[0])
        in_force(cluster).hear(begun.nodes, "down")
        complaints = not_replaced(begun.facts.get("removed", {}), facts, begun.nodes)
        complaints += _not_added(facts, cluster.nodes)
        return ended(begun, {"added": facts}, complaints, f"added again, without data; {_tell(facts)}")


async def _all_are_well(cluster: Cluster) -> bool:
    """Wait until no fault silences a node or cuts a link; return False if that does not come in time."""
    force = in_force(cluster)
    return await until(lambda: not (force.silenced or force.cut), targets.FREE_DEADLINE_S, targets.POLL_S)


def _not_removed(facts: Facts, nodes: Sequence[str]) -> list[str]:
    """Complain unless the node was listed as a member before, and none of the others lists it now."""
    ((node, said),) = facts.items()
    was_member = any(node in listed for listed in said["before"].values())
    return [
        *not_gone(facts, nodes),
        *([] if was_member else [f"{node} was no member before"]),
        *(f"{other} still lists {node}" for other, listed in said["members"].items() if node in listed),
    ]


def _not_added(facts: Facts, nodes: Sequence[str]) -> list[str]:
    """Complain about nodes that are missing in a member's list."""
    ((_, said),) = facts.items()
    return [
        f"{other} does not list {node}"
        for other, listed in said["members"].items()
        for node in nodes
        if node not in listed
    ]


def _tell(facts: Facts) -> str:
    ((_, said),) = facts.items()
    members = sorted({node for listed in said["members"].values() for node in listed})
    killed = f"; killed first, since it could not leave: {said['refused']}" if said.get("refused") else ""
    return f"members: {', '.join(members)}{killed}"
