"""Damages a node's files, as old disks do. The node is killed, and restarts from the damaged files.

The node may refuse to start, or may repair its data from other nodes. It must not serve damaged data. Few systems
promise that, so no other nemesis includes this fault.

The targets `one` and `leader` flip a bit, and the heal flips it back. With the other targets, the damage is permanent
(lasting_rot.py).
"""

from __future__ import annotations

from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import bursts, choose, draw_pick, steps
from crosswind.nemesis.disk import lasting_rot
from crosswind.nemesis.disk.lasting_rot import CanDamage, Damage
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, ended, never_injected, no_target, not_gone, not_replaced
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Setting, Step
from crosswind.nemesis.process.kill import GAP_S
from crosswind.nemesis.targets import choose_nodes

WEIGHTS = {"one": 2, "leader": 1}


class BitRot(BaseNemesis):
    name = "bit-rot"
    about = About(
        "flips a bit in a node's files or cuts one short. The node may refuse to start, but no answer may"
        " be wrong",
        "the node has read the damage, or refused to start",
    )
    does = Does({"data", "processes"}, restarts=True, outage=True, also_alone=True, opt_in=True)
    needs = frozenset({"kill", "disk-files"})
    aimable = True
    target_needs = dict.fromkeys(lasting_rot.WEIGHTS, frozenset({"user-code"}))
    min_nodes = 3  # the others still have the data
    targets = (*WEIGHTS, *lasting_rot.WEIGHTS)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        can_damage_permanently = "user-code" in setting.can and len(setting.nodes) >= BitRot.min_nodes
        if can_damage_permanently:
            windows = bursts(rng, setting.time_limit_s, lasting_rot.LENGTHS, lasting_rot.GAP_S)
            weights = lasting_rot.WEIGHTS
        else:
            windows = bursts(rng, setting.time_limit_s, gap_s=GAP_S)
            weights = WEIGHTS
        targets = choose(rng, weights, len(windows))
        return steps(self.name, first, windows, targets, lambda: {"pick": draw_pick(rng)})

    async def inject(self, cluster: CanDamage, step: Step) -> Evidence:
        """Damage a node's files, either permanently, or by a flipped bit that the heal flips back."""
        # The targets in `lasting_rot.WEIGHTS` ask for permanent damage, which may hit only a minority of a role. A role
        # of one or two nodes has no minority, so it gets a flipped bit instead.
        if step.target in lasting_rot.WEIGHTS and lasting_rot.has_minority(cluster, step.aim):
            return await lasting_rot.inject(cluster, step)
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        (node,) = chosen.nodes

        active_faults = in_force(cluster)
        # This placeholder stays if `rot` raises an error, so that the heal still finds the node and restores it.
        active_faults.injected[step.number] = conclude([node], {}, ["the fault was not complete"], "")
        active_faults.silence([node], "down")
        flip_facts = await cluster.rot(node, step.options["pick"])

        complaints = not_gone(flip_facts, [node])
        proof = ""
        match flip_facts[node]:
            case {"file": file, "offset": offset, "bit": bit}:
                proof = f"flipped bit {bit} of byte {offset:,} in {file} of {node}"
            case _:
                complaints.append(f"{node} had no data to change")
        evidence = conclude([node], {"flipped": flip_facts}, complaints, proof, chosen.note)
        active_faults.injected[step.number] = evidence
        return evidence

    async def heal(self, cluster: CanDamage, step: Step) -> Evidence:
        """End the fault, and return its evidence.

        The fault is proven only if the node has read the damaged data, since otherwise it cannot notice the damage.
        """
        active_faults = in_force(cluster)
        fault: Evidence | Damage | None = active_faults.injected.get(step.number)
        if fault is None:
            return never_injected()
        if isinstance(fault, Damage):  # The damage is permanent.
            return await lasting_rot.heal(cluster, step, fault)

        (node,) = fault.nodes
        restored = await cluster.unrot(node)  # This kills the node, and flips the bit back.
        started = await cluster.start_nodes([node])
        active_faults.hear([node], "down")  # The node no longer counts as down.
        del active_faults.injected[step.number]
        return _conclude(fault, {"restored": restored, "started": started})


def _conclude(inject_evidence: Evidence, facts: dict[str, Any]) -> Evidence:
    (node,) = inject_evidence.nodes
    node_facts = facts["restored"][node]
    complaints = [] if node_facts.get("was_read") else [f"{node} did not read it"]
    complaints += not_replaced(facts["restored"], facts["started"], [node])
    outcome = "ended by itself" if node_facts["ended"] else "went on running"
    return ended(inject_evidence, facts, complaints, f"the node read it, and {outcome}; flipped back")
