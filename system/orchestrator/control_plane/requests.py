"""Translates the requests of clients and workers into calls of the replica, and the outcomes into responses.

Nothing here depends on the transport. gRPC (service.py) and the simulator both do the same three steps: call
`begin`, hand the result to the replica, and call `finish` with the replica's outcome.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import grpc

from crosswind.system.orchestrator.control_plane.registry import MISSED_HEARTBEATS, Registry
from crosswind.system.orchestrator.control_plane.replica import (
    Applied,
    Lost,
    NotLeader,
    Outcome,
    Query,
    ReadDone,
    ReadOutcome,
    Replica,
)
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.pages import page_of
from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb
from crosswind.system.orchestrator.pb import worker_pb2
from crosswind.system.orchestrator.raft.log import EntryKind
from crosswind.system.orchestrator.raft.roles import State
from crosswind.system.orchestrator.rpc import MAX_MESSAGE_BYTES, MAX_VALUE_BYTES, NOT_LEADER_KEY

# The longest text allowed in each field, in bytes of UTF-8.
MAX_ID_BYTES = 128
MAX_KEY_BYTES = 1024
LIMITS_BYTES = {
    "client_id": MAX_ID_BYTES,
    "worker_id": MAX_ID_BYTES,
    "cloud": MAX_ID_BYTES,
    "key": MAX_KEY_BYTES,
    "address": MAX_KEY_BYTES,
    "value": MAX_VALUE_BYTES,
    "expected": MAX_VALUE_BYTES,
}
# An entry that fits into no message to a follower would block the log for ever.
MAX_COMMAND_BYTES = MAX_MESSAGE_BYTES - 64 * 1024

_OPS = {pb.AppendRequest: "append", pb.PutRequest: "put", pb.CompareAndSetRequest: "cas"}
# The responses' fields are named like those of the state machine's results.
_RESPONSES: dict[type, Any] = {
    pb.AppendRequest: pb.AppendResponse,
    pb.PutRequest: pb.PutResponse,
    pb.CompareAndSetRequest: pb.CompareAndSetResponse,
}
_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


@dataclass(frozen=True, slots=True)
class Refusal:
    """An error response: a gRPC status, with optional trailing `metadata`."""

    code: grpc.StatusCode
    details: str
    metadata: tuple[tuple[str, bytes], ...] = ()


@dataclass(frozen=True, slots=True)
class Proposal:
    """A log entry that must be committed and applied before a request can be answered."""

    kind: EntryKind
    command: bytes


@dataclass(frozen=True, slots=True)
class Reading:
    """A linearizable read that must complete before a request can be answered."""

    query: Query


LOST = Refusal(
    grpc.StatusCode.ABORTED,
    "this node lost leadership while the command was pending: it may or may not have taken effect",
)
# {outcome of an applied command: the answer}
REFUSALS = {
    "stale": Refusal(
        grpc.StatusCode.OUT_OF_RANGE,
        "this session has already applied a later command, so this one will never take effect",
    ),
    "no-session": Refusal(grpc.StatusCode.NOT_FOUND, "no such session; call OpenSession first"),
    "malformed": Refusal(grpc.StatusCode.INVALID_ARGUMENT, "the state machine does not know this command"),
}


class Requests:
    """Handles the requests to one node.

    boot:  the node's boot number, which is reported in Status responses
    peers: {node id: the address at which this node reaches that peer}
    """

    def __init__(
        self,
        cluster_id: str,
        node_id: str,
        boot: int,
        peers: Mapping[str, str],
        replica: Replica,
        registry: Registry,
    ) -> None:
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._boot = boot
        self._peers = peers
        self._replica = replica
        self._registry = registry
        # {leader: the refusal that names it}
        self._redirects: dict[str | None, Refusal] = {}

    def begin(self, request: Any) -> Any:
        """Start handling a request.

        Return a Proposal or a Reading if the replica must act first. Otherwise return a response message or a Refusal.
        """
        problem = self._problem(request)
        if problem is not None:
            return Refusal(grpc.StatusCode.INVALID_ARGUMENT, problem)
        match request:
            case pb.ReadRequest():
                return Reading(_reading(request))
            case pb.StatusRequest():
                return self._status()
            case worker_pb2.HeartbeatRequest():
                return self._heartbeat(request.worker_id)
            case worker_pb2.RegisterWorkerRequest():
                # The request shows that the worker is alive, so it counts at once, even if its commit takes long.
                # The registration itself is proposed by the last line of this method.
                self._hear(request.worker_id)
            case pb.OpenSessionRequest():
                return Proposal(EntryKind.SESSION, _encode({"client": request.client_id}).encode())
        return _proposal(request)

    def finish(self, request: Any, outcome: Outcome | ReadOutcome) -> Any:
        """Convert the replica's outcome for a request into a response message or a Refusal."""
        match outcome:
            case NotLeader(leader_id):
                return self.redirect(leader_id)
            case Lost():
                return LOST
            case ReadDone(value):
                return value
        if outcome.outcome in REFUSALS:
            return REFUSALS[outcome.outcome]
        return self._response(request, outcome)

    def _response(self, request: Any, applied: Applied) -> Any:
        if isinstance(request, worker_pb2.RegisterWorkerRequest):
            self._registry.hear(request.worker_id)
            interval_s = self._registry.offline_after_s / MISSED_HEARTBEATS
            return worker_pb2.RegisterWorkerResponse(index=applied.index, heartbeat_interval_s=interval_s)
        if isinstance(request, worker_pb2.HeartbeatRequest):
            return worker_pb2.HeartbeatResponse(known=True)
        if isinstance(request, pb.OpenSessionRequest):
            return pb.OpenSessionResponse(index=applied.index)
        return _RESPONSES[type(request)](**applied.result)

    def redirect(self, leader_id: str | None) -> Refusal:
        """Return a Refusal that redirects the caller to the leader. It guarantees that the request had no effect."""
        if leader_id not in self._redirects:
            address = self._peers.get(leader_id or "", "")
            hint = pb.NotLeader(leader_id=leader_id or "", leader_address=address)
            leader = f"the leader is {leader_id} at {address}" if leader_id else "the leader is not known"
            self._redirects[leader_id] = Refusal(
                grpc.StatusCode.FAILED_PRECONDITION,
                f"this node is not the leader, so the request had no effect; {leader}",
                ((NOT_LEADER_KEY, hint.SerializeToString()),),
            )
        return self._redirects[leader_id]

    def _problem(self, request: Any) -> str | None:
        """Return why the request is invalid, or None."""
        if request.cluster_id != self._cluster_id:
            return f"this node is not of cluster {request.cluster_id!r}"
        for name, text in _texts(request):
            size_bytes = len(text.encode())
            if size_bytes > LIMITS_BYTES[name]:
                return f"{name} is {size_bytes} bytes long; expected at most {LIMITS_BYTES[name]}"
        if isinstance(request, pb.OpenSessionRequest) and not request.client_id:
            return "client_id is empty"
        if isinstance(request, worker_pb2.RegisterWorkerRequest) and not request.worker_id:
            return "worker_id is empty"
        return None

    def _status(self) -> pb.StatusResponse:
        status = self._replica.status()
        return pb.StatusResponse(
            node_id=self._node_id,
            boot=self._boot,
            term=status.term,
            role=status.role.value,
            leader_id=status.leader_id or "",
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            last_log_index=status.last_log_index,
        )

    def _heartbeat(self, worker_id: str) -> worker_pb2.HeartbeatResponse | Proposal | Refusal:
        status = self._replica.status()
        if status.role is not State.LEADER:
            return self.redirect(status.leader_id)
        self._hear(worker_id)
        if not self._registry.knows(worker_id):
            return worker_pb2.HeartbeatResponse(known=False)
        if command := self._registry.record_heartbeats():
            return Proposal(EntryKind.COMMAND, command)
        return worker_pb2.HeartbeatResponse(known=True)

    def _hear(self, worker_id: str) -> None:
        """Note that a worker is alive, if this node leads and the worker is registered."""
        if self._replica.status().role is State.LEADER and worker_id in self._replica.machine.workers:
            self._registry.hear(worker_id)


def _texts(message: Any) -> Iterator[tuple[str, str]]:
    """Yield (name, text) for each field that has a size limit, including the fields of a nested `command`."""
    for field, value in message.ListFields():
        if field.name in LIMITS_BYTES:
            yield field.name, value
        elif field.name == "command":
            yield from _texts(value)


def _proposal(request: Any) -> Proposal | Refusal:
    command = _encode(_command(request)).encode()
    if len(command) > MAX_COMMAND_BYTES:
        return Refusal(
            grpc.StatusCode.INVALID_ARGUMENT,
            f"the command takes {len(command)} bytes in the log, where a control character takes six;"
            f" expected at most {MAX_COMMAND_BYTES}",
        )
    return Proposal(EntryKind.COMMAND, command)


def _command(request: Any) -> dict[str, Any]:
    """Convert a gRPC request into a command dictionary for the state machine."""
    if isinstance(request, worker_pb2.RegisterWorkerRequest):
        return {
            "op": "register_worker",
            "worker": request.worker_id,
            "address": request.address,
            "cloud": request.cloud,
        }
    command = {
        "client": request.command.client_id,
        "seq": request.command.sequence,
        "op": _OPS[type(request)],
        "key": request.key,
        "value": request.value,
    }
    if isinstance(request, pb.CompareAndSetRequest):
        command["expected"] = request.expected if request.HasField("expected") else None
    return command


def _reading(request: pb.ReadRequest) -> Query:
    """Return a query function that reads a key, or one page of it, from the state machine."""

    def query(machine: StateMachine, applied_index: int) -> pb.ReadResponse | Refusal:
        items = machine.lists.get(request.key, ())
        page = page_of(items, request.first_item) if request.HasField("first_item") else items
        response = pb.ReadResponse(
            applied_index=applied_index,
            items=page,
            value=None if request.first_item else machine.registers.get(request.key),
            later_items=max(len(items) - request.first_item - len(page), 0),
        )
        if response.ByteSize() > MAX_MESSAGE_BYTES:
            return Refusal(
                grpc.StatusCode.OUT_OF_RANGE,
                f"the key holds {response.ByteSize()} bytes, but a response has at most {MAX_MESSAGE_BYTES};"
                " set first_item to read it in pages",
            )
        return response

    return query
