"""The store in this folder as a system. `go build -trimpath -o store` builds it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import crosswind

PROGRAM = Path(__file__).resolve().with_name("store")


class EtcdRaftStore(crosswind.System):
    raft = crosswind.Raft()
    ports = {"http": 7000, "raft": 7001}
    failover_s = 1.0
    requires = {str(PROGRAM): f"go build -C {PROGRAM.parent} -trimpath -o store"}

    def start(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> list[object]:
        names = [peer.name for peer in nodes]
        return [
            PROGRAM,
            f"-id={names.index(node.name) + 1}",
            f"-raft={node.listen['raft']}",
            f"-http={node.listen['http']}",
            *(peer.address["raft"] for peer in nodes),
        ]

    def leads(self, node: crosswind.Node) -> Any:
        return self._ask(node, "leads")

    def state(self, node: crosswind.Node) -> tuple[int, object]:
        reply = self._ask(node, "state")
        return reply["applied"], reply["data"]

    def _ask(self, node: crosswind.Node, op: str) -> Any:
        with closing(self.Client(node, [])) as client:
            return client.ask(op)

    class Client:
        max_value_bytes = 10_000

        def __init__(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> None:
            self.connection = HTTPConnection(node.address["http"], timeout=2)
            self.connection.connect()

        def close(self) -> None:
            self.connection.close()

        def ask(self, op: str, **arguments: object) -> Any:
            self.connection.request("POST", "/", json.dumps({"op": op, **arguments}).encode())
            reply = self.connection.getresponse()
            text = reply.read().decode().strip()
            if reply.status == HTTPStatus.SERVICE_UNAVAILABLE:
                raise crosswind.Fail(text)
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
