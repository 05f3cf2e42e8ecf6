"""Injects no faults."""

from __future__ import annotations

from random import Random

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.does import Does
from crosswind.nemesis.evidence import no_target
from crosswind.nemesis.nemesis import Cluster, Evidence, Setting, Step


class NoFaults(BaseNemesis):
    name = "none"
    does = Does(set(), hunt_weight=1.5)
    min_time_s = 0.0
    targets = ()
    options = {}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        return []

    async def inject(self, cluster: Cluster, step: Step) -> Evidence:
        return no_target(step.target)
