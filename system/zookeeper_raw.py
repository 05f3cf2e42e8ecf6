"""Support for subclasses of `Zookeeper.Client` that encode requests as bytes themselves. New code should use kazoo."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Sequence
from functools import cached_property
from socket import create_connection
from struct import Struct, pack, unpack_from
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
# The header of a request has its number and kind. That of an answer has the number, a transaction id, and an error.
_REQUEST_HEADER = Struct(">ii")
_ANSWER_HEADER = Struct(">iqi")
# Each part of a MULTI request begins with its kind, whether the list ends here, and an error.
_MULTI_HEADER = Struct(">i?i")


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
        length_prefix = self.file.read(4)
        size = unpack_from(">i", length_prefix)[0] if len(length_prefix) == 4 else 0
        message: bytes = self.file.read(size)
        if not size or len(message) < size:
            raise ConnectionError("the server closed the connection")
        return message

    def _close_socket(self) -> None:
        for name in vars(self).keys() & {"file", "socket"}:
            vars(self)[name].close()

    def request(self, kind: int, body: bytes) -> bytes | None:
        """Return the answer; None if the request was refused."""
        self.send(_REQUEST_HEADER.pack(1, kind) + body)
        answer = self.receive()
        _, _, error = _ANSWER_HEADER.unpack_from(answer)
        if error and error not in REFUSED:
            raise ConnectionError(f"error {error}")
        return None if error else answer[_ANSWER_HEADER.size :]

    def send(self, message: bytes) -> None:
        """Send a request with its header."""
        # The client has either a plain socket of its own, or a connection of the library kazoo.
        if "socket" in vars(self):
            self.socket.sendall(text(message))
            return

        # Hand kazoo an object that acts as one of its own requests, but passes the bytes through unchanged.
        number, kind = _REQUEST_HEADER.unpack_from(message)
        body = message[_REQUEST_HEADER.size :]
        request = SimpleNamespace(
            type=kind, serialize=lambda: body, deserialize=lambda data, offset: data[offset:]
        )
        pending = self.kazoo.handler.async_result()
        # Call the class's method, since `_use_overrides` may have replaced the object's.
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
        header = _ANSWER_HEADER.pack(number, self.kazoo.last_zxid, error)
        return header if error else header + bytes(pending.value)

    def _use_overrides(self) -> None:
        """Route kazoo's requests through `together`, `request`, `send` and `receive` if a subclass overrides one."""
        names = ("together", "request", "send", "receive")
        if any(getattr(type(self), name) is not vars(Requests)[name] for name in names):
            self.kazoo._call = self._through_methods

    def _through_methods(self, request: Any, pending: Any) -> None:
        """Send one of kazoo's requests through this client's methods, which a user's subclass may have overridden.

        A transaction (MULTI) goes through `together`, and any other request through `request`. The outcome is put into
        `pending`, on which kazoo waits.
        """
        from kazoo.exceptions import BadVersionError

        refusal = BadVersionError()  # the client treats all refusals alike
        if request.type == MULTI:
            steps = [(step.type, bytes(step.serialize())) for step in request.operations]
            result = self.together(steps) or refusal
            # kazoo expects a result for each step. All steps get the same one: True, or else the refusal.
            pending.set([result] * len(steps))
            return
        answer = self.request(request.type, bytes(request.serialize()))
        if answer is None:
            pending.set_exception(refusal)
        else:
            pending.set(request.deserialize(answer, 0))

    def together(self, steps: Sequence[tuple[int, bytes]]) -> bool:
        """Carry out the requests atomically, all or none. Return whether they succeeded."""
        body = b"".join(_MULTI_HEADER.pack(kind, False, -1) + step for kind, step in steps)
        end_marker = _MULTI_HEADER.pack(-1, True, -1)
        answer = self.request(MULTI, body + end_marker)
        if answer is None:
            return False
        (first_kind,) = unpack_from(">i", answer)
        return bool(first_kind != -1)  # -1 is the kind of an error


def text(content: bytes) -> bytes:
    return pack(">i", len(content)) + content


def node_at(key: str) -> bytes:
    return text(f"/{key}".encode())


def new_value(key: str, value: object, version: int) -> bytes:
    return node_at(key) + text(json.dumps(value).encode()) + pack(">i", version)


def new_node(key: str, value: object, mode: int) -> bytes:
    # The access control list has one entry, which gives all five permissions (31) to everybody.
    everybody = pack(">ii", 1, 31) + text(b"world") + text(b"anyone")
    return node_at(key) + text(json.dumps(value).encode()) + everybody + pack(">i", mode)


def lookup(name: str) -> Any:
    """Return this module's attribute `name`, for programs that import it from `crosswind.system.zookeeper`."""
    if name.startswith("_") or name not in globals():
        raise AttributeError(f"module 'crosswind.system.zookeeper' has no attribute {name!r}")
    return globals()[name]
