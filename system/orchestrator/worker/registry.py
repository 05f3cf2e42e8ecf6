"""A worker's client of the control plane's worker registry, which only the leader serves."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

import grpc

from crosswind.system.orchestrator import rpc
from crosswind.system.orchestrator.pb.worker_pb2_grpc import WorkerRegistryServiceStub
from crosswind.system.orchestrator.tls import Tls, connect
from crosswind.system.orchestrator.worker.config import AddressBook

T = TypeVar("T")
Call = Callable[[WorkerRegistryServiceStub], Awaitable[T]]


class NoLeader(Exception):
    """No node accepted the call. The message says what each one answered."""


class Registry:
    """The connections to the nodes, and the leader's address.

    leader: the address that last accepted a call; None before the first such call and after a failed one
    """

    def __init__(self, book: AddressBook, tls: Tls | None = None) -> None:
        self.leader: str | None = None
        self._book = book
        self._tls = tls
        self._order = list(book.addresses)
        self._channels: dict[str, grpc.aio.Channel] = {}

    async def ask_leader(self, call: Call[T]) -> T:
        """Send the gRPC call to the leader, and return the response. Raises RuntimeError if no leader is known.
        If the call fails, forget the leader and raise grpc.aio.AioRpcError.
        """
        if self.leader is None:
            raise RuntimeError("no leader is known; call find_leader first")
        address = self.leader
        try:
            return await rpc.require_response(call(self._stub(address)))
        except grpc.aio.AioRpcError as error:
            self.leader = None
            self._order.sort(key=lambda other: other == address)  # the node that failed is asked last
            self._prefer(self._redirect(error))
            raise

    async def find_leader(self, call: Call[T]) -> T:
        """Try the gRPC call on each node, following redirects, and return the first successful response.
        Remember the answering node as the leader. Raises NoLeader if the call fails once on every node.
        """
        errors: dict[str, str] = {}  # by address
        # A redirect changes the order, so the next address is looked up anew each time.
        while address := next((other for other in self._order if other not in errors), None):
            try:
                answer = await rpc.require_response(call(self._stub(address)))
            except grpc.aio.AioRpcError as error:
                errors[address] = f"{error.code().name} {error.details() or ''}".strip()
                self._prefer(self._redirect(error))
            else:
                self.leader = address
                return answer
        self._order = list(self._book.addresses)
        raise NoLeader("; ".join(f"{address}: {message}" for address, message in errors.items()))

    async def close(self) -> None:
        for channel in self._channels.values():
            await channel.close()

    def _stub(self, address: str) -> WorkerRegistryServiceStub:
        if address not in self._channels:
            self._channels[address] = connect(address, "control-plane", self._tls)
        return WorkerRegistryServiceStub(self._channels[address])  # type: ignore[no-untyped-call]

    def _redirect(self, error: grpc.aio.AioRpcError) -> str | None:
        """Return the leader's address from a redirect error, or None.

        If this worker knows the nodes' ids, it uses its own address for the leader.
        The address in the error may be reachable only from other nodes.
        """
        leader_id, address = rpc.leader_hint(error)
        return (self._book.by_id.get(leader_id) if self._book.by_id else address) or None

    def _prefer(self, address: str | None) -> None:
        """Ask this address first from now on."""
        if address is not None:
            self._order = [address, *(other for other in self._order if other != address)]
