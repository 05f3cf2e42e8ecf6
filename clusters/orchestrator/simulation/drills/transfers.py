"""The drill of the sender of snapshots: transfers break off, and it must still make the next one.

Simulated nodes have no connections, and a real transfer is too short for a fault to hit it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator
from random import Random
from typing import Any, Self
from unittest import mock

import grpc

from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator.simulation.calls import call_error
from crosswind.clusters.orchestrator.simulation.drills.expect import expect_equal
from crosswind.system.orchestrator.control_plane import transport
from crosswind.system.orchestrator.control_plane.background import Background
from crosswind.system.orchestrator.pb.raft_pb2 import InstallSnapshotRequest
from crosswind.system.orchestrator.raft.messages import InstallSnapshot
from crosswind.system.orchestrator.raft.records import Snapshot


def drill(rng: Random) -> None:
    """Raise DrillError if a snapshot does not arrive over a working connection."""
    VirtualClock().loop.run_until_complete(_send_snapshots(rng.randbytes(600_000)))


async def _send_snapshots(data: bytes) -> None:
    crashes: list[BaseException] = []
    sender = transport.GrpcTransport("drill", {"peer": "peer"}, lambda *_: None, Background(crashes.append))
    # gRPC raises the first error if a call breaks during a write, and the second if it had ended before.
    broken = call_error(grpc.StatusCode.UNAVAILABLE, "the connection was reset")
    ended = asyncio.InvalidStateError("RPC already finished.")
    for number, error in enumerate((None, None, broken, None, ended, None), 1):
        connection = _Connection(error)
        with mock.patch.object(transport, "connect", return_value=connection):
            sender.send("peer", InstallSnapshot(1, "node", Snapshot(number, 1, data)))
            await asyncio.sleep(1)
        if crashes:
            raise crashes[0]
        if error is None:
            subject = f"whether a leader sends its snapshot number {number} whole (numbers 3 and 5 break off)"
            expect_equal(subject, connection.received == data, True)


class _Connection:
    """A gRPC channel together with its only call. error: what a write raises, if anything"""

    def __init__(self, error: Exception | None) -> None:
        self.received = b""
        self._error = error

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None: ...

    def stream_unary(self, *_: object, **__: object) -> object:
        return lambda **_: self

    unary_unary = stream_stream = stream_unary

    async def write(self, piece: InstallSnapshotRequest) -> None:
        if self._error is not None:
            raise self._error
        self.received += piece.data

    async def done_writing(self) -> None: ...

    def __await__(self) -> Generator[Any, None, None]:
        return asyncio.sleep(0).__await__()
