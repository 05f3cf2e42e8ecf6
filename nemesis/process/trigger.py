"""Kills a node right after it sends a message of one kind or saves a snapshot, and restarts it soon afterwards.

A buggy node may send a message before it has written the matching state to disk. A fault at a scheduled time almost
never hits the short gap between the message and the write.
Nodes send votes only during elections, so this nemesis cuts links for a while to cause an election.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from random import Random
from typing import Any, Protocol

from crosswind._records import TriggerReport
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, bursts, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCut, CanTrigger, Evidence, Link, Range, Setting, Step
from crosswind.nemesis.process.kill import LOSE_UNSYNCED
from crosswind.nemesis.targets import choose_nodes, links_among, links_of

# "save" is not a message. It is the moment when the node has renamed a new snapshot, and still has its old log.
WEIGHTS = {"vote-reply": 5, "vote": 2, "append-reply": 2, "append": 2, "save": 2}
LENGTHS: tuple[Length, ...] = ((3, 1.8, 2.4), (1, 2.4, 3.0))
SHORTEST_S = 1.8
GAP_S = (0.3, 1.0)
DOWN_MS = (1, 300)
MAX_KILLS = 3
# Whose links are cut to cause an election, and for how long: followers miss the leader after 0.3 to 0.6 s.
# The leader steps down after 0.6 to 1.2 s; if all links are restored sooner, there is no election.
STIR_MS = {"leader": (800, 1200), "all": (1250, 1600)}
STIRS = ("nobody", *STIR_MS)


class CanStir(CanTrigger, CanCut, Protocol):
    """The cluster methods that are needed to arm a trigger and to cause an election."""


@dataclass(slots=True)
class _Armed:
    """The state of one armed trigger.

    election_task: the task that causes an election
    links:         the links that this task has currently cut
    """

    election_task: asyncio.Task[None] | None = None
    links: tuple[Link, ...] = ()


class Trigger(BaseNemesis):
    name = "trigger"
    about = About(
        "kills a simulated node right after it has sent a vote or entries, or saved a snapshot",
        "the event and the restart",
    )
    does = Does({"processes", "unsynced", "links"}, restarts=True)
    needs = frozenset({"trigger", "cut"})
    min_nodes = 3
    targets = tuple(WEIGHTS)
    options = {
        # "most" is how often the trigger may fire.
        # "stir" says whose links are cut, for "stir_ms", to cause an election.
        "pick": PICK,
        "most": tuple(range(1, MAX_KILLS + 1)),
        "down_ms": Range(1, 10_000),
        "lose_unsynced": (False, True),
        "stir": STIRS,
        "stir_ms": Range(1, 10_000),
    }

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S, SHORTEST_S)
        kinds = choose(rng, WEIGHTS, len(windows))
        remaining_kinds = iter(kinds)
        return steps(self.name, first, windows, kinds, lambda: _options(rng, next(remaining_kinds)))

    async def inject(self, cluster: CanStir, step: Step) -> Evidence:
        armed = _Armed()
        in_force(cluster).injected[step.number] = armed
        options = step.options
        facts = await cluster.arm(
            step.number,
            step.target,
            most=options["most"],
            down_ms=options["down_ms"],
            lose_unsynced=options["lose_unsynced"],
        )
        if options["stir"] != "nobody":
            armed.election_task = asyncio.create_task(_cause_election(cluster, step, armed))
        return _evidence(cluster, step, facts)

    async def undo(self, cluster: CanStir, step: Step, armed: _Armed) -> Evidence:
        if armed.election_task is not None:
            armed.election_task.cancel()
            await asyncio.gather(armed.election_task, return_exceptions=True)
        await _mend_links(cluster, armed)
        facts = await cluster.disarm(step.number)
        return _evidence(cluster, step, facts)


def _options(rng: Random, kind: str) -> dict[str, Any]:
    stir = rng.choice(tuple(STIR_MS)) if kind.startswith("vote") else "nobody"
    return {
        "pick": draw_pick(rng),
        "most": rng.randint(1, MAX_KILLS),
        "down_ms": rng.randint(*DOWN_MS),
        "lose_unsynced": rng.random() < LOSE_UNSYNCED,
        "stir": stir,
        "stir_ms": rng.randint(*STIR_MS.get(stir, (1, 1))),
    }


async def _cause_election(cluster: CanStir, step: Step, armed: _Armed) -> None:
    """Isolate the leader, or every node, so that nodes start elections, some at the same time."""
    links = links_among(cluster.nodes)
    if step.options["stir"] == "leader":  # This option says whose links are cut.
        chosen = await choose_nodes(cluster, "leader", step.options["pick"])
        links = tuple(link for node in chosen.nodes for link in links_of(node, cluster.nodes))
    armed.links = links
    in_force(cluster).sever(links)
    cut_task = asyncio.create_task(cluster.cut(links, "packets"))
    try:
        await asyncio.sleep(step.options["stir_ms"] / 1e3)
    finally:
        # `cluster.cut` has cut the links by now, and is only waiting for proof of that. So it is safe to cancel.
        cut_task.cancel()
    await _mend_links(cluster, armed)


async def _mend_links(cluster: CanStir, armed: _Armed) -> None:
    links = armed.links
    armed.links = ()
    if links:
        in_force(cluster).mend(links)
        await cluster.mend(links)


def _evidence(cluster: CanStir, step: Step, report: TriggerReport) -> Evidence:
    """Return the fault's evidence. It is proven if the trigger killed at least one node, and killed nodes restarted."""
    kills = report["fired"]
    silenced = in_force(cluster).silenced
    nodes = list(dict.fromkeys(kill["node"] for kill in kills))
    # A node that still has its old pid has not restarted. That is no complaint if another fault holds it down.
    complaints = [
        f"{kill['node']} did not start again"
        for kill in kills
        if kill.get("pid") == kill["was_pid"] and kill["node"] not in silenced
    ]
    if not kills:
        missing_event = "saved a snapshot" if step.target == "save" else f"sent a {step.target} message"
        complaints = [f"no node {missing_event}"]
    event = "saving a snapshot" if step.target == "save" else f"sending a {step.target}"
    return conclude(
        nodes, dict(report), complaints, f"killed after {event}: {', '.join(nodes)}; started again"
    )
