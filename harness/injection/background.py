"""Runs a system's maintenance actions again and again, beside the faults of a run.

The actions are part of the load, and not of the schedule: a replay draws them anew.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Iterable
from itertools import product
from random import Random
from typing import Any, cast

from crosswind._polling import until
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.injector import Injector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Cluster
from crosswind.nemesis.bursts import draw_pick
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.operator.maintenance import BACKGROUND, CanMaintain, Maintenance, in_background
from crosswind.nemesis.states import POLL_S

GAP_S = (0.02, 0.2)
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
        self._served = 0
        self.facts: dict[str, dict[str, Any]] = {
            name: {"tried": 0, "succeeded": 0, "last": "the run ended before its turn", "spans_ns": []}
            for name in in_background(self._cluster.actions())
        }

    async def run(self, stop: asyncio.Event) -> None:
        """Run actions until `stop` is set, and let the last one end.

        An action on the leader gets no further turn if the leader has changed after most of its turns.
        """
        shortest_s: dict[str, float] = {}
        deposed = Counter[str]()
        names = deque(self._rng.sample(list(self.facts), len(self.facts)))
        await self._wait(now_s(), stop)
        while names and not stop.is_set():
            await self._before_restart(names)
            name = names.popleft()
            leader = await self._cluster.leader() if "leader" in self._cluster.actions()[name][1] else None
            began_s = now_s()
            if not self._injector.needs_quiet and await self._act(name):
                shortest_s[name] = min(now_s() - began_s, shortest_s.get(name, float("inf")))
            await self._wait(now_s() + self._rng.uniform(*GAP_S) + REST * shortest_s.get(name, 0), stop)
            deposed[name] += leader is not None and leader != await self._cluster.leader()
            if 2 * deposed[name] <= self.facts[name]["tried"]:
                names.append(name)

    async def _before_restart(self, names: Iterable[str]) -> None:
        """Run each action for single nodes on the nodes that a fault is about to restart, while that fault waits."""
        injector = self._injector
        actions = self._cluster.actions()
        for name, node in product(names, injector.next_to_restart):
            if "node" in actions[name][1] and injector.next_to_restart and not injector.needs_quiet:
                await self._act(name, node)
        injector.next_to_restart = ()

    async def _wait(self, due_s: float, stop: asyncio.Event) -> None:
        """Wait for the time, and until clients are served again, unless a fault may be what keeps them waiting."""

        def is_due() -> bool:
            serves = self._recorder.counts["ok"] > self._served or bool(self._recorder.faults)
            is_time = now_s() >= due_s or bool(self._injector.next_to_restart)
            return stop.is_set() or (is_time and serves and not self._injector.needs_quiet)

        await until(is_due, float("inf"), POLL_S, what="the next maintenance to be due")

    async def _act(self, name: str, node: str = "") -> bool:
        options = {"action": name, "pick": draw_pick(self._rng), "seed": self._rng.randrange(2**32)}
        step = Step(BACKGROUND, 0.0, Maintenance.name, "inject", "one", options, aim=node)
        facts = self.facts[name]
        facts["tried"] += 1
        facts["spans_ns"].append(span := [self._recorder.now_ns(), None])
        await self._nemesis.inject(self._cluster, step)
        evidence = await self._nemesis.heal(self._cluster, step)
        span[1] = self._recorder.now_ns()
        facts |= {"succeeded": facts["succeeded"] + evidence.took_effect, "last": evidence.summary}
        if "bug" in evidence.facts:
            facts["bug"] = evidence.summary
        self._served = self._recorder.counts["ok"]
        return evidence.took_effect
