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
from crosswind.nemesis.nemesis import CanChangeMembers, CanCut, Cluster, Evidence, Facts, Link, Step
from crosswind.nemesis.process.kill import GAP_S
from crosswind.nemesis.process.outages import take_down
from crosswind.nemesis.targets import Chosen, choose_nodes, drawn, links_among

WEIGHTS = {"leader": 2, "one": 1}
# How long the node is away, besides the time that its removal and its return take.
LENGTHS: tuple[Length, ...] = ((2, 0.2, 0.7), (2, 0.7, 2.0))
# After a partition, a removed node runs on for so long, so that the others hear from it.
LINGERS_S = 0.5
UNWELL = "other faults never left all nodes alone that a majority needs"


class _CanSplit(CanChangeMembers, CanCut, Protocol):
    """A cluster whose members change, and whose links can be cut."""


@dataclass(slots=True)
class _Apart:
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
        force = in_force(cluster)
        chosen = Chosen((), UNWELL)
        if await _wait(lambda: can_spare(cluster, step.aim) and bool(_majority(cluster))):
            chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        if 0 < len(majority := _majority(cluster)) < len(cluster.nodes):
            fault = force.injected[step.number] = _Apart(incomplete(chosen.nodes))
            return await _remove_apart(cluster, fault, chosen.nodes[0], majority)

        async def remove(nodes: tuple[str, ...]) -> Facts:
            return await cluster.remove_node(nodes[0], _disturbed(cluster, step))

        return await take_down(cluster, step, chosen, "removed", remove, _not_removed, _tell)

    async def undo(self, cluster: _CanSplit, step: Step, begun: Evidence | _Apart) -> Evidence:
        force = in_force(cluster)
        if isinstance(begun, _Apart):
            leaving = begun.leaving
            begun = await _reunite(cluster, begun)
        else:
            leaving = list(begun.nodes)
        facts: Facts = {}
        for node in leaving:
            force.silence([node], "down")
            facts |= await cluster.add_node(node, _disturbed(cluster, step))
            force.hear([node], "down")
        removed = begun.facts.get("removed", {})
        found = [it for said in (*removed.values(), *facts.values()) for it in said.get("disagreements", ())]
        last = dict(list(facts.items())[-1:])
        complaints = not_replaced(removed, facts, list(removed)) + _not_added(last, cluster.nodes)
        how = f"added again, without data; {_tell(last)}"
        evidence = ended(begun, {"added": facts, "disagreements": found}, complaints, how)
        return replace(evidence, is_last=bool(found))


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
        force = in_force(cluster)
        pick = step.options["pick"]
        chosen = Chosen((), UNWELL)
        if await _wait(lambda: not (force.silenced or force.cut)):
            chosen = await choose_nodes(cluster, "leader", pick)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        others = [node for node in cluster.nodes if node not in chosen.nodes]
        majority = drawn(others, pick, len(cluster.nodes) // 2 + 1)
        links = [(a, b) for a, b in links_among(cluster.nodes) if (a in majority) != (b in majority)]
        fault = force.injected[step.number] = _Apart(incomplete(chosen.nodes), cut=links)
        force.sever(links)
        await cluster.cut(links, "packets")
        (node,) = chosen.nodes if step.target == "minority" else drawn(majority, pick, 1)
        return await _remove_apart(cluster, fault, node, majority)


async def _remove_apart(cluster: _CanSplit, fault: _Apart, node: str, majority: Sequence[str]) -> Evidence:
    """Request the removal of a node. Send the request to the side of the partition that does not contain the node.

    If that side is the majority, retry until it has had time to elect a leader. If that side is the minority and it
    agrees, ask it to remove further nodes, until it would be a majority of the remaining members.
    """
    minority = [other for other in cluster.nodes if other not in majority]
    answers: dict[str, str] = {}

    async def agrees(asked: Sequence[str], leaving: str) -> bool:
        fault.leaving += [] if leaving in fault.leaving else [leaving]
        answers[leaving] = await cluster.ask_to_remove(leaving, asked)
        return not answers[leaving]

    if node in minority:
        within_s = 2 * cluster.leader_deadline_s
        _: bool = await until(lambda: agrees(majority, node), within_s, targets.POLL_S)
    else:
        for leaving in sorted(majority, key=lambda it: it != node)[: len(majority) - len(minority) + 1]:
            if not await agrees(minority, leaving):
                break
    said = ", ".join(f"{it} ({f'refused: {why}' if why else 'agreed'})" for it, why in answers.items())
    side = "majority" if node in minority else "minority"
    proof = f"with {' and '.join(minority)} cut off, the {side} was asked to remove {said}"
    fault.evidence = conclude(minority, {"asked": answers}, [], proof)
    return fault.evidence


async def _reunite(cluster: _CanSplit, fault: _Apart) -> Evidence:
    """End this fault's partition and prove that it took effect. Then wait for other faults' partitions to end."""
    force = in_force(cluster)
    evidence = fault.evidence
    if links := fault.cut:
        facts = await cluster.mend(links)
        force.mend(links)
        fault.cut = ()
        held = f"{sum(count(facts, link, 'held_bytes') for link in links)} bytes held back"
        evidence = fault.evidence = ended(evidence, {"links": facts}, not_held(facts, links, links), held)
    await _wait(lambda: len(_majority(cluster)) == len(cluster.nodes))
    await asyncio.sleep(LINGERS_S)
    return evidence


async def _wait(holds: Callable[[], bool]) -> bool:
    return await until(holds, targets.FREE_DEADLINE_S, targets.POLL_S)


def can_spare(cluster: Cluster, aim: str) -> bool:
    """Return whether a majority remains if one more node stops, in addition to those that are paused or down."""
    return 2 * (len(in_force(cluster).silenced.keys() - {aim}) + 1) < len(cluster.nodes)


def _majority(cluster: Cluster) -> tuple[str, ...]:
    """Return the largest group of nodes that all reach each other, or no nodes if it is not a majority."""
    cut = set(in_force(cluster).cut)
    nodes = cluster.nodes
    sides = (side for size in range(len(nodes), len(nodes) // 2, -1) for side in combinations(nodes, size))
    return next((side for side in sides if cut.isdisjoint(links_among(side))), ())


def _disturbed(cluster: Cluster, step: Step) -> Callable[[], bool]:
    """Return a function that tells whether another fault is in force."""
    force = in_force(cluster)
    return lambda: bool(force.cut or force.injected.keys() - {step.number} or len(force.silenced) > 1)


def _not_removed(facts: Facts, nodes: Sequence[str]) -> list[str]:
    """Return complaints unless the node was a member before, has exited, and is now in no other node's member list."""
    ((node, said),) = facts.items()
    was_member = any(node in listed for listed in said["before"].values())
    return [
        *not_gone(facts, nodes),
        *([] if was_member else [f"{node} was no member before"]),
        *(f"{other} still lists {node}" for other, listed in _agreed(said).items() if node in listed),
    ]


def _not_added(facts: Facts, nodes: Sequence[str]) -> list[str]:
    """Return a complaint for each member list that lacks one of the nodes."""
    return [
        f"{other} does not list {node}"
        for said in facts.values()
        for other, listed in _agreed(said).items()
        for node in nodes
        if node not in listed
    ]


def _agreed(said: Facts) -> dict[str, list[str]]:
    """Return each node's list of members, or {} if the nodes disagree.

    A disagreement is reported as a bug of the system, so it must not also count as missing proof of the fault.
    """
    return {} if said.get("disagreements") else said["members"]


def _tell(facts: Facts) -> str:
    members = sorted(
        {node for said in facts.values() for listed in said["members"].values() for node in listed}
    )
    refused = next((said["refused"] for said in facts.values() if said.get("refused")), "")
    killed = f"; killed first, since it could not leave: {refused}" if refused else ""
    return f"members: {', '.join(members)}{killed}"
