"""The cluster classes by name. Each class implements a subset of the fault methods in nemesis/nemesis.py."""

from __future__ import annotations

from crosswind.clusters.orchestrator.docker import DockerCluster
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.clusters.orchestrator.simulator import SimCluster

AnyCluster = type[LocalCluster] | type[DockerCluster] | type[SimCluster]
_ALL: tuple[AnyCluster, ...] = (LocalCluster, DockerCluster, SimCluster)

CLUSTERS: dict[str, AnyCluster] = {cluster.name: cluster for cluster in _ALL}
