"""The server and the client of the gateway's control socket. The gateway's main loop runs the server between packets.

`python -m compose.gateway.control` copies standard input to the socket, and the answers to standard output, until both
streams have ended. `python -m compose.gateway.control status` is a health check: it asks for the status once, and exits
with 1 if there is no answer.
"""

from __future__ import annotations

import os
import select
import socket
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from compose.gateway.config import socket_path

_CHUNK_BYTES = 65_536
# The longest request.
MOST_BYTES = 1 << 20
MOST_CLIENTS = 64
HEALTH_TIMEOUT_S = 5.0
STARTED_WITHIN_S = 30.0


class _Client:
    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self.requests = bytearray()
        self.answers = bytearray()
        # Whether the client has sent all of its requests.
        self.finished = False

    @property
    def has_pending_work(self) -> bool:
        """Return whether requests of this client are unanswered, or answers are not sent yet."""
        return bool(self.answers) or b"\n" in self.requests


class ControlServer:
    """A non-blocking server on the Unix socket at `path`. Each request and each answer is one line."""

    def __init__(self, path: Path, answer: Callable[[bytes], bytes]) -> None:
        """Listen on the socket. Raises OSError."""
        self._answer = answer
        self._path = path
        path.unlink(missing_ok=True)
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._listener.bind(str(path))
        path.chmod(0o600)
        self._listener.listen()
        self._listener.setblocking(False)
        self._clients: dict[int, _Client] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._path.unlink(missing_ok=True)

    def waited_for(self) -> tuple[list[int], list[int]]:
        """Return the file descriptors to read from, and those to write to."""
        to_read = [
            fd for fd, client in self._clients.items() if not client.finished and not client.has_pending_work
        ]
        to_write = [fd for fd, client in self._clients.items() if client.has_pending_work]
        if len(self._clients) < MOST_CLIENTS:
            to_read.append(self._listener.fileno())
        return to_read, to_write

    def serve(self, readable: Sequence[int], writable: Sequence[int]) -> None:
        """Accept new clients, serve those that are ready, and close those that are done or broken."""
        for fd in {*readable, *writable}:
            if fd == self._listener.fileno():
                self._accept()
                continue
            client = self._clients[fd]
            try:
                self._serve(client, fd in readable)
            except (BlockingIOError, InterruptedError):
                continue
            except OSError:
                # The connection is broken, or the request is too long. Drop the client's work, so that it is closed.
                client.finished = True
                client.requests.clear()
                client.answers.clear()
            if client.finished and not client.has_pending_work:
                del self._clients[fd]
                client.socket.close()

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError:  # The client has given up meanwhile.
            return
        connection.setblocking(False)
        self._clients[connection.fileno()] = _Client(connection)

    def _serve(self, client: _Client, readable: bool) -> None:
        """Read what a client has sent, answer one of its requests, and send as much as the socket takes."""
        if readable:
            data = client.socket.recv(_CHUNK_BYTES)
            if data:
                client.requests += data
            else:
                # The end of the input also ends its last line.
                client.requests += b"\n"
            client.finished = not data

        # Only one request is answered at a time, so that packets wait for one answer at most.
        line, newline, rest = client.requests.partition(b"\n")
        if newline:
            client.requests = rest
            if line.strip():
                client.answers += self._answer(bytes(line))
        elif len(client.requests) > MOST_BYTES:
            raise OSError("the request line is too long")

        if client.answers:
            sent_bytes = client.socket.send(client.answers)
            del client.answers[:sent_bytes]


def pump(path: Path, source: int, sink: int) -> None:
    """Copy requests from the file descriptor `source` to the socket, and answers to `sink`.

    Return when all requests are answered. Raises OSError.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        _connect(connection, path)
        inputs = [source, connection.fileno()]
        while True:
            readable, _, _ = select.select(inputs, [], [])
            if source in readable:
                if data := os.read(source, _CHUNK_BYTES):
                    connection.sendall(data)
                else:
                    inputs.remove(source)
                    connection.shutdown(socket.SHUT_WR)
            if connection.fileno() in readable:
                answers = connection.recv(_CHUNK_BYTES)
                if not answers:
                    return
                os.write(sink, answers)


def _connect(connection: socket.socket, path: Path) -> None:
    """Connect, and wait for a gateway that is starting. Raises OSError."""
    deadline_s = time.monotonic() + STARTED_WITHIN_S
    while True:
        try:
            return connection.connect(str(path))
        except (FileNotFoundError, ConnectionRefusedError):
            if time.monotonic() > deadline_s:
                raise
            time.sleep(0.02)


def ask_status(path: Path) -> str:
    """Send one request; return the line of its answer. Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(HEALTH_TIMEOUT_S)
        connection.connect(str(path))
        connection.sendall(b'{"verb": "status"}\n')
        with connection.makefile(encoding="utf-8") as answers:
            return answers.readline().rstrip("\n")


def main(arguments: Sequence[str]) -> int:
    path = socket_path(os.environ)
    try:
        if list(arguments) == ["status"]:
            print(ask_status(path))
        elif arguments:
            print("usage: python -m compose.gateway.control [status]", file=sys.stderr)
            return 2
        else:
            pump(path, sys.stdin.fileno(), sys.stdout.fileno())
    except KeyboardInterrupt:
        return 130  # A shell reports this code, 128 + SIGINT, for a program that Ctrl-C has ended.
    except OSError as error:
        print(f"the gateway does not answer at {path}: {error.strerror or error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
