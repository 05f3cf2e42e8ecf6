"""The nemesis that plays scenarios, and proves from the recorded messages that their situations arose."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import cycle
from random import Random
from typing import Any

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import CALM_AT_END_S, PICK, draw_pick, steps
from crosswind.nemesis.does import About, Does, Harm
from crosswind.nemesis.evidence import never_injected
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Facts, Range, Serves, Setting, Step
from crosswind.nemesis.raft.cluster import VOTERS, RaftCluster, Reached
from crosswind.nemesis.raft.outages import Outages
from crosswind.nemesis.raft.ports import CanSteerRaft
from crosswind.nemesis.raft.scenario import Crash, NotReached, NotTested, RuledOut, Scenario
from crosswind.nemesis.raft.scenarios import SCENARIOS
from crosswind.nemesis.states import serving

NAME = "raft"
FIRST_S = 0.8
# A schedule begins a scenario this often. One that takes longer postpones the others.
INTERVAL_S = 2.0
# A scenario is over when `inject` returns, so its heal follows at once.
HEAL_AFTER_S = 0.01
# How long a scenario waits for one step. It allows several elections whose votes split. A system's pace stretches it.
TIMEOUT_MS = 3_000
# A scenario that misses a step by chance begins again, unless it has already taken this many timeouts. More attempts
# make findings repeat more often, and cost time on a system that makes the step impossible.
RETRIES_WITHIN_TIMEOUTS = 2.0
# A scenario may go another way once it has missed a step. So a step that is missed for the first time earns a further
# attempt, however long the others took, up to this number of attempts.
ATTEMPTS_FOR_NEW_MISSES = 5
# A hunt plays each scenario early. With the usual weight, so many of them would crowd the other faults out afterwards.
HUNT_WEIGHT = 1.0
# These scenarios restart no node, and show bugs that short runs of random faults often miss (benchmarks/matrix).
QUICK = ("shorter-log", "late-append", "repaired-leads", "late-ack", "new-leader-read")


class Scenarios(BaseNemesis):
    """Plays scenarios in turn. The target of a step is the name of its scenario.

    left_out: {scenario: why this system or machine cannot play it}
    """

    min_nodes = VOTERS
    # Whether there must be no more voters than that.
    needs_exact_size = True
    options = {"pick": PICK, "timeout_ms": Range(100, 600_000)}

    def __init__(
        self, name: str, scenarios: Sequence[Scenario], left_out: Mapping[str, str] | None = None
    ) -> None:
        self.name = name
        self.left_out = left_out or {}
        self.scenarios = tuple(scenarios)
        self._scenarios = {scenario.name: scenario for scenario in scenarios}
        self._playable = [name for name in self._scenarios if name not in self.left_out]
        self.targets = tuple(self._scenarios)
        self.usual_time_s = FIRST_S + INTERVAL_S * len(self._playable)

        crashes = {self._scenarios[name].crash for name in self._playable}
        needs = {"raft", "pause"}
        harms: set[Harm] = {"links", "connections", "processes"}
        if crashes - {None}:
            needs.add("kill")
            harms.add("unsynced")
        if "power-off" in crashes:
            needs.add("disk")
        self.needs = frozenset(needs)
        is_mix = len(scenarios) > 1
        self.does = Does(
            harms, restarts="kill" in needs, mixes=is_mix, is_scenario=True, hunt_weight=HUNT_WEIGHT
        )
        self.about = About(_summary_of(scenarios), "the messages of each step")

    def without(self, obstacles: Mapping[Crash, str]) -> Scenarios:
        """Return the nemesis without the scenarios that end nodes in these ways. obstacles: {kind of crash: why not}"""
        scenarios = list(self._scenarios.values())
        left_out = {
            scenario.name: obstacles[scenario.crash]
            for scenario in scenarios
            if scenario.crash is not None and scenario.crash in obstacles
        }
        return type(self)(self.name, scenarios, left_out)

    @property
    def prefers_disks(self) -> bool:
        """Return whether a scenario would use disks that none of them needs."""
        is_preferred = any(self._scenarios[name].prefers_disks for name in self._playable)
        return is_preferred and "disk" not in self.needs

    def with_disks(self) -> Scenarios:
        nemesis = copy.copy(self)
        nemesis.needs |= {"disk"}
        return nemesis

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        count = max(1, round((setting.time_limit_s - FIRST_S - CALM_AT_END_S) / INTERVAL_S))
        starts_s = [FIRST_S + INTERVAL_S * number for number in range(count)]
        windows = [(round(start_s, 3), round(start_s + HEAL_AFTER_S, 3)) for start_s in starts_s]
        order = cycle(rng.sample(self._playable, len(self._playable)))
        targets = [next(order) for _ in windows]
        return steps(
            self.name, first, windows, targets, lambda: {"pick": draw_pick(rng), "timeout_ms": TIMEOUT_MS}
        )

    async def inject(self, cluster: CanSteerRaft, step: Step) -> Evidence:
        """Play the step's scenario to its end. Begin again if it misses a step by chance."""
        if step.target in self.left_out:
            return Evidence(False, (), f"not played, since {self.left_out[step.target]}")
        active_faults = in_force(cluster)
        assert active_faults.clients is not None, "only a run with a load can play scenarios"
        assert active_faults.succeeded is not None
        scenario = self._scenarios[step.target]
        timeout_s = step.options["timeout_ms"] / 1e3
        loop = asyncio.get_running_loop()
        last_attempt_s = loop.time() + RETRIES_WITHIN_TIMEOUTS * timeout_s

        attempt = 0
        missed: list[str] = []
        restarts: list[Facts] = []
        while True:
            outages = Outages(cluster, step.number)
            raft = RaftCluster(
                cluster.raft_links,
                active_faults.clients,
                outages,
                crash=scenario.crash,
                timeout_s=timeout_s,
                attempt=attempt,
                has_disks=scenario.prefers_disks and "disk" in self.needs,
            )
            raft.missed += missed
            miss = await _play(scenario, raft, step.options["pick"])
            restarts += outages.restarts
            may_retry = _may_retry(miss, missed, has_time=loop.time() < last_attempt_s)
            if not (may_retry and await serving(active_faults.succeeded, timeout_s)):
                break
            attempt += 1
            missed.append(str(miss))
        evidence = _evidence(raft, miss, restarts)
        active_faults.injected[step.number] = evidence
        return evidence

    async def heal(self, cluster: CanSteerRaft, step: Step) -> Evidence:
        """Return the evidence again. `inject` has already undone everything, however it ended."""
        if step.target in self.left_out:
            return await self.inject(cluster, step)
        evidence: Evidence = in_force(cluster).injected.pop(step.number, None) or never_injected()
        return evidence

    # As an Adaptive nemesis, it begins only while clients are served, and never beside a fault of processes.

    async def begin(self, cluster: CanSteerRaft, tried: Sequence[Mapping[str, Any]]) -> None:
        return None

    def series(self, cluster: CanSteerRaft, step: Step) -> Iterator[Step]:
        return (replace(step, target=name) for name in cycle(self._playable))

    async def approach(self, cluster: CanSteerRaft, step: Step, serves: Serves, within_s: float) -> bool:
        return True

    def resolved(self, cluster: CanSteerRaft, step: Step, evidence: Evidence) -> tuple[Step, float]:
        return step, HEAL_AFTER_S

    def facts(self, cluster: CanSteerRaft) -> Facts:
        if not self.does.mixes:
            return {}
        return {"scenarios": {name: self.left_out.get(name, "") for name in self._scenarios}}


async def _play(scenario: Scenario, raft: RaftCluster, pick: float) -> NotReached | None:
    """Make one attempt, and return the step that it missed, if any."""
    try:
        await raft.begin(pick)
        await scenario.steer(raft)
        raft.require("a message proves one of its steps", raft.reached, is_chance=False)
        raft.require("it keeps a message back, or stops a node", raft.has_interfered, is_chance=False)
    except NotReached as miss:
        return scenario.located(miss)
    finally:
        await raft.end()
    return None


def _may_retry(miss: NotReached | None, missed: Sequence[str], *, has_time: bool) -> bool:
    """Return whether another attempt should follow. missed: how the earlier ones have ended"""
    if miss is None or not miss.is_chance:
        return False
    is_new = str(miss) not in missed
    return has_time or (is_new and len(missed) + 1 < ATTEMPTS_FOR_NEW_MISSES)


def _evidence(raft: RaftCluster, miss: NotReached | None, restarts: list[Facts]) -> Evidence:
    facts: Facts = {
        "attempts": raft.attempt + 1,
        "missed": raft.missed,
        "steps": list(map(_step_facts, raft.reached)),
        "restarts": restarts,
    }
    if miss is not None:
        return evidence_of_miss(miss, raft.nodes, facts)
    return Evidence(
        True, raft.nodes, "; ".join(dict.fromkeys(reached.step for reached in raft.reached)), facts
    )


def evidence_of_miss(miss: NotReached, nodes: tuple[str, ...], facts: Facts) -> Evidence:
    """Return the evidence of a scenario that does not count. Its key tells the reports why not."""
    if isinstance(miss, RuledOut):
        return Evidence(False, nodes, f"is ruled out: {miss}", facts | {"ruled_out": str(miss)})
    if isinstance(miss, NotTested):
        return Evidence(False, nodes, f"is not tested: {miss}", facts | {"not_tested": str(miss)})
    return Evidence(False, nodes, f"did not reach the step: {miss}", facts | {"not_reached": str(miss)})


def _step_facts(reached: Reached) -> Facts:
    """Describe a step, with enough of its message to find that in the recording."""
    sent = reached.proof
    return {
        "step": reached.step,
        "kind": sent.kind,
        "sender": sent.sender,
        "receiver": sent.receiver,
        "term": sent.term,
        "seen_ns": sent.message.seen_ns,
    }


def _summary_of(scenarios: Sequence[Scenario]) -> str:
    if tuple(scenarios) == SCENARIOS:
        return "plays each `raft-` scenario in turn"
    if len(scenarios) > 1:
        return "plays " + ", ".join(f"`{scenario.name}`" for scenario in scenarios)
    sentence = scenarios[0].summary
    return sentence[:1].lower() + sentence[1:].removesuffix(".")


ALL_SCENARIOS = Scenarios(NAME, SCENARIOS)
QUICK_SCENARIOS = Scenarios(f"{NAME}-quick", [scenario for scenario in SCENARIOS if scenario.name in QUICK])
EACH_SCENARIO = tuple(Scenarios(f"{NAME}-{scenario.name}", [scenario]) for scenario in SCENARIOS)
