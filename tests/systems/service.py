"""A service in memory that every workload can test, and the same service with a bug for each of them:

pytest --system=tests/systems/service.py --workload=queue --nemesis=none         # passes
pytest --system=tests/systems/service.py:Buggy --workload=queue --nemesis=none   # fails
"""

from __future__ import annotations

import json
import socket
import socketserver
import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partialmethod
from threading import Lock
from typing import Any

from crosswind.system.interface import Node


class State:
    """What the service keeps. bugs: the workloads whose promise it breaks at every third opportunity."""

    def __init__(self, bugs: Sequence[str]) -> None:
        self._bugs = bugs
        self._chances = Counter[str]()
        self._values: dict[str, int] = {}
        self._lists: defaultdict[str, list[int]] = defaultdict(list)
        self._accounts = dict.fromkeys(range(5), 100)
        self._locked = False
        self._total = self._last_id = 0

    def _fails(self, workload: str) -> bool:
        self._chances[workload] += 1
        return workload in self._bugs and self._chances[workload] % 3 == 0

    def read(self, key: str) -> int | None:
        return self._values.get(key)

    def write(self, key: str, value: int) -> None:
        if not self._fails("register"):
            self._values[key] = value

    def append(self, key: str, element: int) -> None:
        if not self._fails("append"):
            self._lists[key].append(element)

    def read_list(self, key: str) -> list[int]:
        return self._lists[key]

    def add(self, element: int) -> None:
        if not self._fails("set"):
            self._lists["set"].append(element)

    def members(self) -> list[int]:
        return self._lists["set"]

    def increment(self, amount: int) -> None:
        self._total += amount * (1 + self._fails("counter"))

    def total(self) -> int:
        return self._total

    def enqueue(self, element: int) -> None:
        self._lists["queue"].append(element)

    def dequeue(self) -> int | None:
        queue = self._lists["queue"]
        if not queue:
            return None
        return queue[0] if self._fails("queue") else queue.pop(0)

    def acquire(self) -> bool:
        free = not self._locked or self._fails("lock")
        self._locked = True
        return free

    def release(self) -> None:
        self._locked = False

    def transfer(self, source: int, target: int, amount: int) -> bool:
        if self._accounts[source] < amount:
            return False
        self._accounts[source] -= amount
        if not self._fails("bank"):
            self._accounts[target] += amount
        return True

    def balances(self) -> dict[int, int]:
        return self._accounts

    def txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        for operation in operations:
            what, key, element = operation
            if what == "r":
                operation[2] = list(self._lists[key])
            elif not self._fails("txn"):
                self._lists[key].append(element)
        return operations

    def register_txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        for operation in operations:
            what, key, value = operation
            if what == "r":
                operation[2] = self._values.get(key)
            elif not self._fails("rw-register"):
                self._values[key] = value
        return operations

    def range_txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        rows = self._lists["rows"]
        for operation in operations:
            what, where, new = operation
            if what == "r":
                operation[2] = [row for row in rows if where[0] <= row <= where[1]]
            elif not self._fails("phantom"):
                rows[:] = [row for row in rows if row != where]
                rows += {"insert": [where], "move": [new]}.get(what, [])
        return operations

    def send(self, partition: int, value: int) -> int:
        log = self._lists[f"partition {partition}"]
        log.append(value)
        return len(log) - 1 + self._fails("log")

    def records(self, offsets: dict[str, int]) -> list[tuple[str, int, int]]:
        logs = {key: list(enumerate(self._lists[f"partition {key}"])) for key in offsets}
        return [(key, *record) for key, log in logs.items() for record in log[offsets[key] :]]

    def publish(self, element: int) -> int:
        self._lists["events"].append(element)
        return len(self._lists["events"]) - 1

    def events(self, position: int) -> list[tuple[int, int]]:
        return list(enumerate(self._lists["events"]))[position + self._fails("watch") :]

    def submit(self, job: str, records: list[int]) -> None:
        if job not in self._lists:
            self._lists[job] = records * (1 + self._fails("jobs"))

    def state(self, job: str) -> str | None:
        return "succeeded" if job in self._lists else None

    def output(self, job: str) -> list[int] | None:
        return self._lists.get(job)

    def new_id(self) -> int:
        self._last_id += not self._fails("unique-ids")
        return self._last_id


class Service:
    ports = {"tcp": 7100}
    bugs: tuple[str, ...] = ()

    def start(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        return [sys.executable, __file__, node.listen["tcp"], *self.bugs]

    class Client:
        """Has the methods of State, too."""

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            address = node.address["tcp"]
            self.socket = socket.create_connection((address.host, address.port), timeout=2)
            self.file = self.socket.makefile("rwb")

        def ask(self, method: str, *arguments: Any) -> Any:
            self.file.write(json.dumps([method, *arguments]).encode() + b"\n")
            self.file.flush()
            line = self.file.readline()
            if not line:
                raise ConnectionError("the service closed the connection")
            return json.loads(line)

        def watch(self, position: int) -> None:
            self.position = position

        def assign(self, offsets: dict[int, int]) -> None:
            self.offsets = {str(key): offset for key, offset in offsets.items()}

        def poll(self) -> Any:
            if hasattr(self, "offsets"):
                records = self.ask("records", self.offsets)
                self.offsets |= {key: offset + 1 for key, offset, _ in records}
                return records
            if events := self.ask("events", self.position):
                self.position = events[-1][0] + 1
            return events

        def close(self) -> None:
            self.socket.close()


for name in vars(State):
    if not name.startswith("_"):
        setattr(Service.Client, name, partialmethod(Service.Client.ask, name))


class Buggy(Service):
    bugs = (
        *("append", "register", "set", "counter", "queue"),
        *("lock", "bank", "txn", "rw-register", "phantom", "unique-ids", "watch", "log", "jobs"),
    )


class Connection(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            method, *arguments = json.loads(line)
            with LOCK:
                answer = getattr(STATE, method)(*arguments)
            self.wfile.write(json.dumps(answer).encode() + b"\n")


if __name__ == "__main__":
    STATE = State(sys.argv[2:])
    LOCK = Lock()
    host, port = sys.argv[1].split(":")
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((host, int(port)), Connection).serve_forever()
