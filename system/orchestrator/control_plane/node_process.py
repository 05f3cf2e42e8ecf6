"""A control-plane node as a process.

Exit codes: 0 stopped by a signal; 2 invalid configuration; 3 the log must not be used; 4 the log cannot be
written any more, or an internal error.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
import time
from collections.abc import Callable
from random import Random, SystemRandom
from typing import Any, NoReturn

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from crosswind.system.orchestrator import logs
from crosswind.system.orchestrator.control_plane.background import Background
from crosswind.system.orchestrator.control_plane.config import Config, config_from_env
from crosswind.system.orchestrator.control_plane.driver import Driver
from crosswind.system.orchestrator.control_plane.election_clock import ElectionClock
from crosswind.system.orchestrator.control_plane.events import RECENT_BYTES, EventFile
from crosswind.system.orchestrator.control_plane.http import HttpServer
from crosswind.system.orchestrator.control_plane.job_requests import JobRequests
from crosswind.system.orchestrator.control_plane.metrics import Metrics
from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.service import Service
from crosswind.system.orchestrator.control_plane.silence import ReplicatedRegistry
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.control_plane.transport import GrpcTransport
from crosswind.system.orchestrator.control_plane.wal import Wal, WalError
from crosswind.system.orchestrator.pb import (
    jobs_pb2,
    jobs_pb2_grpc,
    orchestrator_pb2,
    orchestrator_pb2_grpc,
    raft_pb2,
    raft_pb2_grpc,
    worker_pb2,
    worker_pb2_grpc,
)
from crosswind.system.orchestrator.raft.roles import RaftConfig
from crosswind.system.orchestrator.settings import SettingError
from crosswind.system.orchestrator.tls import Tls, listen, make_server

log = logging.getLogger(__name__)

EXIT_CONFIG = 2
EXIT_WAL = 3
EXIT_BROKEN = 4
LAG_TICK_S = 0.1
MS = 1_000_000
# The limit for the entries in one message. A single value of up to 1 MiB may exceed it. Even with JSON's escapes, the
# message then still fits into gRPC's limit.
MAX_BATCH_BYTES = 1024 * 1024


def main() -> int:
    """Run the node that the environment describes. Return the exit code."""
    process: NodeProcess | None = None
    try:
        config = config_from_env(os.environ)
        # The logger gets a function, since the process that knows the term is created only further down.
        logs.configure(
            config.node_id, config.log_level, lambda: {"term": process.term() if process else None}
        )
        wal = Wal(config.data_dir, cluster=config.cluster_id, node=config.node_id)
        events = EventFile(
            config.event_dir,
            cluster=config.cluster_id,
            node=config.node_id,
            enabled=config.event_log != "off",
            recent_bytes=RECENT_BYTES if config.event_log == "recent" else None,
        )
    except SettingError as error:
        return _report_bad_config(str(error))
    except OSError as error:
        return _report_bad_config(f"DATA_DIR: {error}; expected a directory that this node may write to")
    except WalError as error:
        log.error("%s", error)
        return EXIT_WAL
    if wal.torn:
        log.warning("removed an incomplete write from the end of the log: %s", wal.torn)
    process = NodeProcess(config, wal, events)
    try:
        return asyncio.run(process.run())
    except _AddressError as error:
        return _report_bad_config(str(error))


class NodeProcess:
    """A complete control-plane node: one replica and all the components that it needs."""

    def __init__(self, config: Config, wal: Wal, events: EventFile) -> None:
        """Create the parts of a node and connect them. Nothing runs before `run`."""
        self._config = config
        self._wal = wal
        self._events = events
        self._metrics = Metrics()
        self._background = Background(_die)
        elections = ElectionClock(self._metrics.observe_election)
        self._driver = Driver(_die, self._metrics.observe_commit, elections.look, idle_linger_s=0.0)
        self._transport = GrpcTransport(
            config.cluster_id, config.peers, self._driver.on_message, self._background, config.tls
        )
        self._replica = _replica(config, wal, self._transport, events)
        self._driver.attach(self._replica)
        self._metrics.watch(self._replica)
        registry = ReplicatedRegistry(self._replica, config.worker_offline_after_s, wall_s=time.time)
        self._http = HttpServer(self._driver, registry, self._metrics, config.peers, config)
        requests = JobRequests(
            config.cluster_id, config.node_id, events.boot, config.peers, self._replica, registry, config.jobs
        )
        self._service = Service(requests, self._driver)

    def term(self) -> int:
        return self._replica.status().term

    async def run(self) -> int:
        """Serve until SIGTERM or SIGINT. Raises _AddressError if an address is taken."""
        loop = asyncio.get_running_loop()
        stop = asyncio.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop.set)
        loop.set_exception_handler(_on_loop_error)
        server = await _grpc_server(self._transport, self._service, self._config.tls)
        # Bind both addresses before the node contacts any other.
        await self._bind(server)
        self._wal.start(
            self._driver.on_durable_threadsafe,
            _disk_failed,
            self._metrics.observe_sync,
            self._driver.on_snapshot_threadsafe,
        )
        self._transport.start()
        self._driver.start()
        await server.start()
        self._background.spawn(_measure_lag(self._metrics.observe_lag))
        last_index = self._replica.status().last_log_index
        log.info("node ready", extra={"boot": self._events.boot, "index": last_index})
        await stop.wait()
        log.info("stopping")
        await self._stop(server)
        return 0

    async def _bind(self, server: grpc.aio.Server) -> None:
        config = self._config
        try:
            listen(server, config.listen_addr, config.tls)
        except RuntimeError:
            problem = f"LISTEN_ADDR={config.listen_addr!r}: cannot listen there; is the port taken?"
            raise _AddressError(problem) from None
        try:
            await self._http.start(config.http_addr)
        except OSError as error:
            raise _AddressError(f"HTTP_ADDR={config.http_addr!r}: cannot listen there: {error}") from None

    async def _stop(self, server: grpc.aio.Server) -> None:
        self._driver.stop()
        await server.stop(grace=None)
        await self._background.cancel()
        await self._transport.close()
        await self._http.close()
        self._wal.close()
        self._events.close()


def _replica(config: Config, wal: Wal, transport: GrpcTransport, events: EventFile) -> Replica:
    """Create the replica from the settings and from the state that the write-ahead log has recovered."""
    low_ns, high_ns = (bound * MS for bound in config.election_timeout_ms)
    # With a seed, the election timeouts are reproducible, but still differ for each node and each boot.
    seed = f"{config.seed}/election-timeout/{config.node_id}/{events.boot}"
    rng = SystemRandom() if config.seed is None else Random(seed)
    return Replica(
        RaftConfig(
            node_id=config.node_id,
            voters=config.voters,
            heartbeat_ns=config.heartbeat_ms * MS,
            election_min_ns=low_ns,
            election_max_ns=high_ns,
            max_batch_entries=config.max_batch,
            max_batch_bytes=MAX_BATCH_BYTES,
            snapshot_entries=config.snapshot_entries,
        ),
        wal.recovered,
        wal,
        transport,
        events,
        machine=StateMachine(),
        draw_election_timeout_ns=lambda: rng.randint(low_ns, high_ns),
        now_ns=time.monotonic_ns(),
        on_transition=log.info,
    )


class _AddressError(Exception):
    """The node cannot listen on an address. The message is one line."""


async def _grpc_server(raft: GrpcTransport, service: Service, tls: Tls | None) -> grpc.aio.Server:
    """Create a gRPC server with the node's services, and a health service that reports each as serving."""
    server = make_server(tls)
    raft_pb2_grpc.add_RaftServiceServicer_to_server(raft, server)  # type: ignore[no-untyped-call]
    orchestrator_pb2_grpc.add_OrchestratorServiceServicer_to_server(service, server)  # type: ignore[no-untyped-call]
    worker_pb2_grpc.add_WorkerRegistryServiceServicer_to_server(service, server)  # type: ignore[no-untyped-call]
    jobs_pb2_grpc.add_JobServiceServicer_to_server(service, server)  # type: ignore[no-untyped-call]
    jobs_pb2_grpc.add_WorkServiceServicer_to_server(service, server)  # type: ignore[no-untyped-call]
    health_service = health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(health_service, server)
    for module, name in (
        (raft_pb2, "RaftService"),
        (orchestrator_pb2, "OrchestratorService"),
        (worker_pb2, "WorkerRegistryService"),
        (jobs_pb2, "JobService"),
        (jobs_pb2, "WorkService"),
    ):
        full_name = module.DESCRIPTOR.services_by_name[name].full_name
        await health_service.set(full_name, health_pb2.HealthCheckResponse.SERVING)
    return server


async def _measure_lag(observe: Callable[[float], None]) -> None:
    loop = asyncio.get_running_loop()
    while True:
        due_s = loop.time() + LAG_TICK_S
        await asyncio.sleep(LAG_TICK_S)
        observe(max(loop.time() - due_s, 0.0))


def _disk_failed(error: BaseException) -> NoReturn:
    log.error("the log cannot be written any more: %s; repair the disk, then start this node again", error)
    _exit_at_once()


def _die(error: BaseException) -> NoReturn:
    log.error("internal error, so this node stops: %s: %s", type(error).__name__, error, exc_info=error)
    _exit_at_once()


def _exit_at_once() -> NoReturn:
    """Exit the process at once, so that the node sends no further message."""
    sys.stdout.flush()
    os._exit(EXIT_BROKEN)


def _on_loop_error(_loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an unhandled error that a library reported to the event loop. `_die` handles errors of the node's tasks."""
    log.error("event loop: %s", context.get("message"), exc_info=context.get("exception"))


def _report_bad_config(message: str) -> int:
    print(f"control plane: {message}", file=sys.stderr)
    return EXIT_CONFIG
