"""The store in this folder as a system. build.py builds it, and writes its switches into `flags.txt`."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import crosswind

PROGRAM = Path(__file__).resolve().with_name("store")


def operation(entry: dict[str, Any]) -> tuple[str, str, str] | None:
    command = entry["command"]
    return (command["op"], command["key"], command["value"]) if command["op"] in ("write", "append") else None


class DesignedStore(crosswind.System):
    raft = crosswind.Raft(operation=operation)
    ports = {"http": 7000, "raft": 7001}
    failover_s = 1.0

    def start(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> list[object]:
        return [
            PROGRAM,
            f"-name={node.name}",
            f"-http={node.listen['http']}",
            f"-raft={node.listen['raft']}",
            *PROGRAM.with_name("flags.txt").read_text().split(),
            *(f"{peer.name}={peer.address['raft']}" for peer in nodes),
        ]

    def state(self, node: crosswind.Node) -> tuple[int, object]:
        with closing(self.Client(node, [])) as client:
            replica = client.post("/replica", {})
        return replica["applied"], replica["values"]

    class Client:
        def __init__(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> None:
            self.connection = HTTPConnection(node.address["http"], timeout=2)

        def close(self) -> None:
            self.connection.close()

        def read(self, key: str) -> str | None:
            return self._command("read", key) or None

        def write(self, key: str, value: int) -> None:
            self._command("write", key, value)

        def read_list(self, key: str) -> list[str]:
            return self._command("read", key).splitlines()

        def append(self, key: str, element: int) -> None:
            self._command("append", key, element)

        def post(self, path: str, request: dict[str, str]) -> Any:
            self.connection.request("POST", path, json.dumps(request).encode())
            return json.load(self.connection.getresponse())

        def _command(self, op: str, key: str, value: object = "") -> str:
            answer = self.post("/command", {"op": op, "key": str(key), "value": str(value)})
            if answer["status"] == "refused":
                raise crosswind.Fail(answer["text"])
            if answer["status"] != "ok":
                raise TimeoutError(answer["text"])
            return str(answer["text"])
