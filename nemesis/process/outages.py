"""Helpers that stop or pause processes temporarily, shared by the faults kill, stop, cloud, pause and services."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, Protocol

from crosswind._records import ProcessReports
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
EndNodes = Callable[[tuple[str, ...]], Awaitable[Facts]]
# Returns complaints about those facts: what they do not prove.
CheckFacts = Callable[[Facts, Sequence[str]], list[str]]
# Returns what the facts say in addition, or "".
DescribeFacts = Callable[[Facts], str]
# Outages that last long enough to demand progress meanwhile (checkers/raft/availability.py).
LONG: tuple[Length, ...] = ((1, 5.5, 8.0),)
# Time to start again and to serve before the next outage.
LONG_GAP_S = (2.0, 3.0)
# The shortest run that has room for one long outage, which may begin as late as 1.2 s.
LONG_MIN_TIME_S = 8.0


class _Starts(Protocol):
    """The part of the CanKill protocol that this module needs."""

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports: ...


class _Pauses(Protocol):
    """The part of the CanPause protocol that this module needs."""

    async def pause(self, nodes: Sequence[str]) -> ProcessReports: ...
    async def resume(self, nodes: Sequence[str]) -> ProcessReports: ...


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
    end: EndNodes,
    doubt: CheckFacts = not_gone,
    tell: DescribeFacts = lambda facts: "",
) -> Evidence:
    """Take the chosen nodes down by calling `end`, and return the evidence.

    how:   the wording for the evidence: "killed", "stopped" or "without power"
    doubt: returns the complaints about the facts that `end` has returned
    tell:  returns what the summary should say about those facts in addition, or ""
    """
    nodes = chosen.nodes
    if not nodes:
        return no_target(step.target, chosen.note)
    active_faults = in_force(cluster)
    # This placeholder stays if `end` raises an error, so that the heal still finds the nodes and starts them.
    active_faults.injected[step.number] = conclude(
        nodes, {}, [f"the fault failed before the nodes were {how}"], ""
    )
    active_faults.silence(nodes, "down")
    facts = await end(nodes)
    # From now until the heal, these nodes must serve no client.
    active_faults.begin_span(step.number, nodes, "dead" if how == "killed" else how)

    proof = f"{how}: {', '.join(nodes)}"
    if details := tell(facts):
        proof += f"; {details}"
    # Only the simulator can lose unsynced data at a kill, and only it reports "lost_bytes" there.
    if step.options.get("lose_unsynced") and all("lost_bytes" in node_facts for node_facts in facts.values()):
        lost_bytes = sum(facts.get(node, {}).get("lost_bytes", 0) for node in nodes)
        proof += f", {lost_bytes} unsynced bytes lost"
    evidence = conclude(nodes, {how: facts}, doubt(facts, nodes), proof, chosen.note)
    active_faults.injected[step.number] = evidence
    return evidence


async def start_again(cluster: _Starts, step: Step, how: str) -> Evidence:
    """Start the nodes that take_down ended."""
    active_faults = in_force(cluster)
    inject_evidence: Evidence | None = active_faults.injected.get(step.number)
    if inject_evidence is None:
        return never_injected()
    started = await cluster.start_nodes(inject_evidence.nodes)
    active_faults.hear(inject_evidence.nodes, "down")
    del active_faults.injected[step.number]
    complaints = not_replaced(inject_evidence.facts.get(how, {}), started, inject_evidence.nodes)
    return ended(inject_evidence, {"started": started}, complaints, "started again")


async def hold_still(cluster: _Pauses, step: Step, chosen: Chosen) -> Evidence:
    """Pause the chosen nodes, record the fault as active, and return the evidence that they have stopped."""
    nodes = chosen.nodes
    if not nodes:
        return no_target(step.target, chosen.note)
    active_faults = in_force(cluster)
    # This placeholder stays if `pause` raises an error, so that `let_go` still finds the nodes and resumes them.
    active_faults.injected[step.number] = conclude(nodes, {}, ["the pause failed"], "")
    active_faults.silence(nodes, "paused")
    facts = await cluster.pause(nodes)
    active_faults.begin_span(step.number, nodes, "paused")
    complaints = not_stopped(facts, nodes)
    proof = f"paused: {', '.join(nodes)}"
    evidence = conclude(nodes, {"paused": facts}, complaints, proof, chosen.note)
    active_faults.injected[step.number] = evidence
    return evidence


async def let_go(cluster: _Pauses, step: Step) -> Evidence:
    """Resume the nodes that hold_still paused."""
    active_faults = in_force(cluster)
    inject_evidence: Evidence | None = active_faults.injected.get(step.number)
    if inject_evidence is None:
        return never_injected()
    # A node that was killed meanwhile is no longer paused. The kill's heal starts it.
    paused_nodes = [node for node in inject_evidence.nodes if active_faults.silenced.get(node) == "paused"]
    facts = await cluster.resume(paused_nodes)
    active_faults.hear(paused_nodes, "paused")
    del active_faults.injected[step.number]
    return ended(inject_evidence, {"resumed": facts}, still_stopped(facts, paused_nodes), "resumed")
