"""Where a running cluster listens, as seen from this machine, and the credentials for it."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from crosswind.system.orchestrator.tls import Tls


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """The addresses of one control-plane node: "host:port" for gRPC, and the URL of its HTTP server."""

    grpc: str
    url: str


@dataclass(frozen=True, slots=True)
class StoreAccess:
    """All that an S3 client needs to use the cluster's object store."""

    url: str
    bucket: str
    access_key: str
    secret_key: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class Location:
    """A running cluster.

    nodes:     {name: addresses} of all control-plane nodes, including those that are down
    tls:       the client's certificate and key
    directory: the directory of a cluster of local processes; None for the cluster in containers
    """

    cluster_id: str
    nodes: dict[str, NodeAddress]
    store: StoreAccess
    tls: Tls = field(repr=False)
    directory: Path | None = None

    @property
    def backend(self) -> str:
        return "containers" if self.directory is None else "processes"
