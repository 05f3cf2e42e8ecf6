"""Removes a node from the cluster and adds it again as a new member without data, as when a machine is replaced.

During a partition, the request to remove the node goes to the side that does not contain the node. The node keeps
running, and does not learn of the request.
A majority may accept the removal. A minority must refuse it, since otherwise both sides could serve clients.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import Protocol

from crosswind._polling import until
from crosswind._records import MemberLists, MemberReport, MemberReports
from crosswind.nemesis import targets
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import Length
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import (
    conclude,
    count,
    ended,
    incomplete,
    no_target,
    not_gone,
    not_held,
    not_replaced,
)
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanChangeMembers, CanCut, Cluster, Evidence, Link, Step
from crosswind.nemesis.process.kill import GAP_S
from crosswind.nemesis.process.outages import take_down
from crosswind.nemesis.targets import Chosen, choose_nodes, drawn, links_among

WEIGHTS = {"leader": 2, "one": 1}
# How long the node is away, besides the time that its removal and its return take.
LENGTHS: tuple[Length, ...] = ((2, 0.2, 0.7), (2, 0.7, 2.0))
# After a partition, a removed node keeps running for this long, so that the others hear from it.
LINGERS_S = 0.5
NO_MAJORITY_NOTE = "other faults never left all nodes alone that a majority needs"


class _CanSplit(CanChangeMembers, CanCut, Protocol):
    """A cluster whose members change, and whose links can be cut."""


@dataclass(slots=True)
class _PartitionedChange:
    """The state of a membership change during a partition.

    leaving: the nodes whose removal was requested
    cut:     the links that this fault has cut
    """

    evidence: Evidence
    leaving: list[str] = field(default_factory=list)
    cut: Sequence[Link] = ()


class Membership(BaseNemesis):
    name = "membership"
    about = About(
        "removes a node from the cluster, deletes its files, and adds it as a new member",
        "the lists of members before, during and after",
    )
    does = Does({"members", "processes"}, restarts=True)
    needs = frozenset({"members"})
    aimable = True
    min_nodes = 3  # two members go on without the third
    checkers = ("members",)
    weights = WEIGHTS
    lengths = LENGTHS
    gap_s = GAP_S

    async def inject(self, cluster: _CanSplit, step: Step) -> Evidence:
        """Remove a node from the cluster, once a majority can do without it."""
        active_faults = in_force(cluster)
        chosen = Chosen((), NO_MAJORITY_NOTE)  # This empty choice stays if the wait times out.
        if await _wait(
            lambda: can_spare(cluster, step.aim) and bool(_majority(cluster)),
            what="a majority that can spare a node",
        ):
            chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)

        # `_majority` returns the largest group of nodes that reach each other. If that group lacks some nodes, another
        # fault has partitioned the cluster, and the removal is only requested from one side.
        majority = _majority(cluster)
        is_partitioned = 0 < len(majority) < len(cluster.nodes)
        if is_partitioned:
            fault = _PartitionedChange(incomplete(chosen.nodes))
            active_faults.injected[step.number] = fault
            return await _remove_in_partition(cluster, fault, chosen.nodes[0], majority)

        async def remove(nodes: tuple[str, ...]) -> MemberReports:
            return await cluster.remove_node(nodes[0], _disturbed(cluster, step))

        return await take_down(cluster, step, chosen, "removed", remove, _not_removed, _describe_members)

    async def undo(self, cluster: _CanSplit, step: Step, begun: Evidence | _PartitionedChange) -> Evidence:
        """Add the removed nodes again, as new members without data."""
        active_faults = in_force(cluster)
        if isinstance(begun, _PartitionedChange):
            removed_nodes = begun.leaving
            inject_evidence = await _end_partition(cluster, begun)
        else:
            removed_nodes = list(begun.nodes)
            inject_evidence = begun

        added: MemberReports = {}
        for node in removed_nodes:
            active_faults.silence([node], "down")
            added |= await cluster.add_node(node, _disturbed(cluster, step))
            active_faults.hear([node], "down")

        removed = inject_evidence.facts.get("removed", {})
        disagreements = []
        for node_facts in (*removed.values(), *added.values()):
            disagreements.extend(node_facts.get("disagreements", ()))
        # The lists of members are complete only after the last node has been added, so only that node's facts count.
        last_added = dict(list(added.items())[-1:])
        complaints = not_replaced(removed, added, list(removed)) + _not_added(last_added, cluster.nodes)
        outcome = f"added again, without data; {_describe_members(last_added)}"
        evidence = ended(
            inject_evidence, {"added": added, "disagreements": disagreements}, complaints, outcome
        )
        # If the nodes disagree about the members, no further fault may follow.
        return replace(evidence, is_last=bool(disagreements))


class MembershipInPartition(Membership):
    """A membership change during a partition that puts the leader in the largest possible minority.

    The target says which side of the partition contains the node to remove.
    """

    name = "membership-partition"
    about = About(
        "changes the members while the leader is cut off with a minority",
        "bytes held back, the answer, and the lists of members",
    )
    does = Does({"members", "processes", "links"}, restarts=True)
    needs = frozenset({"members", "cut"})
    aimable = False
    weights = {"minority": 1, "majority": 1}

    async def inject(self, cluster: _CanSplit, step: Step) -> Evidence:
        """Cut the leader off with a minority, and ask one side to remove a node of the other side."""
        active_faults = in_force(cluster)
        pick = step.options["pick"]
        chosen = Chosen((), NO_MAJORITY_NOTE)  # This empty choice stays if the wait times out.
        if await _wait(lambda: not (active_faults.silenced or active_faults.cut), what="other faults to end"):
            chosen = await choose_nodes(cluster, "leader", pick)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)

        followers = [node for node in cluster.nodes if node not in chosen.nodes]
        majority = drawn(followers, pick, len(cluster.nodes) // 2 + 1)
        links = [
            (src, dst) for src, dst in links_among(cluster.nodes) if (src in majority) != (dst in majority)
        ]
        fault = _PartitionedChange(incomplete(chosen.nodes), cut=links)
        active_faults.injected[step.number] = fault
        active_faults.sever(links)
        await cluster.cut(links, "packets")

        # Remove the leader, which is in the minority, or else a node of the majority.
        (node,) = chosen.nodes if step.target == "minority" else drawn(majority, pick, 1)
        return await _remove_in_partition(cluster, fault, node, majority)


async def _remove_in_partition(
    cluster: _CanSplit, fault: _PartitionedChange, node: str, majority: Sequence[str]
) -> Evidence:
    """Request the removal of a node. Send the request to the side of the partition that does not contain the node.

    If the majority is asked, retry until it has had time to elect a leader. If the minority is asked, it should refuse.
    If it agrees, ask it to remove further nodes, until the minority would be a majority of the remaining members.
    """
    minority = [other for other in cluster.nodes if other not in majority]
    refusals: dict[str, str] = {}  # {node to remove: why its removal was refused, or "" if it was accepted}

    async def request_removal(side: Sequence[str], leaving_node: str) -> bool:
        """Ask the nodes of one side to remove a node, record their answer, and return whether they agreed."""
        if leaving_node not in fault.leaving:
            fault.leaving.append(leaving_node)
        refusals[leaving_node] = await cluster.ask_to_remove(leaving_node, side)
        return not refusals[leaving_node]

    if node in minority:
        within_s = 2 * cluster.leader_deadline_s
        _: bool = await until(
            lambda: request_removal(majority, node),
            within_s,
            targets.POLL_S,
            what=f"the majority to remove {node}",
        )
    else:
        removal_order = sorted(majority, key=lambda other: other != node)  # `node` goes first
        # After this many removals from the larger side, the minority would outnumber the members that remain there.
        removals_needed = len(majority) - len(minority) + 1
        for leaving_node in removal_order[:removals_needed]:
            if not await request_removal(minority, leaving_node):
                break

    answers = []
    for leaving_node, reason in refusals.items():
        answer = f"refused: {reason}" if reason else "agreed"
        answers.append(f"{leaving_node} ({answer})")
    side_name = "majority" if node in minority else "minority"
    proof = f"with {' and '.join(minority)} cut off, the {side_name} was asked to remove {', '.join(answers)}"
    fault.evidence = conclude(minority, {"asked": refusals}, [], proof)
    return fault.evidence


async def _end_partition(cluster: _CanSplit, fault: _PartitionedChange) -> Evidence:
    """End this fault's partition and prove that it took effect. Then wait for other faults' partitions to end."""
    active_faults = in_force(cluster)
    evidence = fault.evidence
    if links := fault.cut:
        facts = await cluster.mend(links)
        active_faults.mend(links)
        fault.cut = ()
        held_bytes = sum(count(facts, link, "held_bytes") for link in links)
        # Any single link may have been idle, but at least one must have held something back.
        complaints = not_held(facts, links, may_be_quiet=links)
        evidence = ended(evidence, {"links": facts}, complaints, f"{held_bytes} bytes held back")
        fault.evidence = evidence
    await _wait(lambda: len(_majority(cluster)) == len(cluster.nodes), what="all partitions to end")
    await asyncio.sleep(LINGERS_S)  # A removed node still runs for a moment, so that the others hear from it.
    return evidence


async def _wait(condition: Callable[[], bool], *, what: str) -> bool:
    return await until(condition, targets.FREE_DEADLINE_S, targets.POLL_S, what=what)


def can_spare(cluster: Cluster, aim: str) -> bool:
    """Return whether a majority remains if one more node stops, in addition to those that are paused or down."""
    unavailable_count = len(in_force(cluster).silenced.keys() - {aim}) + 1
    return 2 * unavailable_count < len(cluster.nodes)


def _majority(cluster: Cluster) -> tuple[str, ...]:
    """Return the largest group of nodes that all reach each other, or no nodes if it is not a majority."""
    cut_links = set(in_force(cluster).cut)
    nodes = cluster.nodes
    for size in range(len(nodes), len(nodes) // 2, -1):
        for group in combinations(nodes, size):
            if cut_links.isdisjoint(links_among(group)):
                return group
    return ()


def _disturbed(cluster: Cluster, step: Step) -> Callable[[], bool]:
    """Return a function that tells whether another fault is in force."""
    active_faults = in_force(cluster)
    return lambda: bool(
        active_faults.cut or active_faults.injected.keys() - {step.number} or len(active_faults.silenced) > 1
    )


def _not_removed(facts: MemberReports, nodes: Sequence[str]) -> list[str]:
    """Return complaints unless the node was a member before, has exited, and is now in no other node's member list."""
    ((node, node_facts),) = facts.items()
    was_member = any(node in members for members in node_facts["before"].values())
    complaints = not_gone(facts, nodes)
    if not was_member:
        complaints.append(f"{node} was no member before")
    for other, members in _agreed_members(node_facts).items():
        if node in members:
            complaints.append(f"{other} still lists {node}")
    return complaints


def _not_added(facts: MemberReports, nodes: Sequence[str]) -> list[str]:
    """Return a complaint for each member list that lacks one of the nodes."""
    complaints = []
    for node_facts in facts.values():
        for other, members in _agreed_members(node_facts).items():
            complaints += [f"{other} does not list {node}" for node in nodes if node not in members]
    return complaints


def _agreed_members(node_facts: MemberReport) -> MemberLists:
    """Return each node's list of members, or {} if the nodes disagree.

    A disagreement is reported as a bug of the system, so it must not also count as missing proof of the fault.
    """
    return {} if node_facts.get("disagreements") else node_facts["members"]


def _describe_members(facts: MemberReports) -> str:
    """Describe which members the nodes report, and why a node had to be killed before its removal."""
    all_members: set[str] = set()
    for node_facts in facts.values():
        all_members.update(*node_facts["members"].values())
    description = f"members: {', '.join(sorted(all_members))}"
    refusals = [node_facts["refused"] for node_facts in facts.values() if node_facts.get("refused")]
    if refusals:
        description += f"; killed first, since it could not leave: {refusals[0]}"
    return description
