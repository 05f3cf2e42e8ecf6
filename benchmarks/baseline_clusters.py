"""The clusters of the latency study: the orchestrator and etcd, behind one interface.

Both have one node in each cloud, and the same proxies delay their messages. A client is in its node's cloud.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from http.client import HTTPException
from pathlib import Path
from typing import Any, Protocol

import grpc

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.supervisor_client import Supervision, last_lines
from crosswind.clusters.orchestrator import sites
from crosswind.clusters.orchestrator.distances import CLOUDS, Distances
from crosswind.clusters.orchestrator.docker import DockerCluster
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.system import etcd
from crosswind.system.interface import Address
from crosswind.system.orchestrator.client import Client, Put, Refused, Unresolved
from crosswind.system.orchestrator.operations import Carrier

OURS = "orchestrator"
ETCD = "etcd"
# The shortest election timeout of both systems. The longest is twice as long.
ELECTION_TIMEOUT_MS = 300
# etcd counts its election timeout in heartbeats, and refuses fewer than five, so it cannot have our 150 ms. Its
# timeouts fall up to one heartbeat short of the range above. Shorter heartbeats would narrow that, but cost CPU.
ETCD_HEARTBEAT_MS = 30
TIMEOUT_S = 30.0
COMMIT_TIMEOUT_S = 3.0
KEY = "baseline"
VALUE = "x"


class NotCommittedError(Exception):
    """A node did not acknowledge a write."""


@dataclass(frozen=True, slots=True)
class Elected:
    """The node of a cloud became leader. `at_s` is on the clock of `time.monotonic`."""

    cloud: str
    at_s: float


class Cluster(Protocol):
    """Three nodes, each named by its cloud."""

    system: str
    distances: Distances

    async def start(self) -> None: ...
    async def stop(self) -> None: ...
    async def kill(self, cloud: str) -> None: ...
    async def restart(self, cloud: str) -> None: ...

    async def leader_seen_by(self, cloud: str) -> str | None:
        """Return the leader that a node names, or None if it names none or does not answer."""

    async def connect(self, cloud: str) -> None:
        """Open a new connection to a node for `commit`, so that no measurement includes a handshake."""

    async def commit(self, cloud: str) -> None:
        """Write through a node, and wait for its acknowledgement. Raises NotCommittedError."""

    async def elections(self) -> list[Elected]:
        """Return the elections that were won since the last call."""


class _Tail:
    """Follows the log files that match a pattern, in which each line is a JSON object."""

    def __init__(self, directory: Path, pattern: str) -> None:
        self._directory = directory
        self._pattern = pattern
        self._offsets: dict[Path, int] = {}

    def find_files(self) -> None:
        """Look for new files. Call this after each start of the node."""
        for path in self._directory.glob(self._pattern):
            self._offsets.setdefault(path, 0)

    def new_lines(self, containing: bytes) -> Iterator[bytes]:
        """Yield the complete lines with this text that were written since the last call."""
        for path, offset in self._offsets.items():
            if path.stat().st_size == offset:
                continue
            with path.open("rb") as file:
                file.seek(offset)
                complete, newline, _ = file.read().rpartition(b"\n")
            self._offsets[path] += len(complete) + len(newline)
            yield from (line for line in complete.splitlines() if containing in line)


class _Orchestrator:
    """What the orchestrator's clusters of processes and of containers share."""

    system = OURS

    def __init__(self, distances: Distances, cluster: LocalCluster | DockerCluster) -> None:
        self.distances = distances
        self._cluster = cluster
        self._nodes = {sites.cloud(node): node for node in cluster.nodes}
        self._clients: dict[str, Carrier] = {}
        self._client_ids = (f"b{number}" for number in itertools.count())

    async def start(self) -> None:
        await self._cluster.start()

    async def stop(self) -> None:
        try:
            for client in self._clients.values():
                await client.close()
        finally:
            self._clients.clear()
            await self._cluster.stop()

    async def kill(self, cloud: str) -> None:
        await self._cluster.kill([self._nodes[cloud]], lose_unsynced=False)

    async def restart(self, cloud: str) -> None:
        await self._cluster.start_nodes([self._nodes[cloud]])

    async def leader_seen_by(self, cloud: str) -> str | None:
        status = await self._cluster.status(self._nodes[cloud])
        return sites.cloud(status["leader"]) if status and status["leader"] else None

    async def connect(self, cloud: str) -> None:
        if cloud in self._clients:
            await self._clients.pop(cloud).close()
        self._clients[cloud] = self._new_client(cloud)
        try:
            await self._clients[cloud].open(TIMEOUT_S)
        except (Refused, Unresolved) as error:
            raise ClusterError(f"no session could be opened at {self._nodes[cloud]}: {error}") from None

    async def commit(self, cloud: str) -> None:
        try:
            await self._clients[cloud].submit(Put(KEY, VALUE))
        except (Refused, Unresolved) as error:
            raise NotCommittedError(str(error)) from None

    def _new_client(self, cloud: str) -> Carrier:
        return self._cluster.client(
            f"client-{cloud}", client_id=next(self._client_ids), pinned=self._nodes[cloud]
        )


class _QuietLocalCluster(LocalCluster):
    async def measure_host(self) -> None:
        """Do not measure the host's lag, because the timers and disk syncs of that would disturb the study."""


class OrchestratorProcesses(_Orchestrator):
    """The orchestrator's control plane as local processes. Its event logs tell when a node became leader."""

    def __init__(self, distances: Distances, seed: int, folder: Path) -> None:
        self._local = _QuietLocalCluster(seed, workers=False, distances=distances, data_dir=folder)
        super().__init__(distances, self._local)
        self._logs = {cloud: _Tail(folder / node, "events-*.jsonl") for cloud, node in self._nodes.items()}

    async def connect(self, cloud: str) -> None:
        await super().connect(cloud)
        self._logs[cloud].find_files()

    async def elections(self) -> list[Elected]:
        won = []
        for cloud, log in self._logs.items():
            for event in map(json.loads, log.new_lines(b'"leader"')):
                if event["event"] == "role" and event["role"] == "leader":
                    won.append(Elected(cloud, event["time_ns"] / 1e9))
        return won

    def _new_client(self, cloud: str) -> Carrier:
        # Like etcd's client, it passes no proxy.
        addresses = {node: self._local.grpc_address(node) for node in self._local.nodes}
        return Client(
            addresses,
            cluster_id=self._local.cluster_id,
            client_id=next(self._client_ids),
            pinned=self._nodes[cloud],
        )


class OrchestratorContainers(_Orchestrator):
    """The orchestrator in containers. Its logs are out of reach while it runs, so its nodes are asked who leads."""

    def __init__(self, distances: Distances, seed: int, folder: Path) -> None:
        super().__init__(distances, DockerCluster(seed, distances=distances, data_dir=folder))
        self._killed: str | None = None
        self._highest_term = 0

    async def kill(self, cloud: str) -> None:
        self._killed = cloud
        await super().kill(cloud)

    async def restart(self, cloud: str) -> None:
        await super().restart(cloud)
        self._killed = None

    async def elections(self) -> list[Elected]:
        won = []
        for cloud, node in self._nodes.items():
            status = None if cloud == self._killed else await self._cluster.status(node)
            if status and status["leader"] == node and status["term"] > self._highest_term:
                self._highest_term = status["term"]
                won.append(Elected(cloud, time.monotonic()))
        return won


class EtcdProcesses:
    """etcd as local processes. Its log tells when a node became leader."""

    system = ETCD

    def __init__(self, distances: Distances, seed: int, folder: Path) -> None:
        self.distances = distances
        self._seed = seed
        self._data_dir = folder
        self._supervision: Supervision | None = None
        self._logs = {cloud: _Tail(folder / cloud, "stderr.log") for cloud in CLOUDS}
        self._channels: dict[str, grpc.aio.Channel] = {}
        self._cloud_by_member_id: dict[str, str] = {}
        # {cloud: {port's name: "ip:port"}}. A node listens on its real address, and peers call its public one.
        self._real: dict[str, dict[str, str]] = {}
        self._public: dict[str, dict[str, str]] = {}

    async def start(self) -> None:
        self._data_dir.mkdir(parents=True)
        # An unexpected exit needs no handler, because the next wait for that node raises an error.
        self._supervision = await Supervision.start(self._data_dir / "supervisor.log", lambda node_exit: None)
        addresses = await self._ask(
            "open_doors",
            nodes=CLOUDS,
            ports=etcd.Etcd.ports,
            delay_s=0.0,
            delays_s=[
                (a, b, self.distances.one_way_ms(a, b) / 1e3) for a, b in itertools.permutations(CLOUDS, 2)
            ],
            stall_limit_s=TIMEOUT_S,
            seed=self._seed,
        )
        self._real = addresses["real"]
        self._public = addresses["public"]
        await asyncio.gather(*map(self.restart, CLOUDS))

    async def stop(self) -> None:
        for channel in self._channels.values():
            await channel.close()
        self._channels.clear()
        if self._supervision is not None:
            await self._supervision.close()
            self._supervision = None

    async def kill(self, cloud: str) -> None:
        await self._ask("kill", names=[cloud])

    async def restart(self, cloud: str) -> None:
        directory = str(self._data_dir / cloud)
        env = {"PATH": os.environ["PATH"]}
        await self._ask("spawn", name=cloud, argv=self._command(cloud), env=env, directory=directory)
        if not await until(lambda: self.leader_seen_by(cloud), TIMEOUT_S, 0.1, what=f"etcd in {cloud}"):
            output = last_lines(self._data_dir / cloud / "stderr.log")
            raise ClusterError(f"etcd in {cloud} found no leader within {TIMEOUT_S:g} s{output}")

    async def leader_seen_by(self, cloud: str) -> str | None:
        address = Address(self._real[cloud]["client"])
        with suppress(OSError, HTTPException):
            status = await asyncio.to_thread(etcd.ask, address, "maintenance/status", {})
            self._cloud_by_member_id[status["header"]["member_id"]] = cloud
            return self._cloud_by_member_id.get(status.get("leader", ""))
        return None

    async def connect(self, cloud: str) -> None:
        if cloud in self._channels:
            await self._channels[cloud].close()
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        self._channels[cloud] = grpc.aio.insecure_channel(self._real[cloud]["client"], options)
        await asyncio.wait_for(self._channels[cloud].channel_ready(), TIMEOUT_S)
        self._logs[cloud].find_files()

    async def commit(self, cloud: str) -> None:
        # etcd's HTTP gateway would add to its latency, so this calls gRPC. A PutRequest has the key in field 1, and
        # the value in field 2.
        request = _protobuf_field(1, KEY) + _protobuf_field(2, VALUE)
        try:
            await self._channels[cloud].unary_unary("/etcdserverpb.KV/Put")(request, timeout=COMMIT_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise NotCommittedError(str(error.details())) from None

    async def elections(self) -> list[Elected]:
        # etcd logs the time of day, in milliseconds.
        wall_ahead_s = time.time() - time.monotonic()
        won = []
        for cloud, log in self._logs.items():
            for entry in map(json.loads, log.new_lines(b"became leader at term")):
                won.append(Elected(cloud, datetime.fromisoformat(entry["ts"]).timestamp() - wall_ahead_s))
        return won

    async def _ask(self, request: str, **arguments: Any) -> Any:
        assert self._supervision is not None
        return await self._supervision.ask(request, timeout_s=TIMEOUT_S, **arguments)

    def _command(self, cloud: str) -> list[str]:
        peers = ",".join(f"{peer}=http://{self._public[peer]['peer']}" for peer in CLOUDS)
        return [
            "etcd",
            f"--name={cloud}",
            "--data-dir=data",
            f"--listen-client-urls=http://{self._real[cloud]['client']}",
            f"--advertise-client-urls=http://{self._real[cloud]['client']}",
            f"--listen-peer-urls=http://{self._real[cloud]['peer']}",
            f"--initial-advertise-peer-urls=http://{self._public[cloud]['peer']}",
            f"--initial-cluster={peers}",
            f"--heartbeat-interval={ETCD_HEARTBEAT_MS}",
            f"--election-timeout={ELECTION_TIMEOUT_MS}",
            "--pre-vote",
            "--logger=zap",
            "--log-outputs=stderr",
        ]


def _protobuf_field(number: int, text: str) -> bytes:
    """Encode a field that holds fewer than 128 bytes."""
    length_delimited = 2
    return bytes([number << 3 | length_delimited, len(text)]) + text.encode()
