"""Makes one node's disk slow, failing or full. In the simulated orchestrator, a disk can also return changed data."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import Any, Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, bursts, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, ended, incomplete, no_target, not_gone, not_replaced
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanHarmDisks, CanHarmFiles, Evidence, Facts, Range, Setting, Step
from crosswind.nemesis.targets import choose_nodes

# With "fail", one sync of the log fails, which must end the node. With "errors", all calls that change the disk fail.
WEIGHTS = {"slow": 3, "fail": 3, "flip": 2, "errors": 2, "full": 2}
_LOG = frozenset({"disk-log"})
_FILES = frozenset({"disk-files"})
LENGTHS: tuple[Length, ...] = ((2, 0.5, 1.0), (3, 1.0, 2.0), (1, 2.0, 3.0))
SHORTEST_S = 0.5
GAP_S = (0.8, 1.6)
TIMES = (5, 50)
OF = ("leader", "one")
REFUSING = {"errors": "failed", "full": "was full"}


class _HasDisks(CanHarmDisks, CanHarmFiles, Protocol):
    """The combination of the two protocols for disk faults.

    A cluster implements only one of them. `target_needs` says which protocol each target requires.
    """


# Returns facts, complaints and the proof.
Inject = Callable[[_HasDisks, Step, str], Awaitable[tuple[Facts, list[str], str]]]


class Disk(BaseNemesis):
    name = "disk"
    about = About(
        "makes one node's disk slow, full, or fail with I/O errors, and then starts the node again",
        "slow or refused requests",
    )
    does = Does({"disks", "data", "processes"}, restarts=True, also_alone=True, hunt_weight=2.5)
    needs = frozenset({"disk", "kill"})
    aimable = True
    target_needs = {
        "fail": _LOG,
        "flip": _LOG,
        "errors": _FILES,
        "full": _FILES,
    }
    min_nodes = 3  # the other nodes must keep serving
    targets = tuple(WEIGHTS)
    # "of" says how to choose the node. "times" is the factor by which a slow disk is slower.
    options = {"pick": PICK, "of": OF, "times": Range(1, 1000)}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S, SHORTEST_S)
        capabilities = set(setting.can)
        weights = {
            target: weight
            for target, weight in WEIGHTS.items()
            if self.target_needs.get(target, frozenset()) <= capabilities
        }
        targets = choose(rng, weights, len(windows))
        return steps(self.name, first, windows, targets, lambda: _options(rng))

    def ignored(self, target: str) -> list[str]:
        return [] if target == "slow" else ["times"]

    async def inject(self, cluster: _HasDisks, step: Step) -> Evidence:
        """Choose a node, and inject the disk fault that the step's target names."""
        chosen = await choose_nodes(cluster, step.options["of"], step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        (node,) = chosen.nodes

        active_faults = in_force(cluster)
        # This placeholder stays if the injection raises an error, so that the heal still finds the node.
        active_faults.injected[step.number] = incomplete([node])
        if step.target != "slow":  # The other faults may end the node, so it counts as down until the heal.
            active_faults.silence([node], "down")
        injectors: dict[str, Inject] = {
            "slow": _slow,
            "fail": _fail,
            "flip": _flip,
            "errors": _refuse,
            "full": _refuse,
        }
        facts, complaints, proof = await injectors[step.target](cluster, step, node)
        evidence = conclude([node], facts, complaints, proof, chosen.note)
        active_faults.injected[step.number] = evidence
        return evidence

    async def undo(self, cluster: _HasDisks, step: Step, begun: Evidence) -> Evidence:
        """Repair the disk, and start the node again unless it was only slow. `begun` is the evidence of the inject."""
        active_faults = in_force(cluster)
        (node,) = begun.nodes
        # After errors, many systems wait for their operator to start them again. So kill the node, and start it below.
        killed: Facts = {}
        if step.target in REFUSING:
            killed = await cluster.kill([node], lose_unsynced=False)
        mended = await cluster.mend_disk(node)

        if step.target == "slow":
            evidence = _was_slow(begun, mended)
        elif killed:  # "errors" or "full"
            started = await cluster.start_nodes([node])
            # `hear` records that the node no longer counts as down.
            active_faults.hear([node], "down")
            evidence = _was_refused(step, begun, killed, mended, started)
        else:  # "fail" or "flip": the node has been down since the inject
            # The frame is the record in which a bit was flipped. Only "flip" has one.
            frame = begun.facts.get("flipped", {}).get(node, {}).get("frame")
            if frame is not None:
                await cluster.restore_disk(node, frame)
            started = await cluster.start_nodes([node])
            active_faults.hear([node], "down")
            complaints = not_replaced(begun.facts.get("ended", {}), started, [node])
            evidence = ended(begun, {"started": started}, complaints, "started again")
        return evidence


def _options(rng: Random) -> dict[str, Any]:
    return {"pick": draw_pick(rng), "of": rng.choices(OF, (2, 1))[0], "times": rng.randint(*TIMES)}


async def _slow(cluster: CanHarmDisks, step: Step, node: str) -> tuple[Facts, list[str], str]:
    times = step.options["times"]
    facts = await cluster.slow_disk(node, times)
    return {"slow": facts}, [], f"the disk of {node} is {times:g} times as slow"


def _was_slow(inject_evidence: Evidence, mended: Facts) -> Evidence:
    """Return the final evidence of a slow disk. The fault is proven if at least one write or sync was slow."""
    (node,) = inject_evidence.nodes
    slow_syncs = mended.get(node, {}).get("slow_syncs", 0)
    complaints = [] if slow_syncs else [f"{node} wrote nothing while its disk was slow"]
    return ended(
        inject_evidence, {"mended": mended}, complaints, f"{slow_syncs:,} writes and syncs were slow"
    )


async def _refuse(cluster: CanHarmFiles, step: Step, node: str) -> tuple[Facts, list[str], str]:
    await cluster.harm_disk(node, step.target)
    # The proof is in the past tense, because it appears in the report.
    return {}, [], f"the disk of {node} {REFUSING[step.target]}"


def _was_refused(
    step: Step, inject_evidence: Evidence, killed: Facts, mended: Facts, started: Facts
) -> Evidence:
    """Return the final evidence of a failing or full disk.

    The fault is proven if the disk has refused at least one request, and the node has restarted.
    """
    (node,) = inject_evidence.nodes
    refused_count = mended.get(node, {}).get("refused", 0)
    complaints = [] if refused_count else [f"{node} wrote nothing while its disk {REFUSING[step.target]}"]
    facts = {"killed": killed, "mended": mended, "started": started}
    plural = "s" if refused_count != 1 else ""
    outcome = f"it refused {refused_count:,} request{plural}; {node} started again"
    return ended(inject_evidence, facts, [*complaints, *not_replaced(killed, started, [node])], outcome)


async def _fail(cluster: CanHarmDisks, step: Step, node: str) -> tuple[Facts, list[str], str]:
    """Make one of the node's syncs fail. The node is expected to exit, since it cannot write its log."""
    facts = await cluster.fail_sync(node)
    return {"ended": facts}, not_gone(facts, [node]), f"a sync of {node} failed, and it ended"


async def _flip(cluster: CanHarmDisks, step: Step, node: str) -> tuple[Facts, list[str], str]:
    """Kill a node and flip a bit in its log or snapshot. The fault is proven if the node then refuses to start.

    Return (the facts, the complaints about what is not proven, the proof as a sentence).
    """
    killed = await cluster.kill([node], lose_unsynced=False)
    flipped = await cluster.flip_bit(node, step.options["pick"])
    frame = flipped[node]["frame"] if node in flipped else None
    facts = {"ended": killed, "flipped": flipped}
    if frame is None:
        return facts, [f"{node} had no synced record to change"], ""

    start_facts = await cluster.start_nodes([node])
    facts["refused"] = start_facts
    node_facts = start_facts.get(node, {})
    has_started = node_facts.get("pid") != node_facts.get("was_pid")
    complaints = [f"{node} started although a bit of its files was flipped"] if has_started else []
    return (
        facts,
        complaints,
        f"killed {node}, flipped a bit in line {frame} of its log or snapshot, and it refused to start",
    )
