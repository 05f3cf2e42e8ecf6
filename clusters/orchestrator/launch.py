"""The commands and environments of nodes and workers."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import sites
from crosswind.system.orchestrator.mutants import resolve
from crosswind.system.orchestrator.settings import SettingError
from crosswind.system.orchestrator.tls import Tls, tls_from_env


@dataclass(frozen=True, slots=True)
class ProcessLocation:
    """The addresses and the directory of one process.

    book: the addresses at which this process reaches the control-plane nodes, as "id=ip:port,…"
    """

    grpc: str
    http: str
    book: str
    directory: Path


def worker_command(mutant: str | None = None) -> list[str]:
    planted = resolve(mutant) if mutant is not None else None
    if planted is not None and planted.in_workers:
        return [sys.executable, "-m", "crosswind.system.orchestrator.mutants.worker", planted.name]
    return [sys.executable, "-m", "crosswind.system.orchestrator.worker"]


def node_command(mutant: str | None) -> list[str]:
    if mutant is not None:
        return [sys.executable, "-m", "crosswind.system.orchestrator.mutants", mutant]
    return [sys.executable, "-m", "crosswind.system.orchestrator.control_plane"]


def worker_environment(name: str, cluster_id: str, seed: int, place: ProcessLocation) -> dict[str, str]:
    return {
        "WORKER_ID": name,
        "CLUSTER_ID": cluster_id,
        "CLOUD": sites.cloud(name),
        "LISTEN_ADDR": place.grpc,
        "HTTP_ADDR": place.http,
        "ADVERTISE_ADDR": place.grpc,
        "ORCHESTRATOR_ADDR": place.book,
        "WORKER_SEED": str(seed),
    }


def node_environment(name: str, cluster_id: str, seed: int, place: ProcessLocation) -> dict[str, str]:
    return {
        "NODE_ID": name,
        "CLUSTER_ID": cluster_id,
        "PEERS": place.book,
        "LISTEN_ADDR": place.grpc,
        "HTTP_ADDR": place.http,
        "DATA_DIR": str(place.directory),
        "RAFT_SEED": str(seed),
    }


def client_tls(env: Mapping[str, str]) -> Tls | None:
    """Return the clients' TLS credentials, or None if the environment does not enable TLS. Raises ClusterError."""
    try:
        return tls_from_env({**os.environ, **env}, "client")
    except SettingError as error:
        raise ClusterError(str(error)) from None
