"""A call that ends with the status OK and without a response is a failed call, for every caller."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import grpc
import pytest

from crosswind.clusters.orchestrator.observer import Observer
from crosswind.system.orchestrator.attempt import AttemptUnresolvedError, Conversation
from crosswind.system.orchestrator.pb import orchestrator_pb2, orchestrator_pb2_grpc, worker_pb2
from crosswind.system.orchestrator.raft.messages import RequestVote
from crosswind.system.orchestrator.tls import connect
from crosswind.system.orchestrator.worker.config import AddressBook
from crosswind.system.orchestrator.worker.registry import NoLeader, Registry
from tests.control_plane.nodes import wait_for_async
from tests.control_plane.test_transport import Peer, run


class Responses(grpc.GenericRpcHandler):
    """Ends every call with OK after these responses. A handler of a stream may send none."""

    def __init__(self, responses):
        self._responses = responses

    def service(self, _details):
        return grpc.unary_stream_rpc_method_handler(self._respond)

    async def _respond(self, _request, context):
        for response in self._responses:
            await context.write(response)


@asynccontextmanager
async def serve(*responses):
    server = grpc.aio.server(handlers=[Responses(responses)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        await server.stop(None)


async def put(*responses):
    async with serve(*responses) as address:
        dial = partial(connect, address, "control-plane", None)
        conversation = Conversation("a", dial, orchestrator_pb2_grpc.OrchestratorServiceStub)
        try:
            return await conversation.ask("Put", orchestrator_pb2.PutRequest(key="k"), timeout_s=10)
        finally:
            await conversation.close()


def test_a_write_has_an_unknown_outcome():
    with pytest.raises(AttemptUnresolvedError, match="without a response"):
        asyncio.run(put())


def test_a_response_of_no_bytes_is_a_response():
    assert asyncio.run(put(b"")).ByteSize() == 0


def test_the_observer_has_no_answer():
    async def body():
        async with serve() as address:
            observer = Observer("c", {"a": address}, {})
            try:
                assert not await observer.serving("a", timeout_s=10)
                assert await observer.status("a") is None
            finally:
                await observer.close()

    run(body())


def test_a_worker_looks_for_another_leader():
    def heartbeat(stub):
        return stub.Heartbeat(worker_pb2.HeartbeatRequest(), timeout=10, wait_for_ready=True)

    async def body():
        async with serve() as address:
            registry = Registry(AddressBook((address,)))
            registry.leader = address
            try:
                with pytest.raises(grpc.aio.AioRpcError):
                    await registry.ask_leader(heartbeat)
                assert registry.leader is None
                with pytest.raises(NoLeader, match="without a response"):
                    await registry.find_leader(heartbeat)
            finally:
                await registry.close()

    run(body())


def test_a_candidate_lives_on_without_the_vote(caplog):
    async def body():
        async with serve() as address:
            candidate = await Peer("a", {"a": "127.0.0.1:0", "b": address}).start()

            async def ask_until_a_call_ends():
                candidate.transport.send("b", RequestVote(1, "a", 0, 0, pre_vote=False))
                return bool(candidate.crashes) or "without a response" in caplog.text

            try:
                await wait_for_async(ask_until_a_call_ends, "the end of a call")
            finally:
                await candidate.stop()
            assert candidate.crashes == []
            assert candidate.got == []

    run(body())
