"""The store in this folder as a system. `make bench-raft-store BENCH=--build` builds it.

RAFT_STORE_BUG=no-sync crosswind run --system=benchmarks/raft_store/store.py --workload=set --nemesis=power-off
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from crosswind.system.interface import Fail, Network, Node, System

PROGRAM = Path(__file__).resolve().parents[2] / "build" / "raft-store" / "store"
BUG = "RAFT_STORE_BUG"
# A large number avoids a bug of the library itself (docs/found/hashicorp-snapshots.md).
TRAILING_LOGS = "RAFT_STORE_TRAILING_LOGS"


class RaftStore(System):
    network: Network = "auto"
    ports = {"http": 7000, "raft": 7001}
    failover_s = 1.0
    requires = {str(PROGRAM): "make bench-raft-store BENCH=--build"}

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        return [
            PROGRAM,
            f"-name={node.name}",
            f"-raft={node.listen['raft']}",
            f"-http={node.listen['http']}",
            f"-join={node.joins}",
            f"-bug={os.environ.get(BUG, '')}",
            f"-trailing-logs={os.environ.get(TRAILING_LOGS, '50')}",
            *(f"{peer.name},{peer.address['raft']},{peer.address['http']}" for peer in nodes),
        ]

    def ready(self, node: Node) -> bool:
        # Either answer shows that the node serves.
        return self.leads(node) in (True, False)

    def leads(self, node: Node) -> Any:
        return self._ask(node, "leads")

    def members(self, node: Node) -> Any:
        return self._ask(node, "voters")

    def remove(self, node: Node, other: Node) -> None:
        self._ask(other, "leave", key=node.name)

    def add(self, node: Node, other: Node) -> None:
        self._ask(other, "join", key=node.name)

    def promote(self, node: Node, other: Node) -> None:
        if not self.members(node):
            raise Fail(f"{node.name} has not caught up")
        self._ask(other, "promote", key=node.name)

    def _ask(self, node: Node, op: str, **arguments: object) -> Any:
        with closing(self.Client(node, [])) as client:
            return client.ask(op, **arguments)

    class Client:
        max_value_bytes = 10_000

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            address = node.address["http"]
            self.connection = HTTPConnection(address.host, address.port, timeout=2)
            self.connection.connect()

        def close(self) -> None:
            self.connection.close()

        def ask(self, op: str, **arguments: object) -> Any:
            self.connection.request("POST", "/", json.dumps({"op": op, **arguments}).encode())
            reply = self.connection.getresponse()
            text = reply.read().decode().strip()
            if reply.status == HTTPStatus.SERVICE_UNAVAILABLE:
                raise Fail(text)
            if reply.status != HTTPStatus.OK:
                raise ConnectionError(text)
            return json.loads(text)

        def read(self, key: str) -> Any:
            return self.ask("read", key=key)

        def write(self, key: str, value: int) -> None:
            self.ask("write", key=key, value=value)

        def cas(self, key: str, expected: int | None, new: int) -> Any:
            return self.ask("cas", key=key, expected=expected, value=new)

        def delete(self, key: str) -> None:
            self.ask("delete", key=key)

        def append(self, key: str, element: int) -> None:
            self.ask("append", key=key, element=element)

        def read_list(self, key: str) -> Any:
            return self.ask("list", key=key)

        def add(self, element: int) -> None:
            self.ask("add", element=element)

        def remove(self, element: int) -> None:
            self.ask("remove", element=element)

        def members(self) -> Any:
            return self.ask("elements")
