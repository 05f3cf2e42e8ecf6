"""Chooses and creates the cluster of a user's system, for runs and scripted tests alike."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.backends.compose import ComposeCluster
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.backends.machines import SshCluster
from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.clusters.user.base import Described
from crosswind.clusters.user.layout import MOST_OF_A_ROLE
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.clouds import clouds_of
from crosswind.harness.planning.network import (
    HOSTS,
    SSH,
)
from crosswind.nemesis import NEMESES
from crosswind.nemesis.process.cloud import Cloud
from crosswind.nemesis.schedule import lacking
from crosswind.reports.secrets import learn_settings
from crosswind.system.description import Description

Backend = type[SystemCluster] | type[ComposeCluster] | type[RunningCluster]
# {attribute of a system's class: the cluster that it runs in}. A class that has only `roles` gets the first.
CLUSTERS: dict[str, Backend] = {"start": SystemCluster, "compose": ComposeCluster, "nodes": RunningCluster}


def backend_of(system: Any, network: str | None = None) -> Backend:
    """Return the kind of cluster that a system's class asks for."""
    system = Description.of(system)
    if system.is_local and network in (HOSTS, SSH):
        return HostsCluster if network == HOSTS else SshCluster
    return CLUSTERS.get(system.way, SystemCluster)


def new_cluster(
    system: Description,
    network: str | None,
    seed: int,
    nodes: int,
    directory: Path,
    *,
    round_trip_ms: str | None = None,
    **how: Any,
) -> Described:
    """Create the cluster for a run or a scripted test. `how` holds keyword arguments for SystemCluster."""
    backend = backend_of(system, network)
    if not system.is_local:  # These options concern the links of clients, which only local systems have.
        how = {name: value for name, value in how.items() if name not in ("clients", "scripted", "decrypt")}
    cluster = backend(system, seed, node_names(system, nodes), data_dir=directory, **how)
    cluster.place(clouds_of(cluster.description, cluster.roles, round_trip_ms))
    cluster.on_start = learn_settings
    return cluster


def node_names(system: Description, nodes: int) -> tuple[str, ...]:
    """Return the node names that the system lists, or else `nodes` default names such as "node-1"."""
    if isinstance(system.nodes, int):
        raise PlanError(
            f"nodes is {system.nodes!r}; expected their names. To choose their number, use --nodes"
        )
    if system.nodes is not None:
        return tuple(system.nodes)
    count = max(1, min(nodes, MOST_OF_A_ROLE))
    return tuple(f"node-{number}" for number in range(1, count + 1))


def supported(backend: Backend, system: Any) -> list[str]:
    """Return the nemeses that a kind of cluster supports for a system."""
    offered = backend.offers(system)
    # For a class that says nothing of clouds, `cloud` is only another kill. So it is not listed, and hunts skip it.
    unlisted = backend.unfit if Description.of(system).has_clouds else (*backend.unfit, Cloud.name)
    return [
        name
        for name, nemesis in NEMESES.items()
        if nemesis.on == "nodes" and not lacking(nemesis, offered) and name not in unlisted
    ]


def check_installed(system: Any) -> None:
    """Raise ClusterError, with the remedy, if something is missing that the system or one of its roles requires."""
    if missing := Description.of(system).not_installed():
        raise ClusterError(
            f"not installed: {', '.join(missing)}; to install: {' && '.join(dict.fromkeys(missing.values()))}"
        )
