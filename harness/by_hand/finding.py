"""Finds the cluster that a user means: the one that is named, or else the one that runs."""

from __future__ import annotations

import os
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand import in_containers, in_processes
from crosswind.harness.by_hand.location import Location

VARIABLE = "CROSSWIND_CLUSTER"
DOCKER = "docker"


def find(name: str | os.PathLike[str] | None = None) -> Location:
    """Return a running cluster. Raises ClusterError if there is none.

    name: "docker", or the directory of a cluster of local processes. The default is $CROSSWIND_CLUSTER. Without
        either, the local cluster in the default directory comes before the one in containers
    """
    name = name or os.environ.get(VARIABLE)
    if name == DOCKER:
        location = in_containers.find()
        problem = "no cluster runs in containers, or Docker does not answer; start one with `make sim-up`"
    elif name:
        location = in_processes.find(Path(name).absolute())
        problem = f"no cluster runs in {name}; start one with `crosswind cluster up --cluster {name}`"
    else:
        location = in_processes.find(in_processes.default_directory()) or in_containers.find()
        problem = (
            "no cluster runs; start one with `crosswind cluster up`, or in containers with `make sim-up`"
        )
    if location is None:
        raise ClusterError(problem)
    return location


def directory_to_run_in(name: str | None) -> Path:
    """Return the directory for a new cluster of local processes. `name` is as in `find`. Raises ClusterError."""
    name = name or os.environ.get(VARIABLE)
    if name == DOCKER:
        raise ClusterError(
            "`crosswind cluster up` runs local processes; start the containers with `make sim-up`"
        )
    return Path(name).absolute() if name else in_processes.default_directory()
