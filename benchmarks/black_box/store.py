"""The orchestrator's control plane as a user's class: Crosswind sees only its clients and its messages.

ORCHESTRATOR_MUTANT=vote-in-memory crosswind hunt --system=benchmarks/black_box/store.py
"""

from __future__ import annotations

import json
import os
import sys
from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from crosswind import Fail, Node, Raft, Start, System
from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb
from crosswind.system.orchestrator.pb import raft_pb2
from crosswind.system.orchestrator.pb.orchestrator_pb2_grpc import OrchestratorServiceStub

MUTANT = "ORCHESTRATOR_MUTANT"
CLUSTER_ID = "black-box"
TIMEOUT_S = 1.8
# The scenario `late-snapshot` writes 120 entries, and needs a snapshot among them.
SNAPSHOT_ENTRIES = 100
# The scenario `figure-eight` needs an old entry that travels without the new leader's empty one.
ENTRIES_PER_MESSAGE = 1
# The service promises to apply a command once, however often it arrives. So one command in this many is sent again.
RESEND_EVERY = 5


class Call(NamedTuple):
    method: str
    request: Any


@dataclass
class Session:
    """A session of the service. Only one client uses it at a time."""

    name: str
    sequence: int = 0
    # The latest command that the service has acknowledged.
    last_call: Call | None = None


# {the directory of a cluster's first node: its unused sessions}. Crosswind replaces a client after each error,
# and only a leader can open a session. So a session outlives its client.
_idle_sessions: dict[Path, deque[Session]] = defaultdict(deque)
_session_numbers = count()


def operation(entry: Mapping[str, Any]) -> tuple[object, ...] | None:
    """Return the client's operation that a log entry holds."""
    match json.loads(entry["command"] or "{}"):
        case {"op": "put", "key": key, "value": value}:
            return ("write", key, value)
        case {"op": "append", "key": key, "value": value}:
            return ("append", key, value)
        case {"op": "cas", "key": key, "expected": expected, "value": value}:
            return ("cas", key, expected, value)
    return None


class ControlPlane(System):
    ports = {"grpc": 7000, "http": 7001}
    failover_s = 0.6
    uncertain = (grpc.RpcError,)
    raft = Raft(raft_pb2, operation=operation)

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        if mutant := os.environ.get(MUTANT):
            command = [sys.executable, "-m", "crosswind.system.orchestrator.mutants", mutant]
        else:
            command = [sys.executable, "-m", "crosswind.system.orchestrator.control_plane"]
        peers = [f"{peer.name}={peer.address['grpc']}" for peer in nodes if peer.name != node.name]
        env = {
            "NODE_ID": node.name,
            "CLUSTER_ID": CLUSTER_ID,
            "PEERS": ",".join(peers),
            "LISTEN_ADDR": str(node.listen["grpc"]),
            "HTTP_ADDR": str(node.listen["http"]),
            "DATA_DIR": ".",
            "EVENT_LOG": "off",
            "RAFT_SNAPSHOT_ENTRIES": str(SNAPSHOT_ENTRIES),
            "RAFT_MAX_BATCH": str(ENTRIES_PER_MESSAGE),
        }
        return Start(command, env=env)

    class Client:
        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            # A shared connection would make a new client wait for the backoff of an earlier one.
            options = [("grpc.use_local_subchannel_pool", 1)]
            self._channel = grpc.insecure_channel(str(node.address["grpc"]), options)
            self._stub = OrchestratorServiceStub(self._channel)  # type: ignore[no-untyped-call]
            self._sessions = _idle_sessions[nodes[0].directory]

        def close(self) -> None:
            self._channel.close()

        def read(self, key: str) -> str | None:
            return self._send(Call("Read", pb.ReadRequest(cluster_id=CLUSTER_ID, key=key))).value or None

        def read_list(self, key: str) -> list[str]:
            return list(self._send(Call("Read", pb.ReadRequest(cluster_id=CLUSTER_ID, key=key))).items)

        def write(self, key: str, value: int) -> None:
            self._submit(Call("Put", pb.PutRequest(key=key, value=str(value))))

        def append(self, key: str, element: int) -> None:
            self._submit(Call("Append", pb.AppendRequest(key=key, value=str(element))))

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            expected_text = None if expected is None else str(expected)
            request = pb.CompareAndSetRequest(key=key, expected=expected_text, value=str(new))
            return bool(self._submit(Call("CompareAndSet", request)).swapped)

        def _submit(self, call: Call) -> Any:
            try:
                session = self._sessions.popleft()
            except IndexError:
                session = self._open_session()
            try:
                return self._submit_in(session, call)
            finally:
                self._sessions.append(session)

        def _open_session(self) -> Session:
            name = f"client-{os.getpid()}-{next(_session_numbers)}"
            self._send(Call("OpenSession", pb.OpenSessionRequest(cluster_id=CLUSTER_ID, client_id=name)))
            return Session(name)

        def _submit_in(self, session: Session, call: Call) -> Any:
            """Send a command. Now and then, surround it with the copies that delayed retries would cause."""
            session.sequence += 1
            call.request.cluster_id = CLUSTER_ID
            call.request.command.client_id = session.name
            call.request.command.sequence = session.sequence
            previous_call = session.last_call
            sends_copies = session.sequence % RESEND_EVERY == 0

            if sends_copies and previous_call:
                self._send(previous_call)
            response = self._send(call)
            session.last_call = call
            if sends_copies and previous_call:
                # The command has taken effect, whatever becomes of these copies.
                with suppress(Fail, grpc.RpcError):
                    response = self._send(call)
                    self._send(previous_call)
            return response

        def _send(self, call: Call) -> Any:
            try:
                return getattr(self._stub, call.method)(call.request, timeout=TIMEOUT_S)
            except grpc.RpcError as error:
                if error.code() is grpc.StatusCode.FAILED_PRECONDITION:
                    raise Fail("not the leader") from None
                raise
