"""Runs a system's maintenance actions again and again, beside the faults of a run.

The actions are part of the load, and not of the schedule: a replay draws them anew.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Iterable
from itertools import product
from random import Random
from typing import cast

from crosswind._polling import until
from crosswind.checkers.run_facts import BackgroundAction
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.injector import Injector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Cluster
from crosswind.nemesis.bursts import draw_pick
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.operator.maintenance import BACKGROUND, CanMaintain, Maintenance, in_background
from crosswind.nemesis.states import POLL_S

GAP_S = (0.02, 0.2)  # The range of the random pause between two actions.
# An action may block clients while it lasts, so they get this multiple of its shortest time for themselves.
REST = 3


class Background:
    """Runs one action at a time.

    facts: {action: how often it was "tried" and "succeeded", its "last" result, and the "spans_ns" of its turns}
    """

    def __init__(self, plan: Plan, cluster: Cluster, recorder: Recorder, injector: Injector) -> None:
        self._cluster = cast(CanMaintain, cluster)
        self._recorder = recorder
        self._injector = injector
        self._nemesis = plan.subject.nemesis(Maintenance.name)
        self._rng = Random(f"{plan.seed}/background")
        self._successes_after_last_action = 0
        self.facts: dict[str, BackgroundAction] = {
            name: {"tried": 0, "succeeded": 0, "last": "the run ended before its turn", "spans_ns": []}
            for name in in_background(self._cluster.actions())
        }

    async def run(self, stop: asyncio.Event) -> None:
        """Run actions until `stop` is set, and let the last one end.

        The actions take turns. An action that involves the leader is dropped if the leader has changed after more
        than half of its turns.
        """
        shortest_s: dict[str, float] = {}  # {action: the duration of its fastest success}
        leader_changes = Counter[str]()
        queue = deque(self._rng.sample(list(self.facts), len(self.facts)))
        await self._wait(now_s(), stop)
        while queue and not stop.is_set():
            await self._before_restart(queue)

            name = queue.popleft()
            leader = await self._cluster.leader() if self._takes(name, "leader") else None
            started_s = now_s()
            if not self._injector.needs_quiet and await self._act(name):
                shortest_s[name] = min(now_s() - started_s, shortest_s.get(name, float("inf")))

            # Rest for a random gap plus a multiple of the action's duration, so that a slow action runs less often.
            await self._wait(now_s() + self._rng.uniform(*GAP_S) + REST * shortest_s.get(name, 0), stop)

            if leader is not None and leader != await self._cluster.leader():
                leader_changes[name] += 1
            if leader_changes[name] <= self.facts[name]["tried"] / 2:
                queue.append(name)

    def _takes(self, action: str, parameter: str) -> bool:
        """Return whether the method of an action has a parameter with this name."""
        _, parameters = self._cluster.actions()[action]
        return parameter in parameters

    async def _before_restart(self, names: Iterable[str]) -> None:
        """Run each action for single nodes on the nodes that a fault is about to restart, while that fault waits."""
        injector = self._injector
        for name, node in product(names, injector.next_to_restart):
            # The fault may stop waiting at any time, and then clears `next_to_restart`.
            if self._takes(name, "node") and injector.next_to_restart and not injector.needs_quiet:
                await self._act(name, node)
        injector.next_to_restart = ()

    async def _wait(self, due_s: float, stop: asyncio.Event) -> None:
        """Wait until the next action is due: at `due_s`, or sooner if a node is about to restart.

        Also wait until a client has been served since the last action. That is not required during a fault, because
        the fault may be what keeps the clients waiting.
        """

        def is_due() -> bool:
            if stop.is_set():
                return True
            is_time = now_s() >= due_s or bool(self._injector.next_to_restart)
            has_served = self._recorder.counts["ok"] > self._successes_after_last_action
            is_fault_active = bool(self._recorder.faults)
            return is_time and (has_served or is_fault_active) and not self._injector.needs_quiet

        await until(is_due, float("inf"), POLL_S, what="the next maintenance to be due")

    async def _act(self, name: str, node: str = "") -> bool:
        """Run one action, record it in the facts, and return whether it succeeded."""
        options = {"action": name, "pick": draw_pick(self._rng), "seed": self._rng.randrange(2**32)}
        step = Step(BACKGROUND, 0.0, Maintenance.name, "inject", "one", options, aim=node)
        facts = self.facts[name]
        facts["tried"] += 1

        span_ns = [self._recorder.now_ns(), None]  # Its end stays None if the run ends during the action.
        facts["spans_ns"].append(span_ns)
        await self._nemesis.inject(self._cluster, step)
        evidence = await self._nemesis.heal(self._cluster, step)
        span_ns[1] = self._recorder.now_ns()

        if evidence.took_effect:
            facts["succeeded"] += 1
        facts["last"] = evidence.summary
        if "bug" in evidence.facts:
            facts["bug"] = evidence.summary
        self._successes_after_last_action = self._recorder.counts["ok"]
        return evidence.took_effect
