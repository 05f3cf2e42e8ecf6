"""The commands and environments of nodes and workers, and the templates from which they are forked."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import sites
from crosswind.system.orchestrator.mutants import resolve
from crosswind.system.orchestrator.settings import SettingError
from crosswind.system.orchestrator.tls import Tls, tls_from_env

# The forks of one template (process/template.py) hash strings alike. With a single template, replicas would agree even
# if their state depended on the order of a set. So nodes take turns between two. Workers come from the first.
TEMPLATES = ("first", "second")
_PACKAGE = "crosswind.system.orchestrator"
_LIBRARIES = ("aiohttp.web", "grpc_health.v1.health", "prometheus_client")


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


def can_fork(command: Sequence[str]) -> bool:
    """Return whether a template can stand in for this command."""
    return sys.platform == "linux" and list(command[:2]) == [sys.executable, "-m"]


def template_modules(mutant: str | None, *, workers: bool, store: bool) -> dict[str, list[str]]:
    """Return {template: the modules that it imports}. Without Linux, there are no templates."""
    if sys.platform != "linux":
        return {}
    of_nodes = [f"{_PACKAGE}.rpc", *_LIBRARIES]
    of_workers = ["boto3"] if store else []
    if mutant is None:
        of_nodes.append(f"{_PACKAGE}.control_plane.node_process")
        of_workers.append(f"{_PACKAGE}.worker.main")
    else:
        # The other modules must be imported after the bug is planted, so that they use the replaced function.
        of_nodes.append(f"{_PACKAGE}.mutants")
    first, second = TEMPLATES
    return {first: of_nodes + of_workers if workers else of_nodes, second: of_nodes}


def template_environment(env: Mapping[str, str]) -> dict[str, str]:
    """Return the environment in which a template imports its modules. Its forks get their own."""
    # A quarter of the time would go to the authorities' certificates that aiohttp reads for its client, which neither
    # nodes nor workers use.
    return {**env, "SSL_CERT_FILE": os.devnull}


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
