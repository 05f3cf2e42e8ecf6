"""Sends one request to one node, decides whether it may have had an effect, and chooses the node to ask next."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import grpc

from crosswind.system.error_texts import NO_CONNECTION
from crosswind.system.orchestrator.rpc import (
    MAX_MESSAGE_BYTES,
    MAX_VALUE_BYTES,
    leader_hint,
    require_response,
)

_READY = grpc.ChannelConnectivity.READY
_FAILED = grpc.ChannelConnectivity.TRANSIENT_FAILURE
# The first and the longest pause between two rounds through all nodes.
PAUSE_S = 0.05
LONGEST_PAUSE_S = 0.2
# The codes with which the service refuses a request that every node would refuse.
_REFUSALS = (
    grpc.StatusCode.OUT_OF_RANGE,
    grpc.StatusCode.NOT_FOUND,
    grpc.StatusCode.INVALID_ARGUMENT,
)


class AttemptRefusedError(Exception):
    """The attempt definitely had no effect.

    leader:    the node that leads instead; "" if unknown
    permanent: every other node would refuse too
    details:   the node's own words, if it has answered
    is_not_found: the node has answered NOT_FOUND
    """

    def __init__(
        self,
        message: str,
        leader: str = "",
        *,
        permanent: bool = False,
        details: str = "",
        is_not_found: bool = False,
    ) -> None:
        super().__init__(message)
        self.leader = leader
        self.permanent = permanent
        self.details = details or message
        self.is_not_found = is_not_found


class AttemptUnresolvedError(Exception):
    """The attempt may or may not have had an effect, or may have one later."""


class Conversation:
    """A client of one node's gRPC service. It connects at the first request.

    dial:      opens a channel to the node
    make_stub: creates the stub, such as OrchestratorServiceStub
    """

    def __init__(
        self,
        node: str,
        dial: Callable[[], grpc.aio.Channel],
        make_stub: Callable[[grpc.aio.Channel], Any],
    ) -> None:
        self._node = node
        self._dial = dial
        self._make_stub = make_stub
        self._channel: grpc.aio.Channel | None = None
        self._stub: Any = None

    async def ask(self, method: str, message: Any, timeout_s: float) -> Any:
        """Return the response within timeout_s. Raises AttemptRefusedError or AttemptUnresolvedError."""
        # gRPC would refuse such a request too, but with a code that leaves its outcome unknown.
        if message.ByteSize() > MAX_MESSAGE_BYTES:
            problem = (
                f"the request is {message.ByteSize()} bytes long; expected at most {MAX_VALUE_BYTES} in a value,"
                f" and {MAX_MESSAGE_BYTES} in all"
            )
            raise AttemptRefusedError(f"the client: {problem}", permanent=True, details=problem)

        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        await self._connect(timeout_s)
        try:
            call = getattr(self._stub, method)(message, timeout=max(deadline_s - loop.time(), 0.001))
            return await require_response(call)
        except grpc.aio.AioRpcError as error:
            raise self._classify(error) from None

    async def close(self) -> None:
        if self._channel:
            await self._channel.close()

    async def _connect(self, timeout_s: float) -> None:
        """Wait until the connection is ready. Raises AttemptRefusedError if connecting fails or times out.

        The request is sent only afterwards, so a failure to connect proves that the request had no effect.
        Once the request is sent, an error such as UNAVAILABLE does not prove that.
        """
        channel = await self._usable_channel()
        if channel.get_state(try_to_connect=True) is _READY:
            return
        try:
            async with asyncio.timeout(timeout_s):
                await self._wait_until_ready(channel)
        except TimeoutError:
            message = f"{NO_CONNECTION} to {self._node} within {timeout_s:.3g} s, so nothing was sent"
            raise AttemptRefusedError(message) from None

    async def _usable_channel(self) -> grpc.aio.Channel:
        """Return the gRPC channel. Open a new channel if there is none, or if the current channel has failed.

        A failed channel stays in TRANSIENT_FAILURE until a connection succeeds. If it were reused, a new connection
        failure could not be distinguished from the earlier failure.
        """
        if self._channel and self._channel.get_state() is _FAILED:
            await self._channel.close()
            self._channel = None
        if self._channel is None:
            self._channel = self._dial()
            self._stub = self._make_stub(self._channel)
        return self._channel

    async def _wait_until_ready(self, channel: grpc.aio.Channel) -> None:
        """Wait until the channel is ready. Raises AttemptRefusedError if connecting fails."""
        while (state := channel.get_state(try_to_connect=True)) is not _READY:
            if state is _FAILED:
                raise AttemptRefusedError(f"{self._node} refuses connections, so nothing was sent")
            await channel.wait_for_state_change(state)

    def _classify(self, error: grpc.aio.AioRpcError) -> AttemptRefusedError | AttemptUnresolvedError:
        """Convert a gRPC error into an exception that says whether the attempt may have had an effect.

        FAILED_PRECONDITION and the codes in _REFUSALS prove that it had none. The gRPC library never produces these
        four codes itself, so they must come from the node. Any other code leaves the outcome unknown.
        """
        code = error.code()
        message = f"{self._node}: {code.name}: {error.details()}"
        if code is grpc.StatusCode.FAILED_PRECONDITION:
            leader, _address = leader_hint(error)
            return AttemptRefusedError(message, leader)
        if code in _REFUSALS:
            is_not_found = code is grpc.StatusCode.NOT_FOUND
            details = error.details() or ""
            return AttemptRefusedError(message, permanent=True, details=details, is_not_found=is_not_found)
        if code is grpc.StatusCode.DEADLINE_EXCEEDED:
            return AttemptUnresolvedError(f"{self._node} did not answer in time")
        return AttemptUnresolvedError(message)


class NodeRotation:
    """The order in which a client asks the nodes: the leader if a node has named one, otherwise round-robin."""

    def __init__(self, nodes: tuple[str, ...], first: str) -> None:
        self._nodes = nodes
        self._turns = 0
        self._pause_s = PAUSE_S
        self.node = first

    def after(self, leader: str = "") -> str:
        """Return the node to ask next: `leader` if it is another known node, otherwise the next node in the list."""
        if leader in self._nodes and leader != self.node:
            return leader
        return self._nodes[(self._nodes.index(self.node) + 1) % len(self._nodes)]

    async def turn(self, leader: str = "") -> None:
        """Switch to the node `leader` if it is given, or else to the next node in the list.

        Sleep after each full round of the nodes, with a growing delay. Right after an election, the nodes may know no
        leader, or may redirect to each other.
        """
        self.node = self.after(leader)
        self._turns += 1
        if self._turns % len(self._nodes) == 0:
            await asyncio.sleep(self._pause_s)
            self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)
