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

from crosswind._records import ProgramReport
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
# If nodes may be downgraded, they go back and forth as often as fits, with at least this much time for each change.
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

    async def program(self, node: str, *, wait: bool) -> ProgramReport:
        """Return which program a node runs.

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
        """Spread the version changes (moves) evenly over the run, so that the last version also runs for a while."""
        first_s = rng.uniform(*FIRST_S)
        available_s = setting.time_limit_s - CALM_AT_END_S - first_s
        moves = self._moves(self._nodes or len(setting.nodes), int(available_s / MOVE_S))

        # Each move gets an equal slot. It starts in the first fifth of that slot, and takes at most a third of it.
        slot_s = available_s / len(moves)
        start_times = [first_s + slot_s * (number + rng.uniform(0, 0.2)) for number in range(len(moves))]
        windows = []
        for start_s in start_times:
            down_s = min(rng.uniform(*DOWN_S), slot_s / 3)
            windows.append((round(start_s, 3), round(start_s + down_s, 3)))

        directions = iter(moves)
        targets = choose(rng, WEIGHTS, len(moves))
        return steps(
            self.name, first, windows, targets, lambda: {"pick": draw_pick(rng), "to": next(directions)}
        )

    def _moves(self, node_count: int, max_moves: int) -> list[str]:
        """Return the direction of each version change.

        max_moves: how many changes fit into the run. Every node is upgraded even if that needs more
        """
        upgrades_per_node = self._versions - 1
        if self._can_downgrade is True:  # All nodes go to the newest version and back, as often as fits.
            moves_one_way = node_count * upgrades_per_node
            round_trip = [NEXT] * moves_one_way + [PREVIOUS] * moves_one_way
            return round_trip * max(1, max_moves // len(round_trip))

        # With can_downgrade = "while-mixed", a downgrade is allowed only while the upgrade is incomplete. So all nodes
        # but one are upgraded and rolled back as often as fits, before all nodes are upgraded for good. If downgrades
        # are not allowed at all, `rolled_back_upgrade` stays empty.
        rolled_back_upgrade = []
        if self._can_downgrade:  # It is "while-mixed".
            rolled_back_upgrade = [NEXT] * (node_count - 1) + [PREVIOUS] * (node_count - 1)
        # Each step from one version to the next gets an equal share of the moves. Upgrading all nodes for good takes
        # `node_count` of these moves, and the spare moves are spent on rollbacks. One rollback is planned even if the
        # run is too short for it.
        spare_moves = max_moves // upgrades_per_node - node_count
        rollback_count = max(1, spare_moves // max(1, len(rolled_back_upgrade)))
        return (rolled_back_upgrade * rollback_count + [NEXT] * node_count) * upgrades_per_node

    async def inject(self, cluster: CanUpgrade, step: Step) -> Evidence:
        """Stop one of the nodes whose turn it is, and set the version that the heal starts it with."""
        direction = 1 if step.options["to"] == NEXT else -1
        due_nodes = _next_nodes(cluster, step.aim, direction)
        if not due_nodes:
            return conclude((), {}, [_why_no_node(direction)], "")
        # `free` waits for nodes that no other fault has paused or ended, and returns them.
        free_nodes = await free(cluster, due_nodes)
        if not free_nodes:
            return conclude((), {}, ["other faults never left the next node alone"], "")

        leader = await cluster.leader() if step.target != "one" else None
        if step.target == "leader":
            preferred_nodes = [node for node in free_nodes if node == leader]
        else:
            preferred_nodes = [node for node in free_nodes if node != leader]
        (node,) = drawn(preferred_nodes or free_nodes, step.options["pick"], 1)
        # Check the node again, because other faults may have acted during the wait for the leader.
        chosen = Chosen(tuple(await free(cluster, [node])))
        if node not in _next_nodes(cluster, step.aim, direction):
            return conclude((), {}, [f"another upgrade has moved {node} meanwhile"], "")

        old_program: Facts = {}

        async def stop(nodes: Sequence[str]) -> Facts:
            """Record which program the node runs, then stop it. At this point no other fault can end the node."""
            old_program.update(await cluster.program(node, wait=False))
            return await cluster.stop_nodes(nodes)

        evidence = await take_down(cluster, step, chosen, "stopped", stop)
        old_version = cluster.version(node)
        # If another fault has hit the node meanwhile, it was not stopped, and keeps its version.
        if not chosen.nodes:
            return evidence
        versions = cluster.versions[node]
        new_version = versions[versions.index(old_version) + direction]
        cluster.set_version(node, new_version)
        evidence = replace(evidence, facts=evidence.facts | {"from": old_version, "to": new_version})
        in_force(cluster).injected[step.number] = (evidence, old_program)
        return evidence

    async def heal(self, cluster: CanUpgrade, step: Step) -> Evidence:
        """Start the node, and prove that it now runs the other version."""
        active_faults = in_force(cluster)
        state = active_faults.injected.get(step.number)
        if state is None:
            return never_injected()
        if isinstance(state, Evidence):
            # The stop has failed, so `inject` has not replaced the evidence that take_down stored.
            inject_evidence = state
            old_program = None
        else:
            inject_evidence, old_program = state
        (node,) = inject_evidence.nodes

        # The heal of an overlapping fault may have started the node and marked it as running. Mark it as down again,
        # so that no other fault hits it before its program has been read.
        active_faults.silence([node], "down")
        started = await cluster.start_nodes([node])
        try:
            new_program = await cluster.program(node, wait=True)
        finally:
            active_faults.hear([node], "down")
            del active_faults.injected[step.number]
        if old_program is None or not inject_evidence.took_effect:
            return inject_evidence

        old_version = inject_evidence.facts["from"]
        new_version = inject_evidence.facts["to"]
        proof, refutation = _proof(old_version, new_version, old_program, new_program)
        complaints = not_replaced(inject_evidence.facts["stopped"], started, [node])
        if not proof:
            reason = refutation or "its program cannot be read"
            complaints.append(f"{node} was to go from {old_version} to {new_version}, but {reason}")
        facts = inject_evidence.facts | {"started": started}
        if refutation:
            facts["refuted"] = True
        return conclude(
            [node], facts, complaints, f"{node} went from {old_version} to {new_version}: {proof}"
        )


def _next_nodes(cluster: CanUpgrade, aim: str, direction: int) -> list[str]:
    """Return the nodes that may change their version next.

    These are the nodes that are furthest behind, so that no node gets two versions ahead of another.

    direction: 1 for an upgrade, and -1 for a downgrade
    """
    progress = {}  # {node: how far it has come in this direction}
    for node in aimed_at(cluster, aim):
        if node not in cluster.versions or (direction < 0 and not cluster.can_downgrade(node)):
            continue
        versions = cluster.versions[node]
        index = versions.index(cluster.version(node))
        if 0 <= index + direction < len(versions):
            progress[node] = index * direction
    return [node for node in progress if progress[node] == min(progress.values())]


def _why_no_node(direction: int) -> str:
    return "no node has a newer version to go to" if direction > 0 else "no node may go back (can_downgrade)"


def _proof(
    old_version: str, new_version: str, before: ProgramReport, after: ProgramReport
) -> tuple[str, str]:
    """Return (proof that the node runs the new version, reason to believe that it does not).

    At least one of the two texts is empty.
    """
    # If the node reports its own version, that report takes precedence over the checksums below.
    for program, version, when in ((before, old_version, "before"), (after, new_version, "afterwards")):
        if program["reported"] is not None and not _names_version(program["reported"], version):
            return "", f"version_of said {program['reported']!r:.60} {when}"
    if after["reported"] is not None and after["reported"] != before["reported"]:
        return f"it reports {after['reported']:.60}", ""

    # Otherwise compare the checksums of the files that the node runs. For a proof, an old file must be gone and a new
    # file must have appeared. Either change alone proves nothing, since a helper process may come or go at any time.
    old_paths = [path for checksum, path in before["code"].items() if checksum not in after["code"]]
    new_paths = [path for checksum, path in after["code"].items() if checksum not in before["code"]]
    if old_paths and new_paths:
        replaced = "its earlier content" if new_paths[0] in old_paths else old_paths[0]
        return f"it runs {new_paths[0]} in place of {replaced}", ""
    if not (before["code"] and after["code"]):  # The files could not be read, so nothing is known.
        return "", ""
    file_names = ", ".join(PurePosixPath(path).name for path in list(after["code"].values())[:3])
    return "", f"it runs the same code as before ({file_names}); {REMEDY}"


def _names_version(reported: str, version: str) -> bool:
    """Return whether a text names this version. "etcd 3.4.23" names "3.4", but "3.40" and "1.3.4" do not."""
    return bool(re.search(rf"(?<![\w.])v?{re.escape(version)}(?!\w)", reported))
