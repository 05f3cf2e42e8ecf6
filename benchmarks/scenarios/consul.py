"""Consul's key-value store, as a real server on hashicorp/raft. Only the line `raft` is about its messages."""

from __future__ import annotations

from collections.abc import Sequence
from http import HTTPStatus
from http.client import HTTPConnection

import crosswind

# The fastest timers, and frequent snapshots. Autopilot must not remove a server that a fault has stopped.
SETTINGS = """
disable_update_check = true
raft_snapshot_interval = "200ms"
raft_snapshot_threshold = 50
raft_trailing_logs = 50
performance { raft_multiplier = 1 }
autopilot { cleanup_dead_servers = false }
"""


class Consul(crosswind.System):
    raft = crosswind.Raft(port="rpc")
    # The servers find each other by gossip over UDP, which proxies do not carry.
    network = "hosts"
    ports = {"api": 8500, "rpc": 8300}
    failover_s = 3.0
    requires = {"consul": "micromamba install -c conda-forge consul"}

    def start(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> list[object]:
        return [
            "consul",
            "agent",
            "-server",
            f"-node={node.name}",
            f"-bind={node.host}",
            f"-client={node.host}",
            "-data-dir=.",
            "-serf-wan-port=-1",
            f"-bootstrap-expect={len(nodes)}",
            "-retry-interval=500ms",
            *(f"-retry-join={peer.host}" for peer in nodes if peer.name != node.name),
            f"-hcl={SETTINGS}",
        ]

    class Client:
        def __init__(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> None:
            self.connection = HTTPConnection(node.address["api"], timeout=2)
            self.connection.connect()

        def close(self) -> None:
            self.connection.close()

        def read(self, key: str) -> int | None:
            # Without `consistent`, a deposed leader may answer.
            self.connection.request("GET", f"/v1/kv/{key}?consistent&raw")
            body = self._reply(HTTPStatus.OK, HTTPStatus.NOT_FOUND)
            return int(body) if body else None

        def write(self, key: str, value: int) -> None:
            self.connection.request("PUT", f"/v1/kv/{key}", b"%d" % value)
            self._reply(HTTPStatus.OK)

        def _reply(self, *expected: HTTPStatus) -> bytes:
            reply = self.connection.getresponse()
            body = reply.read()
            if reply.status not in expected:
                raise ConnectionError(f"HTTP {reply.status}: {body.decode()}")
            return body
