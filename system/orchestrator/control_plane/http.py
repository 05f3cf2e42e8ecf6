"""A node's HTTP server: the page at /, and /status, /health, /cluster-state, /jobs and /metrics. All only read."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST

from crosswind.system.orchestrator.control_plane.config import Config
from crosswind.system.orchestrator.control_plane.driver import Driver
from crosswind.system.orchestrator.control_plane.metrics import Metrics
from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.control_plane.replica import ReadDone
from crosswind.system.orchestrator.control_plane.urls import is_page_of_a_node, node_urls
from crosswind.system.orchestrator.jobs.overview import overview

READ_TIMEOUT_S = 0.8
PAGE = Path(__file__).with_name("page.html")


class HttpServer:
    """A node's HTTP server.

    peers:  {node: its gRPC address}, for the answer of a follower
    config: the node's settings. Without them no URL of a node is known, so / and /status are not served
    """

    def __init__(
        self,
        driver: Driver,
        registry: Registry,
        metrics: Metrics,
        peers: Mapping[str, str],
        config: Config | None = None,
    ) -> None:
        self._driver = driver
        self._registry = registry
        self._metrics = metrics
        self._peers = peers
        self._config = config
        self._page = PAGE.read_text(encoding="utf-8")
        application = web.Application()
        application.on_response_prepare.append(self._share_with_pages_of_peers)
        if config is not None:
            application.router.add_get("/", self._show_page)
            application.router.add_get("/status", self._status)
        application.router.add_get("/health", self._health)
        application.router.add_get("/cluster-state", self._cluster_state)
        application.router.add_get("/jobs", self._jobs)
        application.router.add_get("/metrics", self._show_metrics)
        self._runner = web.AppRunner(application, access_log=None)

    async def start(self, address: str) -> None:
        """Start to listen on the address. Raises OSError if that fails."""
        host, _, port = address.rpartition(":")
        await self._runner.setup()
        await web.TCPSite(self._runner, host, int(port), reuse_address=True).start()

    async def close(self) -> None:
        await self._runner.cleanup()

    def _urls_for(self, request: web.Request) -> dict[str, str]:
        return {} if self._config is None else node_urls(self._config, request.host)

    async def _share_with_pages_of_peers(self, request: web.Request, response: web.StreamResponse) -> None:
        """Let the page of another node read the response in a browser. No other site may do so."""
        origin = request.headers.get("Origin")
        if origin is not None and is_page_of_a_node(origin, self._urls_for(request)):
            response.headers["Access-Control-Allow-Origin"] = origin

    async def _show_page(self, _request: web.Request) -> web.Response:
        return web.Response(text=self._page, content_type="text/html")

    async def _status(self, request: web.Request) -> web.Response:
        """Answer with this node's own view, and with the URL of each node, or null where that is not known."""
        config = self._config
        assert config is not None
        status = self._driver.replica.status()
        urls = node_urls(config, request.host)
        # The page shows the nodes in this order. It comes from the settings, so it is the same on every node.
        nodes = dict.fromkeys([*config.public_urls, *config.voters])
        # A caller that cannot use the nodes' public URLs cannot use that of the store either.
        store_url = config.public_store_url if urls == config.public_urls else None
        return web.json_response(
            {
                "cluster": config.cluster_id,
                "node": config.node_id,
                "role": status.role.value,
                "term": status.term,
                "leader": status.leader_id,
                "commit_index": status.commit_index,
                "urls": {node: urls.get(node) for node in nodes},
                "store": {"url": store_url, "cloud": config.jobs.store_cloud},
            }
        )

    async def _health(self, _request: web.Request) -> web.Response:
        status = self._driver.replica.status()
        return web.json_response(
            {"status": "ok", "role": status.role.value, "term": status.term, "leader": status.leader_id}
        )

    async def _cluster_state(self, request: web.Request) -> web.Response:
        """Answer with the list of workers if this node leads.

        Otherwise answer 421 with the leader's id, its gRPC address, and its URL for this caller. Answer 503 if no
        leader is known, or if the leader cannot confirm its leadership in time.
        """
        leader: str | None = None
        # The read must be linearizable, because a new leader may not have applied all registrations yet that the
        # previous leader acknowledged.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(READ_TIMEOUT_S):
                outcome = await self._driver.read(lambda _machine, _index: list(self._registry.views()))
            if isinstance(outcome, ReadDone):
                now = datetime.now(UTC)
                return web.json_response([view.to_json(now) for view in outcome.value])
            leader = outcome.leader_id
        return self._redirect(request, leader)

    def _redirect(self, request: web.Request, leader: str | None) -> web.Response:
        """Return the answer of a node that does not lead. Its `url` is that of the same route at the leader."""
        leader_url = self._urls_for(request).get(leader or "")
        redirect = {
            "leader": leader,
            "address": self._peers.get(leader or ""),
            "url": f"{leader_url}{request.path}" if leader_url else None,
        }
        return web.json_response(redirect, status=421 if leader else 503)

    async def _jobs(self, _request: web.Request) -> web.Response:
        """Answer with the newest jobs in this node's own state, which may lag behind the leader's."""
        return web.json_response(overview(self._driver.replica.machine.scheduler))

    async def _show_metrics(self, _request: web.Request) -> web.Response:
        return web.Response(body=self._metrics.render(), headers={"Content-Type": CONTENT_TYPE_LATEST})
