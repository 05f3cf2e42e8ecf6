"""gRPC stubs for simulated nodes. Their calls are events of the simulation."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

import grpc

from crosswind.clusters.orchestrator.simulation.calls import call_error
from crosswind.clusters.orchestrator.simulation.network import Network
from crosswind.clusters.orchestrator.simulation.node import SimNode
from crosswind.system.orchestrator.attempt import AttemptRefusedError, Conversation
from crosswind.system.orchestrator.pb.worker_pb2_grpc import WorkerRegistryServiceStub
from crosswind.system.orchestrator.worker.config import AddressBook
from crosswind.system.orchestrator.worker.registry import Registry

REQUEST_BYTES = 200


class SimStub:
    """A simulated gRPC stub for calls from one site to one node: `await stub.Append(request, timeout=1.0)`."""

    def __init__(self, network: Network, site: str, node: SimNode) -> None:
        self._network = network
        self._site = site
        self._node = node
        self._loop = node.loop
        # When the last call began, and whether it has succeeded.
        self.called_ns = 0
        self.has_succeeded = False

    def round_trip_s(self) -> float:
        return self._network.round_trip_ms(self._site, self._node.name) / 1e3

    def __getattr__(self, method: str) -> Callable[..., Awaitable[Any]]:
        call = partial(self._call, method)
        setattr(self, method, call)  # so that __getattr__ runs once for each method
        return call

    def _call(self, method: str, request: Any, *, timeout: float) -> asyncio.Future[Any]:
        """Send a request through the simulated network, and return a future of the response.

        If the call fails or times out, the future's exception is an AioRpcError, like gRPC's.
        """
        loop = self._loop
        network = self._network
        site = self._site
        node = self._node
        answer: asyncio.Future[Any] = loop.create_future()
        self.called_ns = loop.now_ns
        self.has_succeeded = False

        def on_response(response: Any) -> None:
            if answer.done():
                return
            if isinstance(response, grpc.aio.AioRpcError):
                answer.set_exception(response)
            else:
                self.has_succeeded = True
                answer.set_result(response)

        def send_response(response: Any) -> None:
            network.send(node.name, site, REQUEST_BYTES, "answer", on_response, response)

        def on_timeout() -> None:
            if not answer.done():
                answer.set_exception(call_error(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer in time"))

        loop.at(loop.now_ns + int(timeout * 1e9), on_timeout)
        # When the request arrives, the network calls `node.serve(method, request, send_response)`.
        network.send(site, node.name, REQUEST_BYTES, "request", node.serve, method, request, send_response)
        return answer


class SimConversation(Conversation):
    """The real client class Conversation, adapted to send its calls through the simulated network."""

    def __init__(self, stub: SimStub, node: SimNode) -> None:
        super().__init__(node.name, partial(grpc.aio.insecure_channel, node.name), lambda channel: stub)
        self._stub = stub
        self._sim_node = node

    async def close(self) -> None:
        """Do nothing: there is no connection."""

    async def _connect(self, timeout_s: float) -> None:
        if not self._sim_node.listens:
            await asyncio.sleep(self._stub.round_trip_s())  # a refused connection takes a round trip
            raise AttemptRefusedError(f"{self._node} refuses connections, so nothing was sent")


class SimRegistry(Registry):
    """A worker's real registry client, adapted to send its calls through the simulated network."""

    def __init__(self, stubs: Mapping[str, SimStub]) -> None:
        by_id = {node: node for node in stubs}
        super().__init__(AddressBook(tuple(stubs), by_id))
        self._stubs = stubs

    def _stub(self, address: str) -> WorkerRegistryServiceStub:
        stub: Any = self._stubs[address]
        return stub  # type: ignore[no-any-return]
