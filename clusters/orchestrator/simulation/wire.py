"""Passes a simulated node's messages through the code that real nodes use to send and to receive them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from typing import Any, NoReturn

import grpc

from crosswind.system.orchestrator.control_plane import codec
from crosswind.system.orchestrator.control_plane.background import Background
from crosswind.system.orchestrator.control_plane.transport import GrpcTransport
from crosswind.system.orchestrator.pb.raft_pb2 import InstallSnapshotRequest
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)

# A run's snapshots have a few kilobytes. With the real size of a piece, none would ever be split.
PIECE_BYTES = 200


def as_received(message: Message, cluster_id: str) -> Message:
    """Encode a message, and decode it again. Raises BadMessageError if its receiver would refuse it."""
    match message:
        case AppendEntries():
            return codec.append_from_wire(codec.append_to_wire(message, cluster_id))
        case AppendEntriesReply():
            return codec.append_reply_from_wire(codec.append_reply_to_wire(message))
        case RequestVote():
            return codec.vote_from_wire(codec.vote_to_wire(message, cluster_id))
        case RequestVoteReply():
            return codec.vote_reply_from_wire(codec.vote_reply_to_wire(message), message.pre_vote)
        case InstallSnapshot():
            return _streamed(message, cluster_id)


def _streamed(message: InstallSnapshot, cluster_id: str) -> Message:
    """Split a snapshot into pieces, and let the real service put them together."""
    delivered: list[Message] = []
    receiver = GrpcTransport(
        cluster_id, {message.leader_id: ""}, lambda _, whole: delivered.append(whole), Background(_raise)
    )
    stream: Any = _Stream(codec.snapshot_to_wire(message, cluster_id, PIECE_BYTES))
    # The stream never waits, so the handler ends in its first step, and needs no event loop.
    with contextlib.suppress(StopIteration):
        receiver.InstallSnapshot(None, stream).send(None)
    if not delivered:
        raise codec.BadMessageError("the receiver of a snapshot does not hand it to its node")
    return delivered[0]


class _Stream:
    """The part of gRPC's ServicerContext through which a service reads a stream."""

    def __init__(self, pieces: Iterable[InstallSnapshotRequest]) -> None:
        self._pieces = iter(pieces)

    def peer(self) -> str:
        return "a simulated node"

    async def read(self) -> object:
        return next(self._pieces, grpc.aio.EOF)

    async def abort(self, code: grpc.StatusCode, details: str) -> NoReturn:
        raise codec.BadMessageError(details)


def _raise(error: BaseException) -> NoReturn:
    raise error
