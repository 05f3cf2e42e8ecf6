"""Kills all nodes while an isolated former leader has log entries that no other node has.

Then a bare majority restarts, and must make progress although the logs of its nodes differ.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import Length
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, doubted, ended, incomplete, no_target, not_gone, not_replaced
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCut, CanKill, CanTellElections, Evidence, Facts, Step
from crosswind.nemesis.targets import choose_nodes, drawn, links_of

WEIGHTS = {"with-old-leader": 1}
# Long enough to see whether the majority makes progress.
LENGTHS: tuple[Length, ...] = ((1, 8.0, 8.5),)
GAP_S = (2.0, 3.0)
ELECTED_WITHIN_S = 3.0


class CanRestart(CanCut, CanKill, CanTellElections, Protocol):
    """A cluster that can cut links, kill nodes and report elections."""


@dataclass(frozen=True, slots=True)
class _Down:
    """The state of one step. `left` holds the nodes that are currently down."""

    evidence: Evidence
    left: tuple[str, ...]


class BareMajority(BaseNemesis):
    name = "bare-majority"
    about = About(
        "kills all nodes while a deposed leader is alone with its last entries. A bare majority must then"
        " serve alone",
        "all processes gone, and a majority back",
    )
    does = Does({"links", "processes", "unsynced"}, restarts=True)
    needs = frozenset({"cut", "kill", "elections"})
    min_nodes = 3
    min_time_s = 12.0
    weights = WEIGHTS
    lengths = LENGTHS
    gap_s = GAP_S
    shortest_s = LENGTHS[0][1]

    async def inject(self, cluster: CanRestart, step: Step) -> Evidence:
        """Inject the fault, and return when a bare majority runs again."""
        chosen = await choose_nodes(cluster, "leader", step.options["pick"])
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        force = in_force(cluster)
        everyone = tuple(cluster.nodes)
        (old,) = chosen.nodes
        links = links_of(old, everyone)
        before = await cluster.elected(0, 0.0)
        force.sever(links)
        await cluster.cut(links, "packets")
        won = await cluster.elected(before[1] if before else 0, ELECTED_WITHIN_S)
        # Nodes that another fault has ended are started by that fault's heal.
        victims = tuple(node for node in everyone if force.silenced.get(node) != "down")
        force.silence(victims, "down")
        force.injected[step.number] = _Down(incomplete(everyone), victims)
        killed = await cluster.kill(victims, lose_unsynced=False)
        force.mend(links)
        mended = await cluster.mend(links)
        new = won[0] if won is not None else None
        up = _bare_majority(victims, len(everyone) // 2 + 1, (old, new), step.options["pick"])
        started = await cluster.start_nodes(up)
        force.hear(up, "down")
        left = tuple(node for node in victims if node not in up)
        force.begin_span(step.number, left, "dead")
        complaints = not_gone(killed, victims) + not_replaced(killed, started, up) + doubted(mended, links)
        if victims != everyone:
            complaints.append("not all nodes were up to be killed")
        if won is None:
            complaints.append(f"no new leader replaced {old}")
        proof = f"isolated {old} until a new leader was elected, killed all nodes, restarted {', '.join(up)}"
        evidence = conclude(everyone, {"killed": killed, "back": started}, complaints, proof, chosen.note)
        force.injected[step.number] = _Down(evidence, left)
        return evidence

    async def undo(self, cluster: CanRestart, step: Step, down: _Down) -> Evidence:
        facts: Facts = await cluster.start_nodes(down.left)
        in_force(cluster).hear(down.left, "down")
        killed: dict[str, Any] = down.evidence.facts.get("killed", {})
        return ended(
            down.evidence,
            {"started": facts},
            not_replaced(killed, facts, down.left),
            "all nodes started again",
        )


def _bare_majority(
    nodes: tuple[str, ...], quorum: int, leaders: tuple[str, str | None], pick: float
) -> tuple[str, ...]:
    """Return the old leader, the new one, and enough other nodes for a majority."""
    first = [node for node in nodes if node in leaders]
    others = [node for node in nodes if node not in first]
    return (*first, *drawn(others, pick, max(0, quorum - len(first))))
