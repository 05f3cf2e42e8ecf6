"""Asks nodes for their health, status and workers. The requests bypass the links, so network faults do not apply."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Mapping
from email import message_from_bytes
from typing import TYPE_CHECKING, Any, Protocol

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from crosswind.clusters import elections
from crosswind.clusters.orchestrator import sites
from crosswind.system.orchestrator.pb import orchestrator_pb2, orchestrator_pb2_grpc
from crosswind.system.orchestrator.rpc import require_response
from crosswind.system.orchestrator.tls import Tls, connect

if TYPE_CHECKING:
    from crosswind._records import NodeStatus

STATUS_TIMEOUT_S = 0.3
HTTP_TIMEOUT_S = 1.0


class Look(Protocol):
    """An object that asks nodes for their status and sends them HTTP requests: Observer or RemoteObserver."""

    async def status(self, node: str) -> NodeStatus | None: ...
    async def get(self, node: str, path: str) -> tuple[int, bytes] | None: ...


class Observer:
    """Observes nodes. Addresses are {node: "ip:port"}. Keeps connections open until `close`."""

    def __init__(
        self,
        cluster_id: str,
        grpc_addresses: Mapping[str, str],
        http_addresses: Mapping[str, str],
        tls: Tls | None = None,
    ) -> None:
        self._cluster_id = cluster_id
        self._http = http_addresses
        self._channels = {
            node: connect(address, "worker" if node in sites.WORKERS else "control-plane", tls)
            for node, address in grpc_addresses.items()
        }

    async def close(self) -> None:
        await asyncio.gather(*(channel.close() for channel in self._channels.values()))

    async def serving(self, node: str, timeout_s: float) -> bool:
        """Return whether the node's gRPC health service answers SERVING in time."""
        health: Any = health_pb2_grpc.HealthStub(self._channels[node])
        try:
            call = health.Check(health_pb2.HealthCheckRequest(), timeout=timeout_s, wait_for_ready=True)
            answer = await require_response(call)
        except grpc.aio.AioRpcError:
            return False
        return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)

    async def status(self, node: str) -> NodeStatus | None:
        """Return a node's status, or None if the node does not answer within 0.3 s.

        The keys are node, boot, term, role, leader, commit_index, applied_index and last_log_index.
        """
        channel = self._channels[node]
        stub: Any = orchestrator_pb2_grpc.OrchestratorServiceStub(channel)  # type: ignore[no-untyped-call]
        request = orchestrator_pb2.StatusRequest(cluster_id=self._cluster_id)
        try:
            answer = await require_response(stub.Status(request, timeout=STATUS_TIMEOUT_S))
        except grpc.aio.AioRpcError:
            return None
        return {
            "node": answer.node_id,
            "boot": answer.boot,
            "term": answer.term,
            "role": answer.role,
            "leader": answer.leader_id or None,
            "commit_index": answer.commit_index,
            "applied_index": answer.applied_index,
            "last_log_index": answer.last_log_index,
        }

    async def get(self, node: str, path: str) -> tuple[int, bytes] | None:
        """Return (status, body) of an HTTP GET, or None if there was no answer."""
        try:
            async with asyncio.timeout(HTTP_TIMEOUT_S):
                return await _http_get(self._http[node], path)
        except (asyncio.IncompleteReadError, OSError):
            return None


async def _http_get(address: str, path: str) -> tuple[int, bytes]:
    """Return the status and the body. This does without aiohttp, whose import takes a third of a second."""
    host, _, port = address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    with contextlib.closing(writer):
        writer.write(f"GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n".encode())
        status_line = await reader.readuntil(b"\r\n")
        headers = message_from_bytes(await reader.readuntil(b"\r\n\r\n"))
        # Every answer of a node or a worker states its length.
        body = await reader.readexactly(int(headers.get("Content-Length", 0)))
    return int(status_line.split()[1]), body


class Observed:
    """A base class for clusters that query their nodes' state. If there is no observer, no node appears to answer."""

    nodes: tuple[str, ...]

    def _observer_or_none(self) -> Look | None:
        raise NotImplementedError

    async def status(self, node: str) -> NodeStatus | None:
        """Return the node's status (Observer.status), or None without an answer."""
        observer = self._observer_or_none()
        return await observer.status(node) if observer else None

    async def statuses(self) -> dict[str, NodeStatus]:
        """Return the status of each node that answers."""
        answers = await asyncio.gather(*map(self.status, self.nodes))
        return {node: answer for node, answer in zip(self.nodes, answers, strict=True) if answer is not None}

    async def leader(self) -> str | None:
        """Return the node with the highest term among those that report being leader, or None."""
        return leader(await self.statuses())

    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Wait for a leader with a term greater than `after_term`. Return (leader, term), or None after the timeout."""
        return await elections.elected(self.statuses, after_term, within_s)

    async def worker_states(self) -> dict[str, Any] | None:
        """Return {"node": the leader, "workers": {id: status}} from the leader's /cluster-state."""
        observer = self._observer_or_none()
        leader_name = await self.leader()
        if observer is None or not leader_name:
            return None
        body = await _get_body(observer, leader_name, "/cluster-state")
        if body is None:
            return None
        return {"node": leader_name, "workers": {view["id"]: view["status"] for view in json.loads(body)}}

    async def metrics(self, name: str) -> bytes | None:
        """Return a node's metrics in Prometheus format, or None without an answer."""
        observer = self._observer_or_none()
        return await _get_body(observer, name, "/metrics") if observer else None


async def _get_body(observer: Look, node: str, path: str) -> bytes | None:
    """Return the body of the answer to an HTTP GET, or None unless its status is 200."""
    answer = await observer.get(node, path)
    if answer is None:
        return None
    status, body = answer
    return body if status == 200 else None


def leader(answers: Mapping[str, NodeStatus]) -> str | None:
    """Return the node with the highest term among those that report being leader, or None."""
    leaders = [answer for answer in answers.values() if answer["role"] == "leader"]
    newest = max(leaders, key=lambda answer: int(answer["term"]), default=None)
    return str(newest["node"]) if newest else None
