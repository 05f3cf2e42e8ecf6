"""Holds back the acknowledgements to a leader until another node is elected, and then delivers them.

An acknowledgement proves only that its sender was a follower of this leader at the time of sending. If the leader
mistakes the late acknowledgements for answers to newer requests, it serves stale reads.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from random import Random
from typing import Any, Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, draw_pick
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, count, inconclusive_reasons, name, no_target
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCut, CanHold, CanTellElections, Evidence, Facts, Link, Range, Step
from crosswind.nemesis.targets import choose_nodes, links_of

# "isolated": all other messages between the leader and its peers are held back, too.
WEIGHTS = {"isolated": 4, "answers": 1}
LENGTHS: tuple[Length, ...] = ((3, 0.2, 0.6), (1, 0.6, 1.2))
SHORTEST_S = 0.2
GAP_S = (0.5, 1.2)
ACKNOWLEDGEMENTS = ("append-reply",)
OTHERS = ("append", "vote", "vote-reply")
# How long acknowledgements are held back before all other messages are, and after another node leads.
BEFORE_MS = (0, 160)
LATE_MS = (0, 400)
# An isolated leader steps down after about this time, and then ignores acknowledgements.
ELECTED_WITHIN_S = 1.2


class CanHoldAnswers(CanHold, CanCut, CanTellElections, Protocol):
    """The cluster methods that `SlowAck` needs."""


@dataclass(slots=True)
class _Held:
    """The state of one step.

    node:  the leader
    note:  a remark about the choice of that node, for the evidence
    facts: what the cluster reported when it released the acknowledgements
    """

    node: str
    note: str
    inbound_links: tuple[Link, ...]
    outbound_links: tuple[Link, ...]
    isolated: bool = False
    released: bool = False
    facts: Facts = field(default_factory=dict)


class SlowAck(BaseNemesis):
    name = "slow-ack"
    about = About(
        "holds a leader's acknowledgements back past an election, and then delivers them",
        "bytes held back, and who led meanwhile",
    )
    does = Does({"links"})
    needs = frozenset({"hold", "cut", "elections"})
    min_nodes = 3
    weights = WEIGHTS
    lengths = LENGTHS
    gap_s = GAP_S
    shortest_s = SHORTEST_S
    options = {
        "pick": PICK,
        "before_ms": Range(0, 10_000),
        "late_ms": Range(0, 10_000),
    }

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {
            "pick": draw_pick(rng),
            "before_ms": rng.randint(*BEFORE_MS),
            "late_ms": rng.randint(*LATE_MS),
        }

    async def inject(self, cluster: CanHoldAnswers, step: Step) -> Evidence:
        """Hold back the acknowledgements to the leader until another node is elected, and then deliver them.

        If no node is elected in time, deliver them anyway. With the target "isolated", all other messages between the
        leader and its peers are blocked too, and stay blocked until the heal.
        """
        chosen = await choose_nodes(cluster, "leader", step.options["pick"])
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        (node,) = chosen.nodes
        links = links_of(node, cluster.nodes)
        inbound_links = tuple((src, dst) for src, dst in links if dst == node)
        outbound_links = tuple((src, dst) for src, dst in links if src == node)
        held = _Held(node, chosen.note, inbound_links, outbound_links)
        in_force(cluster).injected[step.number] = held

        _, old_term = await cluster.elected(0, 0.0) or (None, 0)  # the current term, without waiting
        await cluster.hold(inbound_links, ACKNOWLEDGEMENTS)
        await asyncio.sleep(step.options["before_ms"] / 1e3)
        if step.target == "isolated":
            await _isolate(cluster, held)

        election = await cluster.elected(old_term, ELECTED_WITHIN_S)
        if election is not None:
            new_leader, new_term = election
            held.facts["elected"] = {"node": new_leader, "term": new_term}
            await asyncio.sleep(step.options["late_ms"] / 1e3)
        await _release(cluster, held)
        return _evidence(step, held)

    async def undo(self, cluster: CanHoldAnswers, step: Step, held: _Held) -> Evidence:
        if not held.released:
            await _release(cluster, held)
        if held.isolated:
            await cluster.release(held.inbound_links, OTHERS)
            await cluster.mend(held.outbound_links)
            in_force(cluster).mend((*held.inbound_links, *held.outbound_links))
        return _evidence(step, held)


async def _isolate(cluster: CanHoldAnswers, held: _Held) -> None:
    held.isolated = True
    in_force(cluster).sever((*held.inbound_links, *held.outbound_links))
    await cluster.hold(held.inbound_links, OTHERS)
    await cluster.cut(held.outbound_links, "messages")


async def _release(cluster: CanHoldAnswers, held: _Held) -> None:
    held.released = True
    held.facts["links"] = await cluster.release(held.inbound_links, ACKNOWLEDGEMENTS)


def _evidence(step: Step, held: _Held) -> Evidence:
    """Return the fault's evidence, which is the number of bytes of acknowledgements held back from the leader."""
    link_facts = held.facts.get("links", {})
    held_bytes = sum(count(link_facts, link, "held_bytes") for link in held.inbound_links)
    complaints = []
    if not held_bytes:
        complaints.append(f"no acknowledgement was held back on {', '.join(map(name, held.inbound_links))}")
    complaints += inconclusive_reasons(link_facts, held.inbound_links)
    election = held.facts.get("elected")
    if election is None and step.target == "isolated":
        complaints.append(f"no new leader replaced {held.node}")
    duration = f"until {election['node']} led term {election['term']}" if election else "for a while"
    proof = f"{step.target} {held.node}: {held_bytes} bytes to it held back {duration}"
    return conclude([held.node], held.facts, complaints, proof, held.note)
