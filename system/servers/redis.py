"""Redis as a role."""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence

from crosswind.system.interface import Node
from crosswind.system.servers.programs import ANSWER_S


class Redis:
    """A role that starts a Redis server without a password. It keeps what it has acknowledged when it is killed.

    Other roles reach it by the placeholder of its name, here at redis://{cache}.

        class Shop(crosswind.System):
            roles = {"cache": crosswind.Redis()}

    arguments: more of redis-server's, such as "--appendonly", "no"
    """

    ports = {"redis": 6379}
    requires: Mapping[str, str] = {"redis-server": "apt install redis-server"}

    def __init__(self, *arguments: object, port: int = 6379) -> None:
        self.arguments = arguments
        self.ports = {"redis": port}

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        listen = node.listen["redis"]
        return [
            *("redis-server", "--bind", listen.host, "--port", listen.port, "--protected-mode", "no"),
            *("--appendonly", "yes", "--appendfsync", "always", "--save", "", *self.arguments),
        ]

    def ready(self, node: Node) -> bool:
        """Return whether the server has loaded its data. An open port is not enough, since the port opens earlier."""
        with socket.create_connection((node.host, node.port), ANSWER_S) as server:
            server.sendall(b"PING\r\n")
            return server.recv(64).startswith((b"+PONG", b"-NOAUTH"))
