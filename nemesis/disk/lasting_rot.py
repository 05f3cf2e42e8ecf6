"""The targets of `bit-rot` that do permanent damage: they flip a bit or truncate a file on a minority of the nodes.

Damage becomes visible only if clients get their answers from the damaged node. So the targets `…-lead` first let other
nodes fall behind. Then they start the damaged node in a bare majority with those lagging nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from crosswind._records import DamageReport, KeptDamageReport
from crosswind.nemesis.evidence import conclude, ended, no_target, not_gone
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanRot, CanTellElections, Cluster, Evidence, Step
from crosswind.nemesis.targets import aimed_at, drawn, find_leader, free

WEIGHTS = {"flip-lead": 4, "cut-lead": 2, "flip": 1, "cut": 1}
# The bursts are short, because the heal itself waits for an election.
LENGTHS = ((1, 0.6, 0.9),)
GAP_S = (0.5, 0.9)
# How long the system serves clients without the nodes that fall behind, and later with only the bare majority.
SERVE_S = 0.5


class KnowsDamage(Cluster, Protocol):
    def damaged_nodes(self) -> set[str]:
        """Return the nodes whose files a fault has damaged or deleted. These nodes are allowed to exit."""


class CanDamage(CanRot, CanTellElections, KnowsDamage, Protocol):
    async def damage(self, node: str, how: str, seed: int) -> DamageReport:
        """Flip a bit ("flip") in a file of a node that is down, or cut a file short ("cut")."""

    async def begin_nodes(self, nodes: Sequence[str]) -> None:
        """Start nodes, without waiting until they are ready."""

    async def keep_damage(self, node: str) -> KeptDamageReport:
        """Wait until the node answers. If it refuses to start, undo the last damage where possible, and restart it."""


@dataclass(slots=True)
class Damage:
    """The state of one step that damages a node's files.

    down:  the other nodes that the step has taken down
    begun: the nodes in `down` that the step has restarted
    """

    node: str
    evidence: Evidence
    down: list[str] = field(default_factory=list)
    begun: list[str] = field(default_factory=list)


def has_minority(cluster: CanDamage, aim: str) -> bool:
    """Return whether one of the nodes has enough peers that a minority of them can be damaged."""
    return any(len(_peers(cluster, node)) > 2 for node in aimed_at(cluster, aim))


def candidates(cluster: KnowsDamage, aim: str) -> list[str]:
    """Return the nodes that may be damaged next. In each role, the damaged nodes must remain a minority."""
    damaged_nodes = cluster.damaged_nodes()
    allowed_nodes = []
    for node in aimed_at(cluster, aim):
        peers = _peers(cluster, node)
        damaged_peers = (damaged_nodes | {node}).intersection(peers)
        if 2 * len(damaged_peers) < len(peers):
            allowed_nodes.append(node)
    return allowed_nodes


async def inject(cluster: CanDamage, step: Step) -> Evidence:
    """End one node, damage one of its files, and start it again.

    With a target `…-lead`, restart it in a bare majority with nodes that have fallen behind.
    """
    active_faults = in_force(cluster)
    pick = step.options["pick"]
    damage_kind, _, lead_suffix = step.target.partition("-")  # "flip-lead" gives "flip" and "lead"
    leader = await find_leader(cluster)
    candidate_nodes = candidates(cluster, step.aim)
    if candidate_nodes:
        # Keep those that no other fault has paused or ended.
        candidate_nodes = await free(cluster, candidate_nodes)
    if not candidate_nodes:
        return no_target(step.target, "only a minority may be damaged")
    (node,) = drawn(candidate_nodes, pick, 1)
    # This evidence is a placeholder. It stays if a step below raises an error, so that the heal still finds the node.
    fault = Damage(node, conclude([node], {}, ["the fault was not complete"], ""))
    active_faults.injected[step.number] = fault
    active_faults.silence([node], "down")

    # For a target "…-lead", all other peers will go down. Kill a minority of them first, so that those fall behind
    # while the rest serve. Skip this if another fault has already paused or ended a peer.
    peers = _peers(cluster, node)
    other_peers = [peer for peer in peers if peer != node]
    minority_size = (len(peers) - 1) // 2
    if lead_suffix and all(peer not in active_faults.silenced for peer in other_peers):
        fault.down = sorted(other_peers, key=lambda peer: peer == leader)  # the leader goes last
        active_faults.silence(fault.down, "down")
        await cluster.kill(fault.down[:minority_size], lose_unsynced=False)
        await asyncio.sleep(SERVE_S)

    # A node that was killed rebuilds its state from its files, whereas one that has shut down trusts its snapshots.
    # To test both, kill the node in three faults out of four, and shut it down in the fourth.
    seed = round(pick * 1000)
    if seed % 4:
        exit_facts = await cluster.kill([node], lose_unsynced=False)
    else:
        exit_facts = await cluster.stop_nodes([node])
    if fault.down:  # Now the peers that are up to date go down too.
        await cluster.kill(fault.down[minority_size:], lose_unsynced=False)

    # Damage the file only if the node has really ended.
    complaints = not_gone(exit_facts, [node])
    damage = {} if complaints else await cluster.damage(node, damage_kind, seed)
    # The first peers in `down` have fallen behind. With the damaged node, they make a bare majority.
    fault.begun = fault.down[: len(peers) // 2]
    await cluster.begin_nodes([node, *fault.begun])
    active_faults.hear(fault.begun, "down")

    if not complaints and not damage:
        complaints = [f"{node} had no data to change"]
    fault.evidence = conclude(
        [node],
        {"damaged": {node: damage}, "excused": [node] if damage else [], "also_down": fault.down},
        complaints,
        _describe(node, damage) if damage else "",
        f"started it with only {', '.join(fault.begun)}, which had fallen behind" if fault.begun else "",
    )
    return fault.evidence


async def heal(cluster: CanDamage, step: Step, fault: Damage) -> Evidence:
    """Restart the other nodes that the step took down, and return the final evidence.

    The fault is proven if the damaged node has read the damaged data, or has refused to start.
    """
    active_faults = in_force(cluster)
    node = fault.node
    # Find out whether the damaged node has become the leader, and then let the bare majority serve for a while.
    has_led = False
    if "elections" in cluster.capabilities:
        election = await cluster.elected(0, SERVE_S)
        if election is not None:
            leader, _term = election
            has_led = leader == node
    await asyncio.sleep(SERVE_S)

    still_down = [peer for peer in fault.down if peer not in fault.begun]
    # `inject` has already started the peers in `fault.begun`. We pass them to `start_nodes` too, so that it waits until
    # they are ready. A peer that another fault has paused or ended in the meantime is left out.
    nodes_to_start = still_down + [peer for peer in fault.begun if peer not in active_faults.silenced]
    if nodes_to_start:
        await cluster.start_nodes(nodes_to_start)
    active_faults.hear(still_down, "down")
    # `keep_damage` waits for the damaged node to start. If the node refuses, `keep_damage` undoes the damage and starts
    # the node again.
    reaction = await cluster.keep_damage(node)
    if reaction["runs"]:
        active_faults.hear([node], "down")
    del active_faults.injected[step.number]

    if not reaction["refused"]:
        outcome = f"the node read it, and {'led' if has_led else 'went on running'}; the damage stays"
    else:
        outcome = f"the node refused it, and {'runs again' if reaction['runs'] else 'stays down'}"
    complaints = []
    if fault.evidence.took_effect and not (reaction["was_read"] or reaction["refused"]):
        complaints.append(f"{fault.evidence.summary}; but {node} did not read the damage")
    evidence = ended(fault.evidence, {"kept": reaction, "led": has_led}, complaints, outcome)
    # If the node stays down, no fault may follow, because one more node down could be one too many.
    return replace(evidence, is_last=not reaction["runs"])


def _peers(cluster: Cluster, node: str) -> list[str]:
    return [other for other in cluster.nodes if cluster.roles[other] == cluster.roles[node]]


def _describe(node: str, damage: DamageReport) -> str:
    if "bit" in damage:
        return f"flipped bit {damage['bit']} of byte {damage['offset']:,} in {damage['file']} of {node}"
    return f"cut {damage['file']} of {node} from {damage['size_bytes']:,} to {damage['offset']:,} bytes"
