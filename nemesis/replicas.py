"""The base class and the helpers of `idle-restart`, `snapshot-kill` and the `catch-up` faults."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Self

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import CALM_AT_END_S, steps
from crosswind.nemesis.evidence import never_injected
from crosswind.nemesis.in_force import Replicas, in_force
from crosswind.nemesis.nemesis import SERIES, Cluster, Evidence, Facts, Serves, Setting, Step

FIRST_S = 0.8
# Such a fault is over when `inject` returns, so its heal follows at once.
HEAL_AFTER_S = 0.01
# So many writes should make a system take a snapshot and shorten its log. More would suit more systems as they are
# configured, and would cost every system that has no snapshots.
MANY_WRITES = 300
WRITES_WITHIN_S = 8.0
# A series that ends after its last case also ends after this time, which a system's pace stretches.
ALL_CASES_WITHIN_S = 90.0


class ReplicaFault(BaseNemesis):
    """An Adaptive nemesis whose series goes through a list of cases. `inject` plays one case to its end.

    is_once: whether the series ends after the last case. Otherwise it begins again
    """

    targets: tuple[str, ...] = (SERIES, "one")
    is_once = False
    usual_time_s = 15.0

    def once(self) -> Self:
        nemesis = copy.copy(self)
        nemesis.is_once = True
        return nemesis

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        limit_s = ALL_CASES_WITHIN_S if self.is_once else setting.time_limit_s
        window = (FIRST_S, round(limit_s - CALM_AT_END_S, 3))
        return steps(self.name, first, [window], [SERIES], lambda: self.draw_options(rng))

    async def heal(self, cluster: Cluster, step: Step) -> Evidence:
        evidence: Evidence = in_force(cluster).injected.pop(step.number, None) or never_injected()
        return evidence

    async def inject(self, cluster: Any, step: Step) -> Evidence:
        evidence = await self.play(cluster, step)
        in_force(cluster).injected[step.number] = evidence
        return evidence

    async def play(self, cluster: Any, step: Step) -> Evidence:
        raise NotImplementedError

    async def begin(self, cluster: Any, tried: Sequence[Mapping[str, Any]]) -> None:
        return None

    async def approach(self, cluster: Any, step: Step, serves: Serves, within_s: float) -> bool:
        return True

    def resolved(self, cluster: Any, step: Step, evidence: Evidence) -> tuple[Step, float]:
        return step, HEAL_AFTER_S

    def facts(self, cluster: Any) -> Facts:
        return {}


def replicas_of(cluster: Cluster) -> Replicas:
    replicas = in_force(cluster).replicas
    assert replicas is not None, "only a run with a load has faults of replicas"
    return replicas


def ruled_out(why_unusable: str, *, is_last: bool) -> Evidence:
    """Return the evidence of a test that was planned for a method `state` which serves another purpose."""
    reason = f"`state` cannot be compared: {why_unusable}"
    return Evidence(False, (), reason, {"not_tested": reason}, is_last=is_last)
