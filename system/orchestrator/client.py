"""The control plane's client. It reports a request as done or refused only if that outcome is certain."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

from crosswind.system.interface import Fail
from crosswind.system.orchestrator.attempt import (
    AttemptRefusedError,
    AttemptUnresolvedError,
    Conversation,
    NodeRotation,
)
from crosswind.system.orchestrator.pages import read_whole
from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb
from crosswind.system.orchestrator.pb import orchestrator_pb2_grpc
from crosswind.system.orchestrator.tls import Tls, connect

# How often one `submit` may send a command without learning its outcome. Its time limit allows that many attempts.
ATTEMPTS = 3

# The service that handles a request. The control plane handles those below, and workers those in object_client.py.
Service = Literal["control-plane", "workers"]


@dataclass(frozen=True, slots=True)
class Append:
    key: str
    value: str


@dataclass(frozen=True, slots=True)
class Put:
    key: str
    value: str


@dataclass(frozen=True, slots=True)
class CompareAndSet:
    key: str
    expected: str | None
    value: str


@dataclass(frozen=True, slots=True)
class Read:
    key: str


Request = Append | Put | CompareAndSet | Read


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer to a request.

    index:        the command's log index, or the read's applied index
    swapped:      the result of a CompareAndSet
    items, value: the results of a Read
    """

    node: str
    index: int
    swapped: bool = True
    items: tuple[str, ...] = ()
    value: str | None = None


class Refused(Fail):
    """The request definitely had no effect. node: the node that was asked last."""

    def __init__(self, message: str, node: str | None = None) -> None:
        super().__init__(message)
        self.node = node


class Unresolved(Exception):
    """The request may or may not have had an effect. node: the node that was asked last."""

    def __init__(self, message: str, node: str | None = None) -> None:
        super().__init__(message)
        self.node = node


class Client:
    """One logical client with one session. It may have one request outstanding.

    addresses: {node id: the "ip:port" at which this client reaches the node}
    client_id: the session's name, unique for each logical client of a run
    pinned:    the only node to send requests to; if None, the client sends them to the current leader
    retry:     whether `submit` resends a command that has timed out, with the same client id and sequence number
    converse:  a function that returns the Conversation for a node and its address; if None, gRPC is used
    tls:       the client's credentials; None: connections are not encrypted

    A call of `submit` takes at most 3 × attempt_timeout_s, or twice as long with `ask_twice`. A read of a long list
    has that much time for each page.
    """

    def __init__(
        self,
        addresses: Mapping[str, str],
        *,
        cluster_id: str,
        client_id: str,
        pinned: str | None = None,
        retry: bool = False,
        attempt_timeout_s: float = 1.0,
        converse: Callable[[str, str], Conversation] | None = None,
        tls: Tls | None = None,
    ) -> None:
        """Prepare a connection to each node. Nothing is sent yet.

        addresses: {node: its gRPC address}
        pinned:    the only node that gets requests; None follows the leader
        retry:     whether to send a command again if its outcome is unknown
        converse:  creates the connection to a node from its name and address; by default over gRPC
        """
        if not addresses or (pinned is not None and pinned not in addresses):
            known = ", ".join(addresses) or "none"
            raise ValueError(f"pinned is {pinned!r}; expected one of the nodes with an address: {known}")

        def over_grpc(node: str, address: str) -> Conversation:
            channel = partial(connect, address, "control-plane", tls)
            return Conversation(node, channel, orchestrator_pb2_grpc.OrchestratorServiceStub)

        converse = converse or over_grpc
        self._conversations = {node: converse(node, address) for node, address in addresses.items()}
        self._cluster_id = cluster_id
        self._client_id = client_id
        self._pinned = pinned
        self._retry = retry
        self._attempt_timeout_s = attempt_timeout_s
        self._sequence = 0
        self._last_command: tuple[str, Any] | None = None
        self._next_node = pinned or next(iter(addresses))

    async def open(self, deadline_s: float) -> None:
        """Open the session at the leader, even if the client is pinned, since sessions belong to the cluster.

        Raises Unresolved if no leader opens the session in time, and Refused if the refusal is permanent.
        """
        message = pb.OpenSessionRequest(cluster_id=self._cluster_id, client_id=self._client_id)
        end_s = _now_s() + deadline_s
        # The rotation picks the node to ask. `turn` moves on to the leader, if one is named, or else to the next node.
        rotation = self._new_rotation()
        last_error = "no attempt was made"
        while _now_s() < end_s:
            try:
                await self._attempt(rotation.node, "OpenSession", message, end_s)
            except AttemptRefusedError as error:
                if error.permanent:
                    raise Refused(str(error), rotation.node) from None
                last_error = str(error)
                await rotation.turn(error.leader)
            except AttemptUnresolvedError as error:
                # Opening a session again has no effect, so a retry is safe.
                last_error = str(error)
                await rotation.turn()
            else:
                self._next_node = self._pinned or rotation.node
                return
        raise Unresolved(
            f"no session was opened within {deadline_s:.3g} s; last error: {last_error}", rotation.node
        )

    async def submit(self, request: Request, *, ask_twice: bool = False) -> Answer:
        """Send a request and return its answer. Raises Refused or Unresolved.

        The client stays usable after Unresolved. The unresolved command either takes effect before the next successful
        command, or never takes effect.

        ask_twice: simulate delayed duplicates. After the answer, resend the previous command and then this command,
                   and return the last answer. This has no effect on a Read
        """
        if isinstance(request, Read):
            response = await read_whole(partial(self._read_page, request.key))
            return _answer(self._next_node, response)

        deadline_s = self._new_deadline_s()
        self._sequence += 1
        method, command = self._command(request)
        previous_command = self._last_command
        self._last_command = (method, command)
        try:
            answer = await self._resolve(method, command, deadline_s)
        except Unresolved as unresolved:
            if not self._retry:
                raise
            # The retries have the same sequence number, so the cluster must apply the command at most once. The outcome
            # is reported as unknown even if a retry is answered.
            retry_results = await self._ask_again(method, command, deadline_s)
            raise Unresolved("; ".join([str(unresolved), *retry_results]), self._last_asked_node) from None
        if not ask_twice:
            return answer

        deadline_s = self._new_deadline_s()
        if previous_command is not None:
            with contextlib.suppress(Refused, Unresolved):
                await self._resolve(*previous_command, deadline_s)
        try:
            return await self._resolve(method, command, deadline_s)
        except Refused as refused:
            # The first answer showed that the command took effect. So the caller must not get Refused, which would
            # claim that the command had no effect.
            message_text = (
                f"{answer.node} answered with index {answer.index}, but refused when asked again: {refused}"
            )
            raise Unresolved(message_text, refused.node) from None

    async def close(self) -> None:
        for conversation in self._conversations.values():
            await conversation.close()

    def _command(self, request: Append | Put | CompareAndSet) -> tuple[str, Any]:
        """Return the gRPC method name and message for a request. The message carries the current sequence number."""
        common: dict[str, Any] = {
            "cluster_id": self._cluster_id,
            "command": pb.Command(client_id=self._client_id, sequence=self._sequence),
            "key": request.key,
            "value": request.value,
        }
        match request:
            case Append():
                return "Append", pb.AppendRequest(**common)
            case Put():
                return "Put", pb.PutRequest(**common)
            case CompareAndSet(expected=expected):
                return "CompareAndSet", pb.CompareAndSetRequest(**common, expected=expected)

    async def _read_page(self, key: str, first_item: int) -> Any:
        message = pb.ReadRequest(cluster_id=self._cluster_id, key=key, first_item=first_item)
        return await self._send("Read", message, self._new_deadline_s())

    async def _resolve(self, method: str, message: Any, deadline_s: float) -> Answer:
        response = await self._send(method, message, deadline_s)
        return _answer(self._next_node, response)

    async def _send(self, method: str, message: Any, deadline_s: float) -> Any:
        """Send the message and return the response. Try another node only if the attempt definitely had no effect.

        The node that has answered becomes `_next_node`.
        """
        # The rotation picks the node to ask. `turn` moves on to the leader, if one is named, or else to the next node.
        rotation = self._new_rotation()
        while True:
            try:
                response = await self._attempt(rotation.node, method, message, deadline_s)
            except AttemptUnresolvedError as error:
                # This node may be down, so the next request goes to another node first.
                self._next_node = self._pinned or rotation.after()
                raise self.doubtful(str(error), rotation.node) from None
            except AttemptRefusedError as error:
                # The attempt had no effect, so it is safe to ask another node while there is time left. A permanent
                # refusal is one that every node would repeat.
                asked_node = rotation.node
                may_ask_another_node = not error.permanent and not self._pinned
                if may_ask_another_node:
                    await rotation.turn(error.leader)
                    self._next_node = rotation.node
                    if _now_s() < deadline_s:
                        continue
                raise Refused(str(error), asked_node) from None
            self._next_node = rotation.node
            return response

    async def _ask_again(self, method: str, message: Any, deadline_s: float) -> list[str]:
        """Retry a command whose outcome is unknown, and return a description of each retry's result.

        The outcome of the first attempt stays unknown, regardless of the retries' results.
        """
        results: list[str] = []
        while len(results) < ATTEMPTS - 1 and _now_s() < deadline_s:
            try:
                answer = await self._resolve(method, message, deadline_s)
            except Refused as refused:
                return [*results, f"refused on retry: {refused}"]
            except Unresolved as unresolved:
                results.append(f"retried: {unresolved}")
            else:
                return [*results, f"answered on retry with index {answer.index}"]
        return results

    async def _attempt(self, node: str, method: str, message: Any, deadline_s: float) -> Any:
        self._last_asked_node = node
        timeout_s = max(0.0, min(self._attempt_timeout_s, deadline_s - _now_s()))
        return await self._conversations[node].ask(method, message, timeout_s)

    def doubtful(self, said: str, node: str) -> Exception:
        """Return the exception for an attempt that may or may not have had an effect."""
        return Unresolved(said, node)

    def _new_deadline_s(self) -> float:
        return _now_s() + ATTEMPTS * self._attempt_timeout_s

    def _new_rotation(self) -> NodeRotation:
        return NodeRotation(tuple(self._conversations), self._next_node)


def _answer(node: str, response: Any) -> Answer:
    match response:
        case pb.ReadResponse():
            value = response.value if response.HasField("value") else None
            return Answer(node, response.applied_index, items=tuple(response.items), value=value)
        case pb.CompareAndSetResponse():
            return Answer(node, response.index, swapped=response.swapped)
    return Answer(node, response.index)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
