"""Helpers that stop or pause processes temporarily, shared by the faults kill, stop, cloud, pause and services."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, Protocol

from crosswind.nemesis.bursts import Length, bursts, choose, steps
from crosswind.nemesis.evidence import (
    conclude,
    ended,
    never_injected,
    no_target,
    not_gone,
    not_replaced,
    not_stopped,
    still_stopped,
)
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Facts, Setting, Step
from crosswind.nemesis.targets import Chosen

# Ends these nodes and returns the facts of CanKill.
End = Callable[[tuple[str, ...]], Awaitable[Facts]]
# Returns complaints about those facts: what they do not prove.
Doubt = Callable[[Facts, Sequence[str]], list[str]]
# Returns what the facts say in addition, or "".
Tell = Callable[[Facts], str]
# Outages that last long enough to demand progress meanwhile (checkers/raft/availability.py).
LONG: tuple[Length, ...] = ((1, 5.5, 8.0),)
# Time to start again and to serve before the next outage.
LONG_GAP_S = (2.0, 3.0)
# The first may begin after 1.2 s.
LONG_MIN_TIME_S = 8.0


class _Starts(Protocol):
    """The part of the CanKill protocol that this module needs."""

    async def start_nodes(self, nodes: Sequence[str]) -> Facts: ...


class _Pauses(Protocol):
    """The part of the CanPause protocol that this module needs."""

    async def pause(self, nodes: Sequence[str]) -> Facts: ...
    async def resume(self, nodes: Sequence[str]) -> Facts: ...


def long_outages(
    nemesis: str,
    rng: Random,
    setting: Setting,
    first: int,
    weights: Mapping[str, int],
    options: Callable[[], dict[str, Any]],
) -> list[Step]:
    windows = bursts(rng, setting.time_limit_s, LONG, LONG_GAP_S, shortest_s=LONG[0][1])
    return steps(nemesis, first, windows, choose(rng, weights, len(windows)), options)


async def take_down(
    cluster: object,
    step: Step,
    chosen: Chosen,
    how: str,
    end: End,
    doubt: Doubt = not_gone,
    tell: Tell = lambda facts: "",
) -> Evidence:
    """Take the chosen nodes down by calling `end`, and return the evidence.

    how: the wording for the evidence: "killed", "stopped" or "without power"
    """
    nodes = chosen.nodes
    if not nodes:
        return no_target(step.target, chosen.note)
    force = in_force(cluster)
    force.injected[step.number] = conclude(nodes, {}, [f"the fault failed before the nodes were {how}"], "")
    force.silence(nodes, "down")
    facts = await end(nodes)
    force.begin_span(step.number, nodes, "dead" if how == "killed" else how)
    proof = "; ".join(filter(None, (f"{how}: {', '.join(nodes)}", tell(facts))))
    if step.options.get("lose_unsynced") and all("lost_bytes" in fact for fact in facts.values()):
        lost_bytes = sum(facts.get(node, {}).get("lost_bytes", 0) for node in nodes)
        proof += f", {lost_bytes} unsynced bytes lost"
    evidence = conclude(nodes, {how: facts}, doubt(facts, nodes), proof, chosen.note)
    force.injected[step.number] = evidence
    return evidence


async def start_again(cluster: _Starts, step: Step, how: str) -> Evidence:
    """Start the nodes that take_down ended."""
    force = in_force(cluster)
    begun: Evidence | None = force.injected.get(step.number)
    if begun is None:
        return never_injected()
    facts = await cluster.start_nodes(begun.nodes)
    force.hear(begun.nodes, "down")
    del force.injected[step.number]
    complaints = not_replaced(begun.facts.get(how, {}), facts, begun.nodes)
    return ended(begun, {"started": facts}, complaints, "started again")


async def hold_still(cluster: _Pauses, step: Step, chosen: Chosen) -> Evidence:
    """Pause the chosen nodes."""
    nodes = chosen.nodes
    if not nodes:
        return no_target(step.target, chosen.note)
    force = in_force(cluster)
    force.injected[step.number] = conclude(nodes, {}, ["the pause failed"], "")
    force.silence(nodes, "paused")
    facts = await cluster.pause(nodes)
    force.begin_span(step.number, nodes, "paused")
    complaints = not_stopped(facts, nodes)
    proof = f"paused: {', '.join(nodes)}"
    evidence = conclude(nodes, {"paused": facts}, complaints, proof, chosen.note)
    force.injected[step.number] = evidence
    return evidence


async def let_go(cluster: _Pauses, step: Step) -> Evidence:
    """Resume the nodes that hold_still paused."""
    force = in_force(cluster)
    begun: Evidence | None = force.injected.get(step.number)
    if begun is None:
        return never_injected()
    # A node that was killed meanwhile is no longer paused. The kill's heal starts it.
    paused = [node for node in begun.nodes if force.silenced.get(node) == "paused"]
    facts = await cluster.resume(paused)
    force.hear(paused, "paused")
    del force.injected[step.number]
    return ended(begun, {"resumed": facts}, still_stopped(facts, paused), "resumed")
