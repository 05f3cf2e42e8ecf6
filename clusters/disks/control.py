"""Sends commands to the process that serves a disk, over a socket that is named after the disk's directory."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import json
import os
import socket
import struct
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError

# Turning the power on or moving files can take a while on a busy host.
ANSWERED_WITHIN_S = 60.0
# The value of SO_PEERCRED: pid, uid, gid.
_PEER_CREDENTIALS = struct.Struct("3i")


def ask(directory: Path, do: str, **arguments: Any) -> Any:
    """Send the command `do` (see daemon.Daemon) to the disk at `directory`. Return its result. Raises ClusterError."""
    with socket.socket(socket.AF_UNIX) as connection:
        # A command with a `timeout_s` may block for that long before it answers.
        connection.settimeout(ANSWERED_WITHIN_S + arguments.get("timeout_s", 0))
        try:
            connection.connect(_address(directory))
        except ConnectionRefusedError:
            raise ClusterError(
                f"{directory} has no disk; create one with `crosswind disk mount {directory}`"
            ) from None
        line = ""
        try:
            with connection.makefile("rw", encoding="utf-8") as stream:
                stream.write(json.dumps([do, arguments]) + "\n")
                stream.flush()
                line = stream.readline()
        except ConnectionError:
            pass  # The disk's process has ended. `_result` reports the missing reply.
        except socket.timeout:
            raise ClusterError(
                f"the disk of {directory} did not answer `{do}` within {ANSWERED_WITHIN_S:g} s"
            ) from None
    return _result(directory, do, line)


async def wait_for(directory: Path, do: str, **arguments: Any) -> Any:
    """Send a long-running command, like `ask` but asynchronously. This needs no thread, and can be cancelled."""
    import asyncio  # a disk's process starts faster without it

    line = b""
    with contextlib.suppress(ConnectionError):  # its process has ended
        reader, writer = await asyncio.open_unix_connection(_address(directory))
        with contextlib.closing(writer):
            writer.write(json.dumps([do, arguments]).encode() + b"\n")
            line = await reader.readline()
    return _result(directory, do, line.decode())


def _result(directory: Path, command: str, line: str) -> Any:
    if not line:
        raise ClusterError(f"the process that serves the disk of {directory} exited during `{command}`")
    reply = json.loads(line)
    if "error" in reply:
        raise ClusterError(f"{directory}: {reply['error']}")
    return reply["result"]


def answers(directory: Path) -> bool:
    """Return whether a disk is mounted on the directory and its process is still running."""
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            connection.connect(_address(directory))
        except ConnectionRefusedError:
            return False
        return True


def listen(directory: Path) -> socket.socket:
    """Return the listening control socket of a directory. Raises ClusterError if the directory has a disk already."""
    server = socket.socket(socket.AF_UNIX)
    try:
        server.bind(_address(directory))
    except OSError as error:
        server.close()
        if error.errno == errno.EADDRINUSE:
            raise ClusterError(f"{directory} already has a disk") from None
        raise
    server.listen()
    return server


def serve(server: socket.socket, carry_out: Callable[[str, dict[str, Any]], Any]) -> None:
    """Run the commands that arrive on the control socket, one at a time, until the command `unmount`.

    Only this user and root may send commands. A command that has a `timeout_s` may block, so it gets its own thread.
    """

    def answer(connection: socket.socket, command: str, arguments: dict[str, Any]) -> None:
        try:
            reply = {"result": carry_out(command, arguments)}
        except (OSError, ClusterError) as error:
            reply = {"error": str(error)}
        with connection, contextlib.suppress(OSError):
            connection.sendall(json.dumps(reply).encode() + b"\n")

    while True:
        connection, _ = server.accept()
        with connection, connection.makefile(encoding="utf-8") as stream, contextlib.suppress(OSError):
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
            _, uid, _ = _PEER_CREDENTIALS.unpack(credentials)
            if uid not in (0, os.geteuid()):
                continue
            line = stream.readline()
            if not line:  # The caller has only checked that the disk answers (see `answers`).
                continue
            command, arguments = json.loads(line)
            if "timeout_s" in arguments:
                # The thread needs a copy of the socket, because this block closes the original.
                threading.Thread(
                    target=answer, args=(connection.dup(), command, arguments), daemon=True
                ).start()
            else:
                answer(connection, command, arguments)
            if command == "unmount":
                return


def _address(directory: Path) -> str:
    """Return the name of a disk's control socket. It is abstract, so it needs no file and ends with the process."""
    return f"\0crosswind-disk-{hashlib.sha256(os.fsencode(os.path.realpath(directory))).hexdigest()}"
