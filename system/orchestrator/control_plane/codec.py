"""Conversion of Raft's messages to and from protobuf (proto/raft.proto).

The functions *_from_wire raise BadMessageError for a message that no correct peer sends.
"""

from __future__ import annotations

from collections.abc import Iterator

from crosswind.system.orchestrator.pb import raft_pb2
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.raft.records import Snapshot

# Far below the 64-bit limit, so that adding to a received term or index never overflows.
MAX_NUMBER = 2**62
# The data in one message of a snapshot's stream.
PIECE_BYTES = 256 * 1024

_WIRE_KINDS = {
    EntryKind.NO_OP: raft_pb2.ENTRY_KIND_NO_OP,
    EntryKind.COMMAND: raft_pb2.ENTRY_KIND_COMMAND,
    EntryKind.SESSION: raft_pb2.ENTRY_KIND_SESSION,
    EntryKind.CONFIG: raft_pb2.ENTRY_KIND_CONFIG,
}
_KINDS_FROM_WIRE = {number: kind for kind, number in _WIRE_KINDS.items()}


class BadMessageError(ValueError):
    """Raised for a Raft message that a correct peer would never send. The error text gives the reason."""


def vote_to_wire(message: RequestVote, cluster_id: str) -> raft_pb2.RequestVoteRequest:
    return raft_pb2.RequestVoteRequest(
        cluster_id=cluster_id,
        term=message.term,
        candidate_id=message.candidate_id,
        last_log_index=message.last_log_index,
        last_log_term=message.last_log_term,
        pre_vote=message.pre_vote,
    )


def vote_from_wire(wire: raft_pb2.RequestVoteRequest) -> RequestVote:
    _check_numbers(wire.term, wire.last_log_index, wire.last_log_term)
    return RequestVote(
        wire.term, wire.candidate_id, wire.last_log_index, wire.last_log_term, pre_vote=wire.pre_vote
    )


def vote_reply_to_wire(message: RequestVoteReply) -> raft_pb2.RequestVoteResponse:
    return raft_pb2.RequestVoteResponse(term=message.term, vote_granted=message.vote_granted)


def vote_reply_from_wire(wire: raft_pb2.RequestVoteResponse, pre_vote: bool) -> RequestVoteReply:
    """Decode the reply to a vote request. `pre_vote` says whether the request was a pre-vote."""
    _check_numbers(wire.term)
    return RequestVoteReply(wire.term, wire.vote_granted, pre_vote)


def append_to_wire(message: AppendEntries, cluster_id: str) -> raft_pb2.AppendEntriesRequest:
    return raft_pb2.AppendEntriesRequest(
        cluster_id=cluster_id,
        term=message.term,
        leader_id=message.leader_id,
        prev_log_index=message.prev_log_index,
        prev_log_term=message.prev_log_term,
        entries=[
            raft_pb2.LogEntry(
                index=entry.index, term=entry.term, kind=_WIRE_KINDS[entry.kind], command=entry.command
            )
            for entry in message.entries
        ],
        leader_commit=message.leader_commit,
        round=message.round,
    )


def append_from_wire(wire: raft_pb2.AppendEntriesRequest) -> AppendEntries:
    """Convert a gRPC request to AppendEntries. Raises BadMessageError if its numbers or entries are not valid."""
    _check_numbers(wire.term, wire.prev_log_index, wire.prev_log_term, wire.leader_commit, wire.round)
    entries = []
    for index, entry in enumerate(wire.entries, start=wire.prev_log_index + 1):
        kind = _KINDS_FROM_WIRE.get(entry.kind)
        if kind is None:
            raise BadMessageError(f"entry {index} has the unknown kind {entry.kind}")
        if entry.index != index:
            raise BadMessageError(f"found entry {entry.index}, expected entry {index}")
        _check_numbers(index, entry.term)
        entries.append(LogEntry(index, entry.term, kind, entry.command))
    return AppendEntries(
        term=wire.term,
        leader_id=wire.leader_id,
        prev_log_index=wire.prev_log_index,
        prev_log_term=wire.prev_log_term,
        entries=tuple(entries),
        leader_commit=wire.leader_commit,
        round=wire.round,
    )


def append_reply_to_wire(message: AppendEntriesReply) -> raft_pb2.AppendEntriesResponse:
    return raft_pb2.AppendEntriesResponse(
        term=message.term,
        success=message.success,
        match_index=message.match_index,
        round=message.round,
        prev_log_index=message.prev_log_index,
        conflict_term=message.conflict_term,
        conflict_index=message.conflict_index,
    )


def append_reply_from_wire(wire: raft_pb2.AppendEntriesResponse) -> AppendEntriesReply:
    _check_numbers(
        wire.term,
        wire.match_index,
        wire.round,
        wire.prev_log_index,
        wire.conflict_term,
        wire.conflict_index,
    )
    return AppendEntriesReply(
        term=wire.term,
        success=wire.success,
        match_index=wire.match_index,
        round=wire.round,
        prev_log_index=wire.prev_log_index,
        conflict_term=wire.conflict_term,
        conflict_index=wire.conflict_index,
    )


def snapshot_to_wire(
    message: InstallSnapshot, cluster_id: str, piece_bytes: int = PIECE_BYTES
) -> Iterator[raft_pb2.InstallSnapshotRequest]:
    """Encode a snapshot, and yield the messages of its gRPC stream."""
    snapshot = message.snapshot
    yield raft_pb2.InstallSnapshotRequest(
        cluster_id=cluster_id,
        term=message.term,
        leader_id=message.leader_id,
        last_index=snapshot.index,
        last_term=snapshot.term,
        size_bytes=len(snapshot.data),
        data=snapshot.data[:piece_bytes],
    )
    for start in range(piece_bytes, len(snapshot.data), piece_bytes):
        yield raft_pb2.InstallSnapshotRequest(data=snapshot.data[start : start + piece_bytes])


def snapshot_from_wire(first: raft_pb2.InstallSnapshotRequest, data: bytes) -> InstallSnapshot:
    """Decode a snapshot from a gRPC stream, given the `first` message and the concatenated `data` of all messages."""
    _check_numbers(first.term, first.last_index, first.last_term)
    if len(data) != first.size_bytes:
        raise BadMessageError(f"the snapshot has {len(data)} bytes, expected {first.size_bytes}")
    return InstallSnapshot(first.term, first.leader_id, Snapshot(first.last_index, first.last_term, data))


def _check_numbers(*numbers: int) -> None:
    if max(numbers) > MAX_NUMBER:
        raise BadMessageError(f"a term or index is {max(numbers)}; expected at most {MAX_NUMBER}")
