"""A rolling upgrade: each fault stops one node, and its heal starts that node with another version.

Between two faults, the cluster runs a mix of versions. The last heal does not undo the upgrade.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import PurePosixPath
from random import Random
from typing import Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import CALM_AT_END_S, FIRST_S, PICK, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, never_injected, not_replaced
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanKill, Evidence, Facts, Setting, Step
from crosswind.nemesis.process.outages import take_down
from crosswind.nemesis.targets import Chosen, aimed_at, drawn, free

NEXT = "next"
PREVIOUS = "previous"
WEIGHTS = {"one": 1, "leader": 1, "follower": 2}
# How long a node is down besides its stop and its start, unless the run is too short for that.
DOWN_S = (0.2, 0.6)
# Where nodes may go back, they do so again and again as long as each move has this much time.
MOVE_S = 6.0
REMEDY = (
    "let `start` choose the program by node.version; if versions differ in other ways, add a method version_of(node)"
    " that asks the node"
)


class CanUpgrade(CanKill, Protocol):
    @property
    def versions(self) -> Mapping[str, Sequence[str]]:
        """Return {node: its versions, oldest first} for the nodes that have versions."""

    def version(self, node: str) -> str: ...
    def set_version(self, node: str, version: str) -> None:
        """Set the version that the node runs from its next start on."""

    def can_downgrade(self, node: str) -> bool:
        """Return whether the system allows this node to return to its previous version now."""

    async def program(self, node: str, *, wait: bool) -> Facts:
        """Return which program a node runs: {"code": {checksum: path}, "reported": version}.

        "code" lists the files that the node's processes run. "reported" is the version that the node reports, or None.

        wait: retry for a while if the node does not answer
        """


class Upgrade(BaseNemesis):
    """The nemesis that moves one node after another to its next or previous version.

    nodes:         the number of nodes that have versions to switch between; None if all nodes have them
    can_downgrade: whether the system's class declares that it supports downgrades
    """

    name = "upgrade"
    about = About(
        "moves one node after another to its next version",
        "the node runs other code, or reports the new version",
    )
    does = Does({"processes"}, restarts=True, outage=True, hunt_weight=9)
    needs = frozenset({"kill", "versions"})
    aimable = True
    weights = WEIGHTS
    options = {"pick": PICK, "to": (NEXT, PREVIOUS)}

    def __init__(self, versions: int = 2, can_downgrade: object = False, nodes: int | None = None) -> None:
        self._versions = versions
        self._can_downgrade = can_downgrade
        self._nodes = nodes

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        """Spread the version changes evenly over the run, so that the last version also runs for a while."""
        at_s = rng.uniform(*FIRST_S)
        room_s = setting.time_limit_s - CALM_AT_END_S - at_s
        moves = self._moves(self._nodes or len(setting.nodes), int(room_s / MOVE_S))
        slot_s = room_s / len(moves)
        begins = [at_s + slot_s * (number + rng.uniform(0, 0.2)) for number in range(len(moves))]
        windows = [(round(it, 3), round(it + min(rng.uniform(*DOWN_S), slot_s / 3), 3)) for it in begins]
        to = iter(moves)
        targets = choose(rng, WEIGHTS, len(moves))
        return steps(self.name, first, windows, targets, lambda: {"pick": draw_pick(rng), "to": next(to)})

    def _moves(self, nodes: int, room: int) -> list[str]:
        """Return the direction of each version change.

        room: how many changes fit into the run. Every node is upgraded even if that needs more
        """
        hops = self._versions - 1
        if self._can_downgrade is True:
            there_and_back = [NEXT] * nodes * hops + [PREVIOUS] * nodes * hops
            return there_and_back * max(1, room // len(there_and_back))
        given_up = [NEXT] * (nodes - 1) + [PREVIOUS] * (nodes - 1) if self._can_downgrade else []
        tries = max(1, (room // hops - nodes) // max(1, len(given_up)))
        return (given_up * tries + [NEXT] * nodes) * hops

    async def inject(self, cluster: CanUpgrade, step: Step) -> Evidence:
        way = 1 if step.options["to"] == NEXT else -1
        due = _due(cluster, step.aim, way)
        nodes = await free(cluster, due) if due else []
        if not nodes:
            why = "other faults never left the next node alone" if due else _why_none(way)
            return conclude((), {}, [why], "")
        leader = await cluster.leader() if step.target != "one" else None
        preferred = [node for node in nodes if (node == leader) == (step.target == "leader")]
        (node,) = drawn(preferred or nodes, step.options["pick"], 1)
        chosen = Chosen(tuple(await free(cluster, [node])))
        before = {}
        if node not in _due(cluster, step.aim, way):
            return conclude((), {}, [f"another upgrade has moved {node} meanwhile"], "")

        async def stop(nodes: Sequence[str]) -> Facts:
            """Record which program the node runs, then stop it. At this point no other fault can end the node."""
            before.update(await cluster.program(node, wait=False))
            return await cluster.stop_nodes(nodes)

        begun = await take_down(cluster, step, chosen, "stopped", stop)
        old = cluster.version(node)
        if not chosen.nodes:
            return begun
        new = cluster.versions[node][cluster.versions[node].index(old) + way]
        cluster.set_version(node, new)
        begun = replace(begun, facts=begun.facts | {"from": old, "to": new})
        in_force(cluster).injected[step.number] = begun, before
        return begun

    async def heal(self, cluster: CanUpgrade, step: Step) -> Evidence:
        force = in_force(cluster)
        note = force.injected.get(step.number)
        if note is None:
            return never_injected()
        begun, before = (note, None) if isinstance(note, Evidence) else note  # the stop may have failed
        (node,) = begun.nodes
        # The heal of an overlapping fault may have started the node and freed it. It must stay ours until the proof.
        force.silence([node], "down")
        started = await cluster.start_nodes([node])
        try:
            after = await cluster.program(node, wait=True)
        finally:
            force.hear([node], "down")
            del force.injected[step.number]
        if before is None or not begun.took_effect:
            return begun
        old = begun.facts["from"]
        new = begun.facts["to"]
        proof, refuted = _proof(old, new, before, after)
        complaints = not_replaced(begun.facts["stopped"], started, [node])
        if not proof:
            complaints.append(
                f"{node} was to go from {old} to {new}, but {refuted or 'its program cannot be read'}"
            )
        facts = begun.facts | {"started": started} | ({"refuted": True} if refuted else {})
        return conclude([node], facts, complaints, f"{node} went from {old} to {new}: {proof}")


def _due(cluster: CanUpgrade, aim: str, way: int) -> list[str]:
    """Return the nodes that may change their version next.

    These are the nodes that are furthest behind, so that no node gets two versions ahead of another.
    """
    places = {
        node: cluster.versions[node].index(cluster.version(node))
        for node in aimed_at(cluster, aim)
        if node in cluster.versions and (way > 0 or cluster.can_downgrade(node))
    }
    able = {node: at * way for node, at in places.items() if 0 <= at + way < len(cluster.versions[node])}
    return [node for node, at in able.items() if at == min(able.values())]


def _why_none(way: int) -> str:
    return "no node has a newer version to go to" if way > 0 else "no node may go back (can_downgrade)"


def _proof(old: str, new: str, before: Facts, after: Facts) -> tuple[str, str]:
    """Return (proof that the node runs the new version, reason to believe that it does not).

    At least one of the two texts is empty.
    """
    for seen, version, when in ((before, old, "before"), (after, new, "afterwards")):
        if seen["reported"] is not None and not _names(seen["reported"], version):
            return "", f"version_of said {seen['reported']!r:.60} {when}"
    if after["reported"] is not None and after["reported"] != before["reported"]:
        return f"it reports {after['reported']:.60}", ""
    # Both, since a helper process may come or go at any time.
    gone = [path for checksum, path in before["code"].items() if checksum not in after["code"]]
    come = [path for checksum, path in after["code"].items() if checksum not in before["code"]]
    if gone and come:
        return f"it runs {come[0]} in place of {'its earlier content' if come[0] in gone else gone[0]}", ""
    if not (before["code"] and after["code"]):
        return "", ""
    same = ", ".join(PurePosixPath(path).name for path in list(after["code"].values())[:3])
    return "", f"it runs the same code as before ({same}); {REMEDY}"


def _names(reported: str, version: str) -> bool:
    """Return whether a text names this version. "etcd 3.4.23" names "3.4", but "3.40" and "1.3.4" do not."""
    return bool(re.search(rf"(?<![\w.])v?{re.escape(version)}(?!\w)", reported))
