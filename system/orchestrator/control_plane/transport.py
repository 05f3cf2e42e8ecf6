"""Raft's messages over gRPC: the replica's transport, and the service that the peers call.

Each node keeps one stream open to each peer. It sends AppendEntries on it and gets the replies on it.
The streams are opened when the node starts. Opening them only when needed would double the median failover time.
Votes are unary calls. Snapshots use a separate connection, so that replication never waits for a snapshot.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NoReturn

import grpc

from crosswind.system.orchestrator.control_plane import codec
from crosswind.system.orchestrator.control_plane.background import Background
from crosswind.system.orchestrator.control_plane.outbox import Outbox
from crosswind.system.orchestrator.pb import raft_pb2, raft_pb2_grpc
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.rpc import require_response
from crosswind.system.orchestrator.tls import Tls, connect

log = logging.getLogger(__name__)

VOTE_DEADLINE_S = 2.5
SNAPSHOT_DEADLINE_S = 600.0
RECONNECT_PAUSE_S = 0.1
OUTBOX_LIMIT = 128

Deliver = Callable[[str, Message], None]
AppendCall = grpc.aio.StreamStreamCall[raft_pb2.AppendEntriesRequest, raft_pb2.AppendEntriesResponse]


class GrpcTransport(raft_pb2_grpc.RaftServiceServicer):
    """Sends and receives Raft's messages. No message is sent until `start` is called.

    peers:   {node id: "host:port"}
    deliver: called with (sender, message) for each valid message; invalid ones are refused and logged
    """

    def __init__(
        self,
        cluster_id: str,
        peers: Mapping[str, str],
        deliver: Deliver,
        background: Background,
        tls: Tls | None = None,
    ) -> None:
        self.cluster_id = cluster_id
        self.tls = tls
        self._deliver = deliver
        self.background = background
        self._links = {peer: _Link(peer, address, self) for peer, address in peers.items()}
        # Where replies go: {peer: its open stream} and {(candidate, pre_vote): calls that wait for a vote}.
        self._streams: dict[str, Outbox[AppendEntriesReply]] = {}
        self._votes: dict[tuple[str, bool], list[asyncio.Future[RequestVoteReply]]] = defaultdict(list)

    def start(self) -> None:
        for link in self._links.values():
            link.open()

    async def close(self) -> None:
        for link in self._links.values():
            await link.close()

    def send(self, to: str, message: Message) -> None:
        """Send a message without waiting. A request goes out over our link; a reply goes back on the peer's call."""
        match message:
            case AppendEntries():
                self._links[to].outbox.put(message)
            case RequestVote():
                self.background.spawn(self._links[to].ask_vote(message))
            case InstallSnapshot():
                self._links[to].send_snapshot(message)
            case AppendEntriesReply():
                if stream := self._streams.get(to):
                    stream.put(message)
            case RequestVoteReply():
                # Votes are answered in the order of the calls. If no call waits any more, the reply is lost.
                waiting_calls = (future for future in self._votes[to, message.pre_vote] if not future.done())
                if answer := next(waiting_calls, None):
                    answer.set_result(message)

    async def RequestVote(  # noqa: N802 - the name in the proto
        self, request: raft_pb2.RequestVoteRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> raft_pb2.RequestVoteResponse:
        """Deliver a candidate's request to the Raft node, and return the reply that the node passes to `send`."""
        await self._check_sender(request.cluster_id, request.candidate_id, context)
        try:
            message = codec.vote_from_wire(request)
        except codec.BadMessageError as error:
            await self._refuse(context, str(error))
        answer: asyncio.Future[RequestVoteReply] = asyncio.get_running_loop().create_future()
        waiting_calls = self._votes[message.candidate_id, message.pre_vote]
        waiting_calls.append(answer)
        try:
            self._deliver(message.candidate_id, message)
            async with asyncio.timeout(VOTE_DEADLINE_S):
                return codec.vote_reply_to_wire(await answer)
        except TimeoutError:
            await context.abort(
                grpc.StatusCode.DEADLINE_EXCEEDED, f"the node did not vote within {VOTE_DEADLINE_S} s"
            )
        finally:
            waiting_calls.remove(answer)

    async def AppendEntries(  # noqa: N802 - the name in the proto
        self, _requests: object, context: grpc.aio.ServicerContext[Any, Any]
    ) -> None:
        """Serve a leader's stream: deliver each request to the Raft node, while a task writes the replies back."""
        answers: Outbox[AppendEntriesReply] = Outbox(OUTBOX_LIMIT)
        writer = self.background.spawn(_write_answers(context, answers))
        try:
            while True:
                request = await context.read()
                if request is grpc.aio.EOF:
                    break
                await self._check_sender(request.cluster_id, request.leader_id, context)
                try:
                    message = codec.append_from_wire(request)
                except codec.BadMessageError as error:
                    await self._refuse(context, str(error))
                self._streams[message.leader_id] = answers
                self._deliver(message.leader_id, message)
        finally:
            writer.cancel()
            # The leader may have opened a newer stream meanwhile, which must stay in `_streams`.
            peers_of_this_stream = [peer for peer, stream in self._streams.items() if stream is answers]
            for peer in peers_of_this_stream:
                del self._streams[peer]

    async def InstallSnapshot(  # noqa: N802 - the name in the proto
        self, _requests: object, context: grpc.aio.ServicerContext[Any, Any]
    ) -> raft_pb2.InstallSnapshotResponse:
        """Collect the pieces of a snapshot from a stream, and deliver the whole snapshot to the Raft node.

        Besides data, the first piece has the name of the sender, and the snapshot's index, term and size.
        """
        first = await context.read()
        if not isinstance(first, raft_pb2.InstallSnapshotRequest):
            await self._refuse(context, "the stream of a snapshot is empty")
        await self._check_sender(first.cluster_id, first.leader_id, context)
        data = bytearray(first.data)
        while True:
            piece = await context.read()
            if not isinstance(piece, raft_pb2.InstallSnapshotRequest):
                break  # the stream has ended
            data += piece.data
            if len(data) > first.size_bytes:
                await self._refuse(context, f"the snapshot is longer than its {first.size_bytes} bytes")
        try:
            message = codec.snapshot_from_wire(first, bytes(data))
        except codec.BadMessageError as error:
            await self._refuse(context, str(error))
        self._deliver(message.leader_id, message)
        return raft_pb2.InstallSnapshotResponse()

    def deliver_reply(self, peer: str, decode: Callable[[], Message]) -> None:
        """Deliver a peer's reply. An invalid one is logged and dropped."""
        try:
            message = decode()
        except codec.BadMessageError as error:
            log.warning("ignored an invalid reply from %s: %s", peer, error)
        else:
            self._deliver(peer, message)

    async def _check_sender(
        self, cluster_id: str, sender: str, context: grpc.aio.ServicerContext[Any, Any]
    ) -> None:
        # The caller may not belong to this cluster, so the answer names neither the cluster nor its voters.
        if cluster_id != self.cluster_id:
            await self._refuse(context, f"this node is not of cluster {cluster_id!r}")
        if sender not in self._links:
            await self._refuse(context, f"the sender {sender!r} is not a peer of this node")

    async def _refuse(self, context: grpc.aio.ServicerContext[Any, Any], reason: str) -> NoReturn:
        log.warning("refused a message from %s: %s", context.peer(), reason)
        await context.abort(grpc.StatusCode.INVALID_ARGUMENT, reason)


class _Link:
    """The connection from this node to one peer."""

    def __init__(self, peer: str, address: str, transport: GrpcTransport) -> None:
        self.peer = peer
        self.outbox: Outbox[AppendEntries] = Outbox(OUTBOX_LIMIT)
        self._address = address
        self._transport = transport
        self._last_error = ""
        self._is_sending_snapshot = False

    def open(self) -> None:
        self._channel = connect(self._address, "control-plane", self._transport.tls)
        self._stub = raft_pb2_grpc.RaftServiceStub(self._channel)  # type: ignore[no-untyped-call]
        self._transport.background.spawn(self._keep_streaming())

    async def close(self) -> None:
        await self._channel.close()

    async def ask_vote(self, message: RequestVote) -> None:
        wire = codec.vote_to_wire(message, self._transport.cluster_id)
        try:
            call = self._stub.RequestVote(wire, timeout=VOTE_DEADLINE_S, wait_for_ready=True)
            answer = await require_response(call)
        except grpc.aio.AioRpcError as error:
            self._log_error(error)
            return
        self._transport.deliver_reply(self.peer, lambda: codec.vote_reply_from_wire(answer, message.pre_vote))

    def send_snapshot(self, message: InstallSnapshot) -> None:
        """Start to send a snapshot, unless another is still being sent."""
        if not self._is_sending_snapshot:
            self._is_sending_snapshot = True
            self._transport.background.spawn(self._stream_snapshot(message))

    async def _stream_snapshot(self, message: InstallSnapshot) -> None:
        try:
            async with connect(self._address, "control-plane", self._transport.tls) as channel:
                stub = raft_pb2_grpc.RaftServiceStub(channel)  # type: ignore[no-untyped-call]
                call = stub.InstallSnapshot(wait_for_ready=True, timeout=SNAPSHOT_DEADLINE_S)
                for piece in codec.snapshot_to_wire(message, self._transport.cluster_id):
                    await call.write(piece)
                await call.done_writing()
                await call
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError) as error:
            self._log_error(error)
        finally:
            self._is_sending_snapshot = False

    async def _keep_streaming(self) -> None:
        while True:
            await self._stream()
            await asyncio.sleep(RECONNECT_PAUSE_S)

    async def _stream(self) -> None:
        """Wait for a connection, and replicate over one stream until it breaks."""
        call: AppendCall = self._stub.AppendEntries(wait_for_ready=True)
        writer = self._transport.background.spawn(self._write(call))
        try:
            # Reading ends when the call ends.
            await self._read(call)
        except grpc.aio.AioRpcError as error:
            self._log_error(error)
        finally:
            writer.cancel()
            call.cancel()

    async def _read(self, call: AppendCall) -> None:
        while isinstance(answer := await call.read(), raft_pb2.AppendEntriesResponse):
            self._transport.deliver_reply(self.peer, partial(codec.append_reply_from_wire, answer))

    async def _write(self, call: AppendCall) -> None:
        # gRPC could also read the messages from an iterator. But its task that reads the iterator would outlive a
        # failed call, and take messages that are meant for the next call.
        with contextlib.suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            # Wait for the channel, and not for the call's initial metadata. That metadata never arrives if a fault has
            # cut only the direction from the peer to this node.
            await self._channel.channel_ready()
            self._last_error = ""
            # Of the messages that were queued without a stream, only the last still matters.
            self.outbox.keep_newest()
            while True:
                message = await self.outbox.get()
                await call.write(codec.append_to_wire(message, self._transport.cluster_id))

    def _log_error(self, error: BaseException) -> None:
        """Log a connection error, unless it repeats the previous error."""
        description = str(error)
        if isinstance(error, grpc.aio.AioRpcError):
            description = f"{error.code().name}: {error.details()}"
        if description != self._last_error:
            log.warning("connection to %s: %s", self.peer, description)
        self._last_error = description


async def _write_answers(
    context: grpc.aio.ServicerContext[Any, Any], answers: Outbox[AppendEntriesReply]
) -> None:
    while True:
        answer = codec.append_reply_to_wire(await answers.get())
        try:
            await context.write(answer)
        except Exception as error:  # grpc.aio has no own class for a write to a broken stream
            log.debug("a reply was lost with its stream: %s", error)
            return
