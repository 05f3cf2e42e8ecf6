"""Faults that are aimed at the orchestrator's workers, as in `kill:worker` or `pause:worker-aws-1`."""

from __future__ import annotations

from dataclasses import replace

from crosswind.clusters.orchestrator import sites
from crosswind.nemesis.nemesis import Step

AIMS = ("worker", *sites.WORKERS)
# The faults that can have such an aim. For long outages of workers there is the fault `workers`.
FAULTS = ("kill", "pause")


def adapted(step: Step) -> Step:
    """Return a step that can be injected. Workers have no leader, so a step for one hits any worker."""
    if step.aim in AIMS and step.target in ("leader", "follower"):
        return replace(step, target="one")
    return step
