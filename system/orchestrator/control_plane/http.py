"""The HTTP endpoints /health, /cluster-state and /metrics."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from datetime import UTC, datetime

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST

from crosswind.system.orchestrator.control_plane.driver import Driver
from crosswind.system.orchestrator.control_plane.metrics import Metrics
from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.control_plane.replica import ReadDone

READ_TIMEOUT_S = 0.8


class HttpServer:
    """A node's HTTP server. `peers` maps node ids to gRPC addresses, and is used to report the leader's address."""

    def __init__(
        self, driver: Driver, registry: Registry, metrics: Metrics, peers: Mapping[str, str]
    ) -> None:
        self._driver = driver
        self._registry = registry
        self._metrics = metrics
        self._peers = peers
        application = web.Application()
        application.router.add_get("/health", self._health)
        application.router.add_get("/cluster-state", self._cluster_state)
        application.router.add_get("/metrics", self._show_metrics)
        self._runner = web.AppRunner(application, access_log=None)

    async def start(self, address: str) -> None:
        """Start to listen on the address. Raises OSError if that fails."""
        host, _, port = address.rpartition(":")
        await self._runner.setup()
        await web.TCPSite(self._runner, host, int(port), reuse_address=True).start()

    async def close(self) -> None:
        await self._runner.cleanup()

    async def _health(self, _request: web.Request) -> web.Response:
        status = self._driver.replica.status()
        return web.json_response(
            {"status": "ok", "role": status.role.value, "term": status.term, "leader": status.leader_id}
        )

    async def _cluster_state(self, _request: web.Request) -> web.Response:
        """Answer with the list of workers if this node leads.

        Otherwise answer 421 with the leader's id and gRPC address. Answer 503 if no leader is known,
        or if the leader cannot confirm its leadership in time.
        """
        leader: str | None = None
        # A linearizable read, since a new leader's state may still lack what the last leader acknowledged.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(READ_TIMEOUT_S):
                outcome = await self._driver.read(lambda _machine, _index: list(self._registry.views()))
            if isinstance(outcome, ReadDone):
                now = datetime.now(UTC)
                return web.json_response([view.to_json(now) for view in outcome.value])
            leader = outcome.leader_id
        redirect = {"leader": leader, "address": self._peers.get(leader or "")}
        return web.json_response(redirect, status=421 if leader else 503)

    async def _show_metrics(self, _request: web.Request) -> web.Response:
        return web.Response(body=self._metrics.render(), headers={"Content-Type": CONTENT_TYPE_LATEST})
