"""The worker's agent: it registers with the leader and sends heartbeats."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from random import Random

import grpc

from crosswind.system.orchestrator.pb import worker_pb2
from crosswind.system.orchestrator.pb.worker_pb2_grpc import WorkerRegistryServiceStub
from crosswind.system.orchestrator.worker.config import Config
from crosswind.system.orchestrator.worker.registry import NoLeader, Registry

log = logging.getLogger(__name__)

CALL_DEADLINE_S = 1.0


def retry_delays_s(random: Random) -> Iterator[float]:
    """Yield retry delays with exponential backoff. The upper limit starts at 0.1 s and doubles up to 1 s.

    Each delay is random, between half the limit and the limit, so that workers that lost the same leader do not all
    retry at once. (gRPC's built-in retries would never try another node.)
    """
    limit_s = 0.1
    while True:
        yield random.uniform(limit_s / 2, limit_s)
        limit_s = min(2 * limit_s, 1.0)


class Agent:
    """Registers the worker and sends heartbeats. Registers again if the leader fails or no longer knows the worker."""

    def __init__(self, config: Config, registry: Registry, random: Random) -> None:
        self._config = config
        self._registry = registry
        self._random = random
        self._interval_s = config.heartbeat_interval_s
        self.registered = False

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await self._register()
            self.registered = True
            await self._heartbeat_until_lost()
            self.registered = False

    async def _register(self) -> None:
        """Try until a leader has accepted the registration."""
        logged_reason = ""
        for delay_s in retry_delays_s(self._random):
            try:
                response = await self._registry.find_leader(self._send_registration)
            except NoLeader as error:
                if str(error) != logged_reason:  # log each new reason once
                    log.warning("No leader accepted this worker's registration, trying again: %s", error)
                    logged_reason = str(error)
                await asyncio.sleep(delay_s)
            else:
                break

        # The leader may ask for a shorter interval between heartbeats than the configured one. If it sends 0, it has
        # not asked for any interval.
        self._interval_s = self._config.heartbeat_interval_s
        if response.heartbeat_interval_s > 0:
            self._interval_s = min(self._interval_s, response.heartbeat_interval_s)
        log.info(
            "Registered",
            extra={
                "leader": self._registry.leader,
                "index": response.index,
                "heartbeat_interval_s": self._interval_s,
            },
        )

    async def _heartbeat_until_lost(self) -> None:
        """Send heartbeats until the leader does not answer, no longer leads, or does not know this worker."""
        now_s = asyncio.get_running_loop().time
        next_heartbeat_s = now_s() + self._first_delay_s()
        while True:
            await asyncio.sleep(next_heartbeat_s - now_s())
            next_heartbeat_s = now_s() + self._interval_s
            leader = self._registry.leader
            try:
                response = await self._registry.ask_leader(self._send_heartbeat)
            except grpc.aio.AioRpcError as error:
                log.warning(
                    "Lost the leader, searching for the new one",
                    extra={"leader": leader, "code": error.code().name, "details": error.details()},
                )
                return
            if not response.known:
                log.warning(
                    "The leader does not know this worker, registering again", extra={"leader": leader}
                )
                return

    def _first_delay_s(self) -> float:
        """Return the time from a registration to the first heartbeat.

        It is zero, because only an acknowledged heartbeat is sure to reset the worker's silence at the next leader.
        """
        return 0.0

    async def _send_registration(self, stub: WorkerRegistryServiceStub) -> worker_pb2.RegisterWorkerResponse:
        request = worker_pb2.RegisterWorkerRequest(
            cluster_id=self._config.cluster_id,
            worker_id=self._config.worker_id,
            address=self._config.advertise_address,
            cloud=self._config.cloud,
        )
        response: worker_pb2.RegisterWorkerResponse = await stub.RegisterWorker(
            request, timeout=CALL_DEADLINE_S
        )
        return response

    async def _send_heartbeat(self, stub: WorkerRegistryServiceStub) -> worker_pb2.HeartbeatResponse:
        request = worker_pb2.HeartbeatRequest(
            cluster_id=self._config.cluster_id, worker_id=self._config.worker_id
        )
        response: worker_pb2.HeartbeatResponse = await stub.Heartbeat(request, timeout=CALL_DEADLINE_S)
        return response
