"""The store in this folder as a system.

SHARDED_STORE_BUG=phantoms crosswind run --system=benchmarks/sharded_store/store.py --workload=phantom --nemesis=none
"""

from __future__ import annotations

import json
import os
import socket
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from crosswind.system.interface import Fail, Node, System

SERVER = Path(__file__).resolve().with_name("server.py")
BUG = "SHARDED_STORE_BUG"


class ShardedStore(System):
    ports = {"rpc": 7000}
    has_replicas = False
    maintenance = ("checkpoint", "recover_prepared")

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        addresses = [node.listen["rpc"], *(peer.address["rpc"] for peer in nodes)]
        return [sys.executable, "-S", SERVER, os.environ.get(BUG, ""), nodes.index(node), *addresses]

    def prepare(self, nodes: Sequence[Node]) -> None:
        self._ask(nodes[0], "txn", [["w", f"a{account}", 100] for account in range(5)])

    def checkpoint(self, node: Node) -> None:
        self._ask(node, "checkpoint")

    def recover_prepared(self, node: Node) -> None:
        self._ask(node, "recover")

    def _ask(self, node: Node, *request: object) -> None:
        with closing(self.Client(node, [])) as client:
            client.ask(*request)

    class Client:
        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.socket = socket.create_connection((node.host, node.port), 2)
            self.lines = self.socket.makefile("rb")

        def close(self) -> None:
            self.lines.close()
            self.socket.close()

        def ask(self, *request: object) -> Any:
            self.socket.sendall(json.dumps(request).encode() + b"\n")
            line = self.lines.readline()
            if not line.endswith(b"\n"):
                raise ConnectionResetError
            status, result = json.loads(line)
            if status == "refused":
                raise Fail(result)
            if status != "ok":
                raise ConnectionError(result)
            return result

        def step(self, f: str, key: str, value: object = None) -> Any:
            return self.ask("txn", [[f, key, value]])[0]

        def read(self, key: str) -> Any:
            return self.step("r", key)

        def write(self, key: str, value: int) -> None:
            self.step("w", key, value)

        def append(self, key: str, element: int) -> None:
            self.step("append", key, element)

        def add(self, element: int) -> None:
            self.step("w", f"e{element}", element)

        def members(self) -> Any:
            return self.step("scan", "e", "f")

        def increment(self, amount: int) -> None:
            self.step("add", "counter", amount)

        def total(self) -> Any:
            return self.read("counter") or 0

        def transfer(self, source: int, target: int, amount: int) -> None:
            self.ask("txn", [["add", f"a{source}", -amount], ["add", f"a{target}", amount]])

        def balances(self) -> Any:
            return enumerate(self.ask("txn", [["r", f"a{account}", None] for account in range(5)]))

        def txn(self, operations: list[Any]) -> list[Any]:
            results = self.ask("txn", operations)
            return [[f, key, result] for (f, key, _), result in zip(operations, results, strict=True)]

        def range_txn(self, operations: list[Any]) -> list[Any]:
            """Run a transaction of the phantom workload. Keys are padded, so that they sort as their numbers do."""
            steps: list[Any] = []
            for f, where, new in operations:
                if f == "r":
                    steps.append(["scan", *(f"p{bound:012}" for bound in where)])
                if f in ("delete", "move"):
                    steps.append(["take", f"p{where:012}", None])
                row = where if f == "insert" else new
                if row is not None:
                    steps.append(["w", f"p{row:012}", row])
            scans = (result for result in self.ask("txn", steps) if isinstance(result, list))
            return [[f, where, next(scans) if f == "r" else new] for f, where, new in operations]

        read_list = read
        register_txn = txn
