"""The errors with which simulated gRPC calls fail."""

from __future__ import annotations

from collections.abc import Sequence

import grpc

_NO_METADATA = grpc.aio.Metadata()


def call_error(
    code: grpc.StatusCode, details: str, trailing_metadata: Sequence[tuple[str, bytes]] = ()
) -> grpc.aio.AioRpcError:
    """Return the error that gRPC would raise in the caller."""
    trailing = grpc.aio.Metadata(*trailing_metadata) if trailing_metadata else _NO_METADATA
    return grpc.aio.AioRpcError(code, _NO_METADATA, trailing, details)
