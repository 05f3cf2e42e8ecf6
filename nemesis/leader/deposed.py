"""Deposes a leader while clients write to it.

The fault isolates the leader until another node is elected. Then it kills either the old leader or the new leader, and
restores the network."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, draw_pick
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
from crosswind.nemesis.nemesis import CanCut, CanKill, CanTellElections, Evidence, Link, Range, Step
from crosswind.nemesis.targets import choose_nodes, links_of

WEIGHTS = {"old": 3, "new": 3}
# How long the killed node stays down.
LENGTHS: tuple[Length, ...] = ((3, 0.05, 0.5), (2, 0.5, 1.5))
SHORTEST_S = 0.05
# The isolation takes another second or more.
GAP_S = (0.6, 1.4)
WHILE_MS = (0, 400)
ELECTED_WITHIN_S = 3.0
LOSE_UNSYNCED = 0.5


class CanDepose(CanCut, CanKill, CanTellElections, Protocol):
    """The cluster methods that `Deposed` needs."""


@dataclass(frozen=True, slots=True)
class _Deposed:
    """The state of one step.

    links:   the links that are currently cut
    crashed: the node that is currently down
    """

    evidence: Evidence
    links: tuple[Link, ...] = ()
    crashed: tuple[str, ...] = ()


class Deposed(BaseNemesis):
    name = "deposed"
    about = About(
        "isolates the leader until another is elected, kills one of the two, and heals the network",
        "bytes held back, another leader, and the restart",
    )
    does = Does({"links", "processes", "unsynced"}, restarts=True)
    needs = frozenset({"cut", "kill", "elections"})
    min_nodes = 3
    min_time_s = 4.0
    weights = WEIGHTS
    lengths = LENGTHS
    gap_s = GAP_S
    shortest_s = SHORTEST_S
    options = {
        "pick": PICK,
        "while_ms": Range(0, 10_000),
        "lose_unsynced": (False, True),
    }

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {
            "pick": draw_pick(rng),
            "while_ms": rng.randint(*WHILE_MS),
            "lose_unsynced": rng.random() < LOSE_UNSYNCED,
        }

    async def inject(self, cluster: CanDepose, step: Step) -> Evidence:
        """Depose the leader. Return when the old or the new leader is down and the network is restored."""
        chosen = await choose_nodes(cluster, "leader", step.options["pick"])
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        force = in_force(cluster)
        (old,) = chosen.nodes
        links = links_of(old, cluster.nodes)
        cut = _Deposed(incomplete([old]), links)
        force.injected[step.number] = cut
        force.sever(links)
        silenced = force.watch()
        before = await cluster.elected(0, 0.0)
        await cluster.cut(links, "packets")
        won = await cluster.elected(before[1] if before else 0, ELECTED_WITHIN_S)
        if won is not None:
            await asyncio.sleep(step.options["while_ms"] / 1e3)
        new = won[0] if won is not None else old
        victims = (old if step.target == "old" else new,)
        force.injected[step.number] = replace(cut, crashed=victims)
        force.silence(victims, "down")
        killed = await cluster.kill(victims, lose_unsynced=step.options["lose_unsynced"])
        force.begin_span(step.number, victims, "dead")
        force.mend(links)
        facts = await cluster.mend(links)
        quiet = [link for link in links if link[0] in silenced() or link[0] == victims[0]]
        complaints = not_gone(killed, victims) + not_held(facts, links, quiet)
        if won is None:
            complaints.append(f"no new leader replaced {old}")
        held_bytes = sum(count(facts, link, "held_bytes") for link in links)
        proof = f"isolated {old} ({held_bytes} bytes held back) until {new} led, then killed {victims[0]}"
        said: dict[str, Any] = {"links": facts, "killed": killed, "old": old, "new": new}
        evidence = conclude(list(dict.fromkeys((old, new))), said, complaints, proof, chosen.note)
        force.injected[step.number] = _Deposed(evidence, (), victims)
        return evidence

    async def undo(self, cluster: CanDepose, step: Step, deposed: _Deposed) -> Evidence:
        force = in_force(cluster)
        if deposed.links:
            await cluster.mend(deposed.links)
            force.mend(deposed.links)
        facts = await cluster.start_nodes(deposed.crashed)
        force.hear(deposed.crashed, "down")
        complaints = not_replaced(deposed.evidence.facts.get("killed", {}), facts, deposed.crashed)
        return ended(deposed.evidence, {"started": facts}, complaints, "started again")
