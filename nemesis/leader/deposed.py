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
# The gaps can be short, because the isolation takes another second or more.
GAP_S = (0.6, 1.4)
WHILE_MS = (0, 400)
ELECTED_WITHIN_S = 3.0
LOSE_UNSYNCED = 0.5


class CanDepose(CanCut, CanKill, CanTellElections, Protocol):
    """The cluster methods that `Deposed` needs."""


@dataclass(frozen=True, slots=True)
class _Deposed:
    """The state of one step.

    links:      the links that are currently cut
    down_nodes: the node that is currently down, if any
    """

    evidence: Evidence
    links: tuple[Link, ...] = ()
    down_nodes: tuple[str, ...] = ()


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
        active_faults = in_force(cluster)
        (old_leader,) = chosen.nodes

        # Isolate the leader until another node has replaced it.
        links = links_of(old_leader, cluster.nodes)
        # This evidence is a placeholder. It stays if a step below raises an error, so that the heal restores the links.
        state = _Deposed(incomplete([old_leader]), links)
        active_faults.injected[step.number] = state
        active_faults.sever(links)
        # `watch` returns a function that lists the nodes that were paused or down at any time since this line.
        get_silenced_nodes = active_faults.watch()
        _, old_term = await cluster.elected(0, 0.0) or (None, 0)  # the current term, without waiting
        await cluster.cut(links, "packets")
        election = await cluster.elected(old_term, ELECTED_WITHIN_S)
        new_leader = old_leader
        if election is not None:
            new_leader, _ = election
            # Let both leaders exist side by side for a while.
            await asyncio.sleep(step.options["while_ms"] / 1e3)

        # Kill one of the two leaders, and restore the network.
        victim = old_leader if step.target == "old" else new_leader
        victims = (victim,)
        active_faults.injected[step.number] = replace(state, down_nodes=victims)
        active_faults.silence(victims, "down")
        killed = await cluster.kill(victims, lose_unsynced=step.options["lose_unsynced"])
        active_faults.begin_span(step.number, victims, "dead")
        active_faults.mend(links)
        link_facts = await cluster.mend(links)

        # A node that was paused or down may have sent nothing that the cut could hold back.
        may_be_quiet = [(src, dst) for src, dst in links if src in get_silenced_nodes() or src == victim]
        complaints = not_gone(killed, victims) + not_held(link_facts, links, may_be_quiet)
        if election is None:
            complaints.append(f"no new leader replaced {old_leader}")
        held_bytes = sum(count(link_facts, link, "held_bytes") for link in links)
        proof = f"isolated {old_leader} ({held_bytes} bytes held back) until {new_leader} led, then killed {victim}"
        facts: dict[str, Any] = {"links": link_facts, "killed": killed, "old": old_leader, "new": new_leader}
        leaders = list(dict.fromkeys((old_leader, new_leader)))
        evidence = conclude(leaders, facts, complaints, proof, chosen.note)
        active_faults.injected[step.number] = _Deposed(evidence, (), victims)
        return evidence

    async def undo(self, cluster: CanDepose, step: Step, deposed: _Deposed) -> Evidence:
        active_faults = in_force(cluster)
        if deposed.links:
            await cluster.mend(deposed.links)
            active_faults.mend(deposed.links)
        started = await cluster.start_nodes(deposed.down_nodes)
        active_faults.hear(deposed.down_nodes, "down")
        complaints = not_replaced(deposed.evidence.facts.get("killed", {}), started, deposed.down_nodes)
        return ended(deposed.evidence, {"started": started}, complaints, "started again")
