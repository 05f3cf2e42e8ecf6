"""ZooKeeper requests as bytes, for subclasses of `Zookeeper.Client` that encode their own. New code calls kazoo."""

from __future__ import annotations

import json
from collections.abc import Sequence
from struct import pack, unpack_from
from types import SimpleNamespace
from typing import Any

# Kinds of requests (ZooDefs.OpCode).
CREATE, DELETE, GET, SET, CHILDREN, SYNC, CHECK, MULTI = 1, 2, 4, 5, 8, 9, 13, 14
ANY_VERSION = -1
VERSION_AT = 32  # in a node's Stat


class Requests:
    """The methods of the client that send encoded requests through its kazoo session."""

    kazoo: Any
    wait: Any

    def request(self, kind: int, body: bytes) -> bytes | None:
        """Return the answer; None if the request was refused."""
        request = SimpleNamespace(type=kind, serialize=lambda: body, deserialize=lambda data, at: data[at:])
        pending = self.kazoo.handler.async_result()
        self.kazoo._call(request, pending)
        answer: bytes | None = self.wait(pending)
        return answer

    def together(self, steps: Sequence[tuple[int, bytes]]) -> bool:
        """Carry out all requests or none; return whether it was all."""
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
    """Return a name of this module, for programs that import it from `crosswind.system.zookeeper`."""
    if name.startswith("_") or name not in globals():
        raise AttributeError(f"module 'crosswind.system.zookeeper' has no attribute {name!r}")
    return globals()[name]
