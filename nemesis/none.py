"""Injects no faults."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Literal

from crosswind.nemesis.evidence import never_injected, no_target
from crosswind.nemesis.nemesis import Choices, Cluster, Evidence, Setting, Step


class Peace:
    name = "none"
    needs: frozenset[str] = frozenset()
    target_needs: Mapping[str, frozenset[str]] = {}
    on: Literal["nodes"] = "nodes"
    min_nodes = 1
    min_time_s = 0.0
    targets: tuple[str, ...] = ()
    options: Mapping[str, Choices] = {}
    checkers: tuple[str, ...] = ()

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        return []

    async def inject(self, cluster: Cluster, step: Step) -> Evidence:
        return no_target(step.target)

    async def heal(self, cluster: Cluster, step: Step) -> Evidence:
        return never_injected()
