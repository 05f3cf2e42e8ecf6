"""Support for subclasses of `Zookeeper.Client` that encode requests as bytes themselves. New code should use kazoo."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Sequence
from functools import cached_property
from socket import create_connection
from struct import pack, unpack_from
from types import SimpleNamespace
from typing import Any

# Kinds of requests (ZooDefs.OpCode).
CREATE = 1
DELETE = 2
GET = 4
SET = 5
CHILDREN = 8
SYNC = 9
CHECK = 13
MULTI = 14
# Errors of requests that changed nothing (KeeperException.Code): no such node, another version, exists already.
REFUSED = (-101, -103, -110)
ANY_VERSION = -1
VERSION_AT = 32  # in a node's Stat


class Requests:
    """The methods of the client that send encoded requests: through its kazoo session, or through `socket`."""

    kazoo: Any

    @cached_property
    def _sent(self) -> deque[tuple[int, Any]]:
        return deque()

    def __getattr__(self, name: str) -> Any:
        if name not in ("socket", "file"):
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        self._open_socket()
        return vars(self)[name]

    def _open_socket(self) -> None:
        """Open a session on a plain socket, and send all later requests through that socket.

        The socket of kazoo cannot be used, since kazoo's own thread would consume the answers.
        """
        self.socket = create_connection(self.kazoo.hosts[0], timeout=2)
        self.file = self.socket.makefile("rb")
        # The version of the protocol, the newest change seen, the timeout, a number, a password, and read-only.
        hello = pack(">iqiq", 0, 0, self.kazoo._session_timeout, 0) + text(bytes(16)) + b"\0"
        self.socket.sendall(text(hello))
        self._read()
        self.kazoo._call = self._through_methods

    def _read(self) -> bytes:
        head = self.file.read(4)
        size = unpack_from(">i", head)[0] if len(head) == 4 else 0
        message: bytes = self.file.read(size)
        if not size or len(message) < size:
            raise ConnectionError("the server closed the connection")
        return message

    def _close_socket(self) -> None:
        for name in vars(self).keys() & {"file", "socket"}:
            vars(self)[name].close()

    def request(self, kind: int, body: bytes) -> bytes | None:
        """Return the answer; None if the request was refused."""
        self.send(pack(">ii", 1, kind) + body)
        answer = self.receive()
        _, _, error = unpack_from(">iqi", answer)
        if error and error not in REFUSED:
            raise ConnectionError(f"error {error}")
        return None if error else answer[16:]

    def send(self, message: bytes) -> None:
        """Send a request with its header."""
        if "socket" in vars(self):
            self.socket.sendall(text(message))
            return
        (number, kind) = unpack_from(">ii", message)
        body = message[8:]
        request = SimpleNamespace(type=kind, serialize=lambda: body, deserialize=lambda data, at: data[at:])
        pending = self.kazoo.handler.async_result()
        type(self.kazoo)._call(self.kazoo, request, pending)
        self._sent.append((number, pending))

    def receive(self) -> bytes:
        """Return the answer to the oldest request, with its header."""
        if not self._sent:
            return self._read()
        number, pending = self._sent.popleft()
        if not pending.wait(2) and not pending.ready():
            raise TimeoutError("the server did not answer")
        error = 0 if pending.successful() else getattr(pending.exception, "code", None)
        if error is None:
            raise ConnectionError(repr(pending.exception))
        return pack(">iqi", number, self.kazoo.last_zxid, error) + (b"" if error else bytes(pending.value))

    def _use_overrides(self) -> None:
        """Route kazoo's requests through `together`, `request`, `send` and `receive` if a subclass overrides one."""
        names = ("together", "request", "send", "receive")
        if any(getattr(type(self), name) is not vars(Requests)[name] for name in names):
            self.kazoo._call = self._through_methods

    def _through_methods(self, request: Any, pending: Any) -> None:
        from kazoo.exceptions import BadVersionError

        refusal = BadVersionError()  # the client treats all refusals alike
        if request.type == MULTI:
            steps = [(step.type, bytes(step.serialize())) for step in request.operations]
            pending.set([self.together(steps) or refusal] * len(steps))
        elif (answer := self.request(request.type, bytes(request.serialize()))) is None:
            pending.set_exception(refusal)
        else:
            pending.set(request.deserialize(answer, 0))

    def together(self, steps: Sequence[tuple[int, bytes]]) -> bool:
        """Carry out the requests atomically, all or none. Return whether they succeeded."""
        body = b"".join(pack(">i?i", kind, False, -1) + step for kind, step in steps)
        answer = self.request(MULTI, body + pack(">i?i", -1, True, -1))
        return answer is not None and unpack_from(">i", answer)[0] != -1  # the kind of the first answer


def text(content: bytes) -> bytes:
    return pack(">i", len(content)) + content


def node_at(key: str) -> bytes:
    return text(f"/{key}".encode())


def new_value(key: str, value: object, version: int) -> bytes:
    return node_at(key) + text(json.dumps(value).encode()) + pack(">i", version)


def new_node(key: str, value: object, mode: int) -> bytes:
    everybody = pack(">ii", 1, 31) + text(b"world") + text(b"anyone")  # may do everything
    return node_at(key) + text(json.dumps(value).encode()) + everybody + pack(">i", mode)


def lookup(name: str) -> Any:
    """Return this module's attribute `name`, for programs that import it from `crosswind.system.zookeeper`."""
    if name.startswith("_") or name not in globals():
        raise AttributeError(f"module 'crosswind.system.zookeeper' has no attribute {name!r}")
    return globals()[name]
