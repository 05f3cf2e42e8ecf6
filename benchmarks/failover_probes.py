"""Measure syncs, timers and links for benchmarks/failover.py."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import grpc

from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.clusters.orchestrator.sites import cloud
from crosswind.system.orchestrator.control_plane.wal import Wal
from crosswind.system.orchestrator.pb import orchestrator_pb2, orchestrator_pb2_grpc
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.records import Append
from crosswind.system.orchestrator.rpc import CHANNEL_OPTIONS

CROSS_CLOUD_MS = 25.0
# Length of one measurement. The restarted node has its connections back by then.
PROBE_S = 0.8
TIMEOUT_S = 5.0
# Samples in one measurement.
TIMERS = 10
SYNCS = 4
TRIPS = 4
# Makes a frame of about 300 bytes.
RECORD = Append(LogEntry(1, 1, EntryKind.COMMAND, b"x" * 180))


@dataclass(slots=True)
class Inputs:
    """The samples, ms; benchmarks/failover.py defines them.

    sync_ms, timer_ms, link_ms: the simulator draws from these. fdatasync_ms, process_ms: the disk's part of a
    sync, and the processes' part of a link
    """

    sync_ms: list[float] = field(default_factory=list)
    fdatasync_ms: list[float] = field(default_factory=list)
    timer_ms: list[float] = field(default_factory=list)
    link_ms: list[float] = field(default_factory=list)
    process_ms: list[float] = field(default_factory=list)

    def knobs(self) -> Knobs:
        return Knobs(
            sync_samples_ms=tuple(self.sync_ms),
            lag_samples_ms=tuple(self.timer_ms),
            link_samples_ms=tuple(self.link_ms),
        )


class Probes:
    """Takes samples with a log, connections and timers like the nodes' own. The caller closes it."""

    def __init__(self, cluster: LocalCluster, directory: Path, rng: Random) -> None:
        """Connect to the cluster's nodes, and open a write-ahead log in `directory` to time this disk's syncs."""
        self.inputs = Inputs()
        self._rng = rng
        self._cluster_id = cluster.cluster_id
        self._channels = AsyncExitStack()
        # The far addresses lead through the links between clouds. The near ones reach the nodes directly.
        self._far_stubs = [
            self._dial(address)
            for site in cluster.client_sites
            for node, address in cluster.addresses(site).items()
            if cloud(site) != cloud(node)
        ]
        self._near_stubs = [self._dial(cluster.grpc_address(node)) for node in cluster.nodes]

        self._wal = Wal(directory, cluster="probe", node="probe")
        self._durable: asyncio.Future[None]
        self._sync_count = 0
        self._loop = asyncio.get_running_loop()
        self._wal.start(
            lambda _: self._loop.call_soon_threadsafe(self._on_durable),
            lambda error: self._loop.call_soon_threadsafe(self._durable.set_exception, error),
            lambda took_s: self.inputs.fdatasync_ms.append(rounded(1e3 * took_s)),
        )

    async def close(self) -> None:
        await self._channels.aclose()
        self._wal.close()

    async def measure(self) -> None:
        """Take samples of everything, for about PROBE_S."""
        await asyncio.gather(
            self._spread(TIMERS, self._timer),
            self._spread(SYNCS, self._sync),
            self._spread(TRIPS, partial(self._trip, self._far_stubs, self.inputs.link_ms, CROSS_CLOUD_MS)),
            self._spread(TRIPS, partial(self._trip, self._near_stubs, self.inputs.process_ms, 0.0)),
        )

    async def _spread(self, times: int, measure: Callable[[], Awaitable[None]]) -> None:
        for _ in range(times):
            await asyncio.sleep(self._rng.uniform(0.0, 2 * PROBE_S / times) * 0.75)
            await measure()

    async def _timer(self) -> None:
        due_s = self._loop.time() + self._rng.uniform(0.005, 0.05)
        fired: asyncio.Future[None] = self._loop.create_future()
        self._loop.call_at(due_s, fired.set_result, None)
        fired.add_done_callback(
            lambda _: self.inputs.timer_ms.append(rounded(1e3 * (self._loop.time() - due_s)))
        )
        await fired

    async def _sync(self) -> None:
        self._durable = self._loop.create_future()
        self._sync_count += 1
        began_ns = time.monotonic_ns()
        self._wal.write([RECORD], self._sync_count)
        await self._durable
        self.inputs.sync_ms.append(rounded((time.monotonic_ns() - began_ns) / 1e6))

    def _on_durable(self) -> None:
        self._durable.set_result(None)

    async def _trip(self, stubs: Sequence[Any], samples_ms: list[float], distance_ms: float) -> None:
        """Time a call to a random node, and record how much longer than `distance_ms` one way takes."""
        stub = self._rng.choice(stubs)
        request = orchestrator_pb2.StatusRequest(cluster_id=self._cluster_id)
        # Only the second call is timed, because the first one may have to reconnect after a kill.
        for _ in range(2):
            began_ns = time.monotonic_ns()
            await stub.Status(request, timeout=TIMEOUT_S, wait_for_ready=True)
        took_ms = (time.monotonic_ns() - began_ns) / 1e6
        samples_ms.append(rounded(max(0.0, took_ms / 2 - distance_ms)))

    def _dial(self, address: str) -> Any:
        channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
        self._channels.push_async_callback(channel.close)
        return orchestrator_pb2_grpc.OrchestratorServiceStub(channel)  # type: ignore[no-untyped-call]


def rounded(ms: float) -> float:
    return round(ms, 3)
