"""gRPC options that all clients and servers share, the result of a call, and the redirect to the leader."""

from __future__ import annotations

import os
from collections.abc import Awaitable
from typing import TypeVar

# gRPC's own lines on stderr only repeat what our messages say.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

import grpc
from google.protobuf.message import DecodeError

from crosswind.system.orchestrator.pb import orchestrator_pb2

T = TypeVar("T")

MAX_MESSAGE_BYTES = 8 * 1024 * 1024
MAX_VALUE_BYTES = 1024 * 1024

# With these a connection recovers in under a second after a cut. gRPC's defaults take 6 to 12 s.
_RECOVERY: tuple[tuple[str, int], ...] = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    # This also limits a connection attempt (default: 20 s), which takes two round trips.
    # With 300 ms, nodes with a round trip of 200 ms could not connect.
    ("grpc.min_reconnect_backoff_ms", 600),
    ("grpc.max_reconnect_backoff_ms", 300),
    ("grpc.keepalive_time_ms", 500),
    ("grpc.keepalive_timeout_ms", 400),
    ("grpc.http2.ping_timeout_ms", 400),  # keepalive_timeout_ms alone has no effect
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.http2.min_recv_ping_interval_without_data_ms", 500),
)
_SIZES: tuple[tuple[str, int], ...] = (
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
)

CHANNEL_OPTIONS: tuple[tuple[str, int], ...] = (
    *_RECOVERY,
    *_SIZES,
    ("grpc.use_local_subchannel_pool", 1),  # each channel gets its own connection, so links can be told apart
    ("grpc.enable_retries", 0),  # a hidden retry would be an attempt without a record
    ("grpc.enable_http_proxy", 0),  # ignore http_proxy
)
SERVER_OPTIONS: tuple[tuple[str, int], ...] = (
    *_RECOVERY,
    *_SIZES,
    # By default a second server can bind an occupied port without an error.
    ("grpc.so_reuseport", 0),
)

# The trailing metadata of FAILED_PRECONDITION that contains a serialized orchestrator.v1.NotLeader.
NOT_LEADER_KEY = "not-leader-bin"


async def require_response(call: Awaitable[T | None]) -> T:
    """Return the response of a unary call. Raises AioRpcError if the call fails, or ends without a response.

    If a response arrives just at the deadline, grpcio 1.68 can drop it and still report OK. The call then returns None,
    as it does for a response that cannot be parsed. The request may have had its effect.
    """
    response = await call
    if response is None:
        no_metadata = grpc.aio.Metadata()
        details = "the call ended without a response"
        raise grpc.aio.AioRpcError(grpc.StatusCode.INTERNAL, no_metadata, no_metadata, details)
    return response


def leader_hint(error: grpc.aio.AioRpcError) -> tuple[str, str]:
    """Return the leader's id and address from a FAILED_PRECONDITION error, or ("", "") if it names no leader.

    The address is the one at which the refusing node reaches the leader.
    """
    metadata = error.trailing_metadata()
    value = metadata.get(NOT_LEADER_KEY) if metadata is not None else None
    if not isinstance(value, bytes):
        return "", ""
    try:
        hint = orchestrator_pb2.NotLeader.FromString(value)
    except DecodeError:
        return "", ""
    return hint.leader_id, hint.leader_address
