"""The targets of `bit-rot` that do permanent damage: they flip a bit or truncate a file on a minority of the nodes.

Damage becomes visible only if clients get their answers from the damaged node. So the targets `…-lead` first let other
nodes fall behind. Then they start the damaged node in a bare majority with those lagging nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Protocol

from crosswind.nemesis.evidence import conclude, ended, no_target, not_gone
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanRot, CanTellElections, Cluster, Evidence, Facts, Step
from crosswind.nemesis.targets import aimed_at, drawn, find_leader, free

WEIGHTS = {"flip-lead": 4, "cut-lead": 2, "flip": 1, "cut": 1}
# Short, since a heal waits for an election by itself.
LENGTHS = ((1, 0.6, 0.9),)
GAP_S = (0.5, 0.9)
# How long clients are served without the nodes that fall behind, and by the bare majority.
SERVE_S = 0.5


class KnowsDamage(Cluster, Protocol):
    def damaged_nodes(self) -> set[str]:
        """Return the nodes whose files a fault has damaged or deleted. These nodes are allowed to exit."""


class CanDamage(CanRot, CanTellElections, KnowsDamage, Protocol):
    async def damage(self, node: str, how: str, seed: int) -> Facts:
        """Flip a bit ("flip") in a file of a node that is down, or cut a file short ("cut").
        Facts: {"file", "offset", "size_bytes"} and for a flip "bit"; {} if there is no data."""

    async def begin_nodes(self, nodes: Sequence[str]) -> None:
        """Start nodes, without waiting until they are ready."""

    async def keep_damage(self, node: str) -> Facts:
        """Wait until the node answers. If it refuses to start, undo the last damage where possible, and restart it.
        Facts: {"was_read": bool, "refused": bool, "runs": bool}.
        """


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
    return any(len(_peers(cluster, node)) > 2 for node in aimed_at(cluster, aim))


def candidates(cluster: KnowsDamage, aim: str) -> list[str]:
    """Return the nodes that may be damaged next. In each role, the damaged nodes must remain a minority."""
    damaged = cluster.damaged_nodes()
    return [
        node
        for node in aimed_at(cluster, aim)
        if 2 * len((damaged | {node}).intersection(peers := _peers(cluster, node))) < len(peers)
    ]


async def inject(cluster: CanDamage, step: Step) -> Evidence:
    force = in_force(cluster)
    pick = step.options["pick"]
    how, _, leads = step.target.partition("-")
    leader = await find_leader(cluster)
    among = candidates(cluster, step.aim)
    if not among or not (among := await free(cluster, among)):
        return no_target(step.target, "only a minority may be damaged")
    (node,) = drawn(among, pick, 1)
    fault = force.injected[step.number] = Damage(
        node, conclude([node], {}, ["the fault was not complete"], "")
    )
    force.silence([node], "down")
    peers = _peers(cluster, node)
    if leads and all(peer == node or peer not in force.silenced for peer in peers):
        fault.down = sorted((peer for peer in peers if peer != node), key=lambda peer: peer == leader)
        force.silence(fault.down, "down")
        await cluster.kill(fault.down[: (len(peers) - 1) // 2], lose_unsynced=False)
        await asyncio.sleep(SERVE_S)
    # A node that was killed rebuilds its state from its files. One that has shut down trusts its snapshots.
    seed = round(pick * 1000)
    gone = await (cluster.kill([node], lose_unsynced=False) if seed % 4 else cluster.stop_nodes([node]))
    if fault.down:
        await cluster.kill(fault.down[(len(peers) - 1) // 2 :], lose_unsynced=False)
    complaints = not_gone(gone, [node])
    done = {} if complaints else await cluster.damage(node, how, seed)
    fault.begun = fault.down[: len(peers) // 2]
    await cluster.begin_nodes([node, *fault.begun])
    force.hear(fault.begun, "down")
    fault.evidence = conclude(
        [node],
        {"damaged": {node: done}, "excused": ([node] if done else []), "also_down": fault.down},
        complaints or ([] if done else [f"{node} had no data to change"]),
        _describe(node, done) if done else "",
        f"started it with only {', '.join(fault.begun)}, which had fallen behind" if fault.begun else "",
    )
    return fault.evidence


async def heal(cluster: CanDamage, step: Step, fault: Damage) -> Evidence:
    """Restart the other nodes that the step took down, and return the final evidence.

    The fault is proven if the damaged node has read the damaged data, or has refused to start.
    """
    force = in_force(cluster)
    node = fault.node
    elected = await cluster.elected(0, SERVE_S) if "elections" in cluster.capabilities else None
    led = elected is not None and elected[0] == node
    await asyncio.sleep(SERVE_S)
    rest = [other for other in fault.down if other not in fault.begun]
    if others := [*rest, *(other for other in fault.begun if other not in force.silenced)]:
        await cluster.start_nodes(others)
    force.hear(rest, "down")
    kept = await cluster.keep_damage(node)
    if kept["runs"]:
        force.hear([node], "down")
    del force.injected[step.number]
    if not kept["refused"]:
        how = f"the node read it, and {'led' if led else 'went on running'}; the damage stays"
    else:
        how = f"the node refused it, and {'runs again' if kept['runs'] else 'stays down'}"
    unread = fault.evidence.took_effect and not (kept["was_read"] or kept["refused"])
    complaints = [f"{fault.evidence.summary}; but {node} did not read the damage"] * unread
    evidence = ended(fault.evidence, {"kept": kept, "led": led}, complaints, how)
    return replace(evidence, is_last=not kept["runs"])  # one more node down could be one too many


def _peers(cluster: Cluster, node: str) -> list[str]:
    return [other for other in cluster.nodes if cluster.roles[other] == cluster.roles[node]]


def _describe(node: str, done: Facts) -> str:
    if "bit" in done:
        return f"flipped bit {done['bit']} of byte {done['offset']:,} in {done['file']} of {node}"
    return f"cut {done['file']} of {node} from {done['size_bytes']:,} to {done['offset']:,} bytes"
