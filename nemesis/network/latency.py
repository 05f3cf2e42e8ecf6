"""Delays links, with jitter. As a result, leaders seem to be dead, and messages of earlier terms arrive late."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, draw_pick
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import (
    conclude,
    count,
    ended,
    no_target,
    not_delayed,
    not_slowed,
    shortened,
    still_delayed,
)
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanDelay, Evidence, Link, Range, Step
from crosswind.nemesis.targets import (
    aimed_at,
    choose_nodes,
    drawn_pair,
    ends_of,
    links_among,
    links_of,
    links_touching,
)

WEIGHTS = {"leader": 4, "all": 3, "one-link": 1}
# Added to the links' own delay, each way. From 150 ms on, the round trip is near the election timeout.
EXTRA_MS = (50, 300)
JITTER = 0.25  # at most this share of the added delay


@dataclass(frozen=True, slots=True)
class _Delay:
    """The state of one step that delays links.

    proof: the text for the evidence, used once the delay is proven
    was_unmeasurable: whether no round trip could be measured when the delay began, because of other faults. In that
        case, the round trips that are measured at the end of the step must prove the delay
    """

    links: tuple[Link, ...]
    evidence: Evidence
    proof: str = ""
    was_unmeasurable: bool = False


class Latency(BaseNemesis):
    name = "latency"
    about = About(
        "adds 50–300 ms, with jitter, to the leader's links, one link, or all",
        "a longer round trip, and delayed bytes",
    )
    does = Does({"links"}, slows=True, hunt_weight=2.5)
    needs = frozenset({"delay"})
    aimable = True
    min_nodes = 2
    targets = (*WEIGHTS, "one")
    weights = WEIGHTS
    options = {
        "pick": PICK,
        "extra_ms": Range(1, 10_000),
        "jitter_ms": Range(0, 10_000),
    }

    def draw_options(self, rng: Random) -> dict[str, Any]:
        extra_ms = rng.randint(*EXTRA_MS)
        return {
            "pick": draw_pick(rng),
            "extra_ms": extra_ms,
            "jitter_ms": round(extra_ms * rng.uniform(0, JITTER)),
        }

    async def inject(self, cluster: CanDelay, step: Step) -> Evidence:
        """Delay the step's links. The fault is proven if round trips grow, and the system's traffic is delayed."""
        nodes, links, note = await _select(cluster, step)
        if not links:
            return no_target(step.target, note)
        active_faults = in_force(cluster)
        # This evidence is a placeholder. It stays if `delay` raises an error, so that the heal still ends the delay.
        active_faults.injected[step.number] = _Delay(links, conclude(nodes, {}, ["the delay failed"], ""))

        extra_ms = step.options["extra_ms"]
        jitter_ms = step.options["jitter_ms"]
        # Watch for other faults during the measurement, since a round trip cannot pass a stopped node or a cut link.
        # `watch` returns a function that lists the nodes that were paused or down at any time since this line.
        get_silenced_nodes = active_faults.watch()
        # `watch_cuts` returns such a function for the links that were cut.
        get_cut_links = active_faults.watch_cuts()
        facts = await cluster.delay(links, extra_ms, jitter_ms)

        unmeasurable_links = _unmeasurable(links, get_cut_links(), get_silenced_nodes())
        # `not_delayed` returns a list of complaints: one for each link whose round trips did not grow enough.
        complaints = not_delayed(facts, links, extra_ms, unmeasurable_links)
        proof = (
            f"{step.target} {', '.join(nodes)}: {extra_ms:g} ± {jitter_ms:g} ms more on {len(links)} links"
        )
        # This evidence is stored for the heal. It judges only the round trips.
        evidence = conclude(nodes, {"delayed": facts}, complaints, proof, note)
        was_unmeasurable = all(link in unmeasurable_links for link in links)
        active_faults.injected[step.number] = _Delay(links, evidence, proof, was_unmeasurable)
        # The returned evidence also judges the system's own traffic: `not_slowed` complains if none was delayed yet.
        # That complaint is not stored, because the system may still send something, and the heal checks again.
        return conclude(nodes, evidence.facts, complaints + not_slowed(facts, links), proof, note)

    async def undo(self, cluster: CanDelay, step: Step, delay: _Delay) -> Evidence:
        facts = await cluster.undelay(delay.links)
        inject_evidence = delay.evidence
        if delay.was_unmeasurable and shortened(facts, delay.links, step.options["extra_ms"]):
            inject_evidence = replace(inject_evidence, took_effect=True, summary=delay.proof)
        delayed_facts = inject_evidence.facts.get("delayed", {})
        complaints = still_delayed(delayed_facts, facts, delay.links, step.options["extra_ms"])
        delayed_bytes = sum(count(facts, link, "delayed_bytes") for link in delay.links)
        outcome = "the delay ended"
        if delayed_bytes:
            outcome += f" after {delayed_bytes} bytes of the system"
        return ended(
            inject_evidence, {"undelayed": facts}, complaints + not_slowed(facts, delay.links), outcome
        )


async def _select(cluster: CanDelay, step: Step) -> tuple[tuple[str, ...], tuple[Link, ...], str]:
    """Choose what a step delays. Return the nodes, the links in both directions, and a note for the evidence."""
    if step.links:
        return ends_of(step.links), step.links, ""
    all_nodes = tuple(cluster.nodes)
    pick = step.options["pick"]
    aimed_nodes = aimed_at(cluster, step.aim)
    if step.target == "all":
        return aimed_nodes, links_touching(aimed_nodes, all_nodes), ""
    if step.target == "one-link":
        pair = drawn_pair(all_nodes, pick, aimed_nodes)
        return pair, links_among(pair), ""
    chosen = await choose_nodes(cluster, step.target, pick, aim=step.aim)
    links = tuple(link for node in chosen.nodes for link in links_of(node, all_nodes))
    return chosen.nodes, links, chosen.note


def _unmeasurable(links: Sequence[Link], cut: Sequence[Link], silenced: Sequence[str]) -> list[Link]:
    """Return the links whose round trip cannot be measured, since another fault cuts them or has stopped one end."""
    return [
        (src, dst)
        for src, dst in links
        if (src, dst) in cut or (dst, src) in cut or src in silenced or dst in silenced
    ]
