"""The sites of a cluster: nodes, workers and clients, their clouds, and which sites connect to which."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Pair

_NODES = ("cp-aws-1", "cp-gcp-1", "cp-azure-1", "cp-aws-2", "cp-gcp-2")
WORKERS = ("worker-aws-1", "worker-aws-2", "worker-gcp-1", "worker-azure-1")
CLIENT_SITES = ("client-aws", "client-gcp", "client-azure")
# The services that run in one of the clouds.
SERVICES = ("minio",)
ROLES = {**dict.fromkeys(_NODES, "control-plane"), **dict.fromkeys(WORKERS, "worker")}
# {site: its cloud}
ZONES = {
    **dict.fromkeys(("cp-aws-1", "cp-aws-2", "worker-aws-1", "worker-aws-2", "client-aws", "minio"), "aws"),
    **dict.fromkeys(("cp-gcp-1", "cp-gcp-2", "worker-gcp-1", "client-gcp"), "gcp"),
    **dict.fromkeys(("cp-azure-1", "worker-azure-1", "client-azure"), "azure"),
}


def control_plane(count: int) -> tuple[str, ...]:
    """Return the control-plane nodes of a cluster of 1, 3 or 5. Raises ClusterError for other sizes."""
    if count not in (1, 3, 5):
        raise ClusterError(f"a cluster has 1, 3 or 5 control-plane nodes, not {count}")
    return _NODES[:count]


def cloud(site: str) -> str:
    return ZONES[site]


def dials(nodes: Sequence[str], workers: Sequence[str], services: Sequence[str] = ()) -> list[Pair]:
    """Return all pairs (source, destination) in which the source opens connections to the destination."""
    return [
        *((a, b) for a in nodes for b in nodes if a != b),
        *((a, b) for a in (*workers, *CLIENT_SITES) for b in nodes),
        *((a, b) for a in (*nodes, *CLIENT_SITES) for b in workers),
        *((a, b) for a in workers for b in services),
    ]


def cross_cloud(pairs: Sequence[Pair]) -> list[Pair]:
    """Return the pairs whose two sites are in different clouds, each in both directions."""
    crossing: list[Pair] = []
    for a, b in pairs:
        if cloud(a) != cloud(b):
            crossing += [(a, b), (b, a)]
    return crossing
