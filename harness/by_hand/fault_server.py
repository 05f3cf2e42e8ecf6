"""Carries requests for faults from a command to the process that keeps a cluster's faults.

A fault outlasts the command that injects it, and its proof needs counters from its whole life. So one process keeps all
faults of a cluster: `crosswind cluster up` for local processes, and container_faults.py for containers. It listens on
a Unix socket that only its user can reach. A request and its reply are each one line of JSON.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import asdict
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import slots
from crosswind.clusters.machine.scratch import own_directory
from crosswind.harness.by_hand.faults import Reply, Request

# A heal starts processes, which takes a while on a busy machine.
REPLY_WITHIN_S = 180


def socket_path(directory: Path | None) -> Path:
    """Return the socket of the local cluster in `directory`, or that of the containers if `directory` is None."""
    # The socket is not in the cluster's directory, because the path of a socket may have only about 100 bytes.
    name = "containers" if directory is None else hashlib.sha256(bytes(directory.resolve())).hexdigest()[:16]
    return own_directory(slots.LOCKS) / f"faults-{name}.sock"


@contextlib.asynccontextmanager
async def serving(path: Path, carry_out: Callable[[Request], Awaitable[Reply]]) -> AsyncIterator[None]:
    """Answer requests during the block, one at a time. The caller must hold the cluster's lock."""
    one_at_a_time = asyncio.Lock()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            line = await reader.readline()
            if not line:
                return
            async with one_at_a_time:
                try:
                    reply = asdict(await carry_out(Request(**json.loads(line))))
                except ClusterError as error:
                    reply = {"error": str(error)}
                writer.write(json.dumps(reply).encode() + b"\n")

    server = await asyncio.start_unix_server(answer, path)
    try:
        yield
    finally:
        server.close()
        path.unlink(missing_ok=True)


def ask(path: Path, request: Request) -> Reply | None:
    """Send a request, and return the reply. Return None if no process listens. Raises ClusterError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(REPLY_WITHIN_S)
        try:
            connection.connect(str(path))
        except (FileNotFoundError, ConnectionRefusedError):
            return None
        try:
            connection.sendall(json.dumps(asdict(request)).encode() + b"\n")
            with connection.makefile() as stream:
                line = stream.readline()
        except OSError:
            line = ""
    if not line:
        raise ClusterError("the process that keeps the faults did not answer; run `crosswind cluster heal`")
    reply = json.loads(line)
    if "error" in reply:
        raise ClusterError(reply["error"])
    return Reply(**reply)
