"""Runs all drills of a seed."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from random import Random

from crosswind.clusters.orchestrator.simulation.drills import (
    client,
    files,
    keys,
    limits,
    routes,
    scheduler,
    transfers,
    worker,
)
from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError

# {the kind of its violations: a drill}
DRILLS = {
    "job-client": client.drill,
    "job-worker": worker.drill,
    "job-scheduler": scheduler.drill,
    "job-limits": limits.drill,
}
NODE_DRILLS = {
    "node-files": files.drill,
    "node-keys": keys.drill,
    "node-routes": routes.drill,
    "node-transfers": transfers.drill,
}
# The drills of a node hardly depend on the seed, so only one seed in this many has them.
NODE_DRILLS_EVERY = 16


def drills_of(seed: int, *, jobs: bool) -> Mapping[str, Callable[[Random], None]]:
    """Return the drills that belong to a simulated run. jobs: whether that run has jobs"""
    drills = DRILLS if jobs else {}
    return drills | NODE_DRILLS if seed % NODE_DRILLS_EVERY == 0 else drills


def drill_violations(
    seed: int, drills: Mapping[str, Callable[[Random], None]] = DRILLS
) -> Iterator[tuple[str, str]]:
    """Yield the kind and the message of each drill's first violation."""
    for kind, drill in drills.items():
        try:
            drill(Random(f"{seed}/drill/{kind}"))
        except DrillError as error:
            yield kind, f"in a drill, {error}"
        except Exception as error:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            location = f"{Path(frame.filename).name}:{frame.lineno}"
            yield kind, f"in a drill, {location} raised {type(error).__name__}: {error}"
