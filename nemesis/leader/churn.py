"""Isolates each new leader soon after its election, so that terms begin and end quickly.

This can lead to the case in figure 8 of Raft's paper, where an entry of an earlier term is committed and
then lost.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import Length, bursts, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, count, inconclusive_reasons, proven_by_commands
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCut, CanTellElections, Evidence, Link, Range, Setting, Step
from crosswind.nemesis.targets import links_of

# Long enough for two or more leaders in a row.
LENGTHS: tuple[Length, ...] = ((2, 1.2, 2.0), (3, 2.0, 4.0), (1, 4.0, 7.0))
SHORTEST_S = 1.2
GAP_S = (0.4, 1.0)
AFTER_MS = (0, 300)
# How long one leader is isolated: about as long as the next election takes.
FOR_MS = (300, 1500)
WIN_WITHIN_S = 2.5


class CanChurn(CanCut, CanTellElections, Protocol):
    """The cluster methods that `Churn` needs."""


@dataclass(slots=True)
class _Churn:
    """The state of one step.

    cuts:    for each term, the links of its leader that are currently cut
    cut_off: for each term, the leader that was isolated
    """

    follow_task: asyncio.Task[None] | None = None
    cut_tasks: list[asyncio.Task[None]] = field(default_factory=list)
    cuts: dict[int, tuple[Link, ...]] = field(default_factory=dict)
    cut_off: list[dict[str, Any]] = field(default_factory=list)


class Churn(BaseNemesis):
    name = "churn"
    about = About("cuts each new leader off just after its election", "the leaders, and bytes held back")
    does = Does({"links"}, hunt_weight=4)
    needs = frozenset({"cut", "elections"})
    min_nodes = 3
    targets = ("leaders",)
    options = {"after_ms": Range(0, 10_000), "for_ms": Range(1, 10_000)}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S, SHORTEST_S)
        return steps(self.name, first, windows, list(self.targets) * len(windows), lambda: _options(rng))

    async def inject(self, cluster: CanChurn, step: Step) -> Evidence:
        """Start isolating leaders. Return when the first one is isolated, or if none was elected in time."""
        churn = _Churn()
        in_force(cluster).injected[step.number] = churn
        first_cut = asyncio.Event()
        churn.follow_task = asyncio.create_task(_follow(cluster, step, churn, first_cut))
        with suppress(TimeoutError):
            async with asyncio.timeout(WIN_WITHIN_S):
                await first_cut.wait()
        return _evidence(churn)

    async def undo(self, cluster: CanChurn, step: Step, churn: _Churn) -> Evidence:
        tasks = [task for task in (churn.follow_task, *churn.cut_tasks) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for term in list(churn.cuts):
            await _mend_cut(cluster, churn, term)
        return _evidence(churn)


def _options(rng: Random) -> dict[str, int]:
    return {"after_ms": rng.randint(*AFTER_MS), "for_ms": rng.randint(*FOR_MS)}


async def _follow(cluster: CanChurn, step: Step, churn: _Churn, first_cut: asyncio.Event) -> None:
    """Isolate each new leader, `after_ms` after its election and for `for_ms`. Run until cancelled.

    first_cut: is set when the first leader has been isolated
    """
    after_s = step.options["after_ms"] / 1e3
    for_s = step.options["for_ms"] / 1e3
    term = 0
    while True:
        election = await cluster.elected(term, WIN_WITHIN_S)
        if election is None:
            continue
        node, term = election
        await asyncio.sleep(after_s)
        links = links_of(node, cluster.nodes)
        churn.cuts[term] = links
        # `_mend_cut` fills in "held_bytes" and "shown" later. "shown" means that the user's proof commands have
        # confirmed the cut.
        churn.cut_off.append({"node": node, "term": term, "held_bytes": 0, "shown": False})
        in_force(cluster).sever(links)
        churn.cut_tasks.append(asyncio.create_task(_cut_for(cluster, churn, term, for_s)))
        first_cut.set()


async def _cut_for(cluster: CanChurn, churn: _Churn, term: int, for_s: float) -> None:
    cut_task = asyncio.create_task(cluster.cut(churn.cuts[term], "packets"))
    try:
        await asyncio.sleep(for_s)
    finally:
        # The links are cut already. The task only waits for the proof.
        cut_task.cancel()
    await _mend_cut(cluster, churn, term)


async def _mend_cut(cluster: CanChurn, churn: _Churn, term: int) -> None:
    """Restore the links of a term's leader, and record what the cut has held back."""
    links = churn.cuts[term]
    facts = await cluster.mend(links)
    # The heal may cancel a slow mend. It must then still find these links, so they are forgotten only now.
    del churn.cuts[term]
    in_force(cluster).mend(links)
    cut = next(cut for cut in churn.cut_off if cut["term"] == term)
    cut["held_bytes"] = sum(count(facts, link, "held_bytes") for link in links)
    if doubts := inconclusive_reasons(facts, links):
        cut["doubts"] = doubts
    cut["shown"] = proven_by_commands(facts, links)


def _evidence(churn: _Churn) -> Evidence:
    """Return the fault's evidence, which is the total number of bytes held back from all isolated leaders."""
    cut_off = churn.cut_off
    nodes = list(dict.fromkeys(cut["node"] for cut in cut_off))
    held_bytes = sum(cut["held_bytes"] for cut in cut_off)
    description = ", ".join(f"{cut['node']} in term {cut['term']}" for cut in cut_off)
    is_proven = held_bytes or any(cut["shown"] for cut in cut_off)
    complaints = [] if is_proven else ["no byte from any new leader was held back"]
    complaints += sorted({doubt for cut in cut_off for doubt in cut.get("doubts", ())})
    proof = (
        f"{len(cut_off)} leaders isolated after their election, {held_bytes} bytes held back: {description}"
    )
    return conclude(nodes, {"cut_off": [dict(cut) for cut in cut_off]}, complaints, proof)
