"""Pauses or kills a service: the gateway or the object store."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Literal, Protocol

from crosswind.nemesis.bursts import Length, bursts, choose, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanKill, CanPause, Choices, Cluster, Evidence, Link, Setting, Step
from crosswind.nemesis.process.outages import hold_still, let_go, start_again, take_down
from crosswind.nemesis.targets import Chosen, free, links_among

WEIGHTS = {"pause": 1, "kill": 1}
# Longer than an election timeout, and than a client waits for one answer.
LENGTHS: tuple[Length, ...] = ((3, 0.8, 1.8), (2, 1.8, 3.5))
# A killed object store takes some seconds to start. After that, some operations must succeed.
GAP_S = (4.0, 5.5)


class CanHarmServices(CanKill, CanPause, Protocol):
    """A cluster whose methods for process faults also accept the names of services."""


@dataclass(frozen=True)
class ServiceNemesis:
    """The nemesis for one service.

    carries_links: whether all traffic between clouds passes through the service
    """

    name: str
    carries_links: bool
    target_needs: Mapping[str, frozenset[str]] = field(default_factory=dict)
    on: Literal["nodes"] = "nodes"
    min_nodes: int = 1
    min_time_s: float = 3.0
    targets: tuple[str, ...] = tuple(WEIGHTS)
    options: Mapping[str, Choices] = field(default_factory=dict)
    checkers: tuple[str, ...] = ()
    does = Does({"services", "processes"}, restarts=True)

    @property
    def about(self) -> About:
        service = "gateway" if self.carries_links else "object store"
        return About(f"pauses or kills the orchestrator's {service}", "the process table")

    @property
    def needs(self) -> frozenset[str]:
        return frozenset({self.name, "kill", "pause"})

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S, shortest_s=LENGTHS[0][1])
        targets = choose(rng, WEIGHTS, len(windows))
        return steps(self.name, first, windows, targets, options=dict)  # the options are empty

    async def inject(self, cluster: CanHarmServices, step: Step) -> Evidence:
        chosen = Chosen(())
        if self.name in cluster.services:
            chosen = Chosen(tuple(await free(cluster, [self.name])))
        if chosen.nodes and self.carries_links:
            in_force(cluster).sever(_between_clouds(cluster))
        if step.target == "pause":
            return await hold_still(cluster, step, chosen)
        return await take_down(
            cluster, step, chosen, "killed", lambda names: cluster.kill(names, lose_unsynced=False)
        )

    async def heal(self, cluster: CanHarmServices, step: Step) -> Evidence:
        active_faults = in_force(cluster)
        was_injected = step.number in active_faults.injected
        if step.target == "pause":
            evidence = await let_go(cluster, step)
        else:
            evidence = await start_again(cluster, step, "killed")
        if was_injected and self.carries_links:
            active_faults.mend(_between_clouds(cluster))
        return evidence


def _between_clouds(cluster: Cluster) -> tuple[Link, ...]:
    return tuple(
        (src, dst) for src, dst in links_among(cluster.nodes) if cluster.zones[src] != cluster.zones[dst]
    )


# Without the gateway, no traffic passes between clouds, so no majority is connected.
GATEWAY = ServiceNemesis("gateway", carries_links=True, min_nodes=2)
# Without the object store, storage operations must wait or fail, and all others must go on.
MINIO = ServiceNemesis("minio", carries_links=False)
