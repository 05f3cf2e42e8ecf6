"""Runs and finds the cluster of `crosswind cluster up`: the same nodes as in containers, as local processes.

The cluster keeps everything in one directory, which only its user can read:

    lock            locked for as long as the cluster runs
    cluster.json    its addresses, once it has started
    certificates/   the certificates of each role
    nodes/          each node's data and output. The next start continues with them
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import random
import shutil
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import asdict
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.process_tree import process_state
from crosswind.clusters.orchestrator import launch, object_store
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.harness.by_hand import fault_server
from crosswind.harness.by_hand.faults import Faults
from crosswind.harness.by_hand.location import Location, NodeAddress, StoreAccess
from crosswind.system.orchestrator import certificates
from crosswind.system.orchestrator.object_client import BUCKET

CLUSTER_ID = "local"
_LOCK = "lock"
_ADDRESSES = "cluster.json"
_CERTIFICATES = "certificates"
_NODES = "nodes"
# This file also marks the directory as a cluster's, whose data --reset may remove.
_GITIGNORE = "# The data and the keys of `crosswind cluster up`.\n*\n"


class UsersCluster(LocalCluster):
    """A local cluster whose processes a user may also pause or end with `kill`, as with `docker stop`."""

    def __init__(self, directory: Path, cross_cloud_ms: float, env: Mapping[str, str]) -> None:
        variables = {"TLS_DIR": str(directory / _CERTIFICATES), "EVENT_LOG": "recent", **env}
        super().__init__(
            random.randrange(2**31),
            data_dir=directory / _NODES,
            store=True,
            cross_cloud_ms=cross_cloud_ms,
            env=variables,
        )
        # A node opens only the log of its own cluster, so the id must not depend on the seed.
        self.cluster_id = CLUSTER_ID
        self._pids: dict[str, int] = {}

    async def process_states(self) -> dict[str, str]:
        """Return {process: "running", "paused" or "down"}."""
        running_names = (await self._ask("running"))["names"]
        states = dict.fromkeys(self._pids, "down")
        for name, pid in self._pids.items():
            if name in running_names:
                states[name] = "paused" if process_state(pid) == "T" else "running"
        return states

    async def _start_node(self, name: str) -> Facts:
        report = await super()._start_node(name)
        self._pids[name] = report["pid"]
        return report

    def _may_end(self, node: str) -> bool:
        """Return whether a process may exit without ending the whole cluster. That holds once the cluster is up."""
        return self._has_started


def default_directory() -> Path:
    state_home = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return Path(state_home) / "crosswind" / "cluster"


def find(directory: Path) -> Location | None:
    """Return the cluster that runs in a directory, or None if none does. Raises ClusterError."""
    try:
        if not _is_locked(directory):
            return None
        saved = json.loads((directory / _ADDRESSES).read_text(encoding="utf-8"))
    except FileNotFoundError:
        raise ClusterError(f"the cluster in {directory} is still starting; try again in a moment") from None
    except OSError as error:
        raise ClusterError(
            f"cannot read {error.filename}: {error.strerror}; name a cluster of your own"
        ) from None
    tls = launch.client_tls({"TLS_DIR": str(directory / _CERTIFICATES)})
    assert tls is not None
    nodes = {name: NodeAddress(**address) for name, address in saved["nodes"].items()}
    return Location(CLUSTER_ID, nodes, StoreAccess(**saved["store"]), tls, directory)


@contextlib.asynccontextmanager
async def running(
    directory: Path,
    *,
    reset: bool = False,
    cross_cloud_ms: float = 25.0,
    env: Mapping[str, str] | None = None,
) -> AsyncIterator[LocalCluster]:
    """Run three nodes, four workers and the object store during the block. Raises ClusterError.

    reset: whether to remove the data of earlier starts first. For the other arguments, see LocalCluster
    """
    with _locked(directory):
        (directory / _ADDRESSES).unlink(missing_ok=True)  # A killed cluster leaves this file behind.
        if reset:
            shutil.rmtree(directory / _NODES, ignore_errors=True)
            shutil.rmtree(directory / _CERTIFICATES, ignore_errors=True)
        try:
            certificates.create(directory / _CERTIFICATES)
        except certificates.CertificateError as error:
            raise ClusterError(str(error)) from None
        (directory / _CERTIFICATES / "client" / "tls.key").chmod(0o600)

        cluster = UsersCluster(directory, cross_cloud_ms, env or {})
        await cluster.start()
        try:
            async with fault_server.serving(fault_server.socket_path(directory), Faults(cluster).carry_out):
                _save_addresses(cluster, directory)
                yield cluster
        finally:
            await cluster.stop()


def _save_addresses(cluster: LocalCluster, directory: Path) -> None:
    """Write the nodes' own addresses. They bypass the links, so a user can still see a cloud that is cut off."""
    nodes = {
        name: asdict(NodeAddress(cluster.grpc_address(name), f"http://{cluster.http_address(name)}"))
        for name in cluster.nodes
    }
    variables = object_store.worker_environment(cluster.grpc_address(object_store.NAME))
    store = StoreAccess(
        url=variables["MINIO_ENDPOINT"],
        bucket=BUCKET,
        access_key=variables["AWS_ACCESS_KEY_ID"],
        secret_key=variables["AWS_SECRET_ACCESS_KEY"],
    )
    # A client must never read half of the file.
    unfinished = directory / f"{_ADDRESSES}.new"
    unfinished.write_text(json.dumps({"nodes": nodes, "store": asdict(store)}, indent=2), encoding="utf-8")
    unfinished.replace(directory / _ADDRESSES)


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Create the cluster's directory if necessary, and hold its lock during the block. Raises ClusterError."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(directory.iterdir()) and not _is_of_a_cluster(directory):
            raise ClusterError(
                f"{directory} has files that are not a cluster's; name a new or empty directory"
            )
        directory.chmod(0o700)
        (directory / ".gitignore").write_text(_GITIGNORE, encoding="utf-8")
        lock = (directory / _LOCK).open("a")
    except OSError as error:
        raise ClusterError(f"cannot use {directory}: {error.strerror}; name another directory") from None
    with lock:
        if _is_locked(directory):
            raise ClusterError(f"a cluster already runs in {directory}; use it, or end it with Ctrl-C")
        # This waits only for a client that is testing the lock, or for a start at the very same moment.
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _is_of_a_cluster(directory: Path) -> bool:
    marker = directory / ".gitignore"
    return marker.is_file() and marker.read_bytes() == _GITIGNORE.encode()


def _is_locked(directory: Path) -> bool:
    try:
        with (directory / _LOCK).open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except (FileNotFoundError, NotADirectoryError):
        return False
    except BlockingIOError:
        return True
    return False
