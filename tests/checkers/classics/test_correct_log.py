"""What clients can see of a correct log, whose transactions are atomic, is never judged wrong."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.classics.log import log
from crosswind.checkers.history import History, Op
from crosswind.checkers.verdict import Validity

KEYS = "ab"


@dataclass
class Client:
    """A consumer and producer. position: the next offset of each log that it is assigned."""

    process: int
    position: dict[str, int] = field(default_factory=dict)
    is_subscribed: bool = False
    f: str = ""
    asked: list[Any] = field(default_factory=list)
    answer: list[Any] = field(default_factory=list)
    before: dict[str, int] = field(default_factory=dict)


class Service:
    """Logs whose records are seen once their transaction and all before them have ended. Its clients call it at
    random; `ops` is what they saw."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.logs: dict[str, list[tuple[int, str]]] = {
            key: [] for key in KEYS
        }  # value, and what became of it
        self.clients = [Client(process) for process in range(3)]
        self.ops: list[Op] = []
        self.values = 0

    def note(self, client: Client, kind: Any, value: Any) -> None:
        self.ops.append(Op(len(self.ops), len(self.ops), client.process, kind, client.f, value))

    def seen(self, key: str, start: int) -> list[list[int]]:
        ended = [state for _, state in self.logs[key]]
        end = ended.index("open") if "open" in ended else len(ended)
        return [[at, self.logs[key][at][0]] for at in range(start, end) if ended[at] == "committed"]

    def call(self, client: Client) -> None:
        """Let a client begin an operation, do a part of it, or end it."""
        if not client.f:
            self.begin(client)
        elif client.f in ("assign", "subscribe"):
            client.is_subscribed = client.f == "subscribe"
            client.position = {key: self.rng.randint(0, len(self.logs[key])) for key in client.asked}
            self.note(client, "ok", client.asked)
            client.f = ""
        elif len(client.answer) < len(client.asked):
            micro = client.asked[len(client.answer)]
            client.answer.append(self.send(*micro[1:]) if micro[0] == "send" else self.poll(client))
        else:
            self.end(client)

    def begin(self, client: Client) -> None:
        moves = ("assign", "subscribe")
        client.f = (
            self.rng.choice((*moves, "txn", "txn", "txn", "txn"))
            if client.position
            else self.rng.choice(moves)
        )
        client.asked = []
        client.answer = []
        client.before = dict(client.position)
        if client.f in moves:
            client.asked = self.rng.choice([["a"], ["b"], ["a", "b"]])
        for _ in range(self.rng.randint(1, 3) if client.f == "txn" else 0):
            self.values += 1
            client.asked.append(
                ["send", self.rng.choice(KEYS), self.values] if self.rng.random() < 0.5 else ["poll"]
            )
        self.note(client, "invoke", client.asked)

    def send(self, key: str, value: int) -> list[Any]:
        self.logs[key].append((value, "open"))
        return ["send", key, [len(self.logs[key]) - 1, value]]

    def poll(self, client: Client) -> list[Any]:
        if client.is_subscribed and self.rng.random() < 0.3:  # a rebalance
            client.position = {
                key: self.rng.randint(0, len(self.logs[key])) for key in self.rng.sample(KEYS, 1)
            }
        answer = {}
        for key, start in client.position.items():
            if records := self.seen(key, start)[: self.rng.randint(0, 3)]:
                answer[key], client.position[key] = records, records[-1][0] + 1
        return ["poll", answer]

    def end(self, client: Client) -> None:
        kind = self.rng.choices(("ok", "fail", "info"), (8, 1, 1))[0]
        state = "committed" if kind == "ok" or (kind == "info" and self.rng.random() < 0.5) else "aborted"
        for _, key, (offset, value) in (micro for micro in client.answer if micro[0] == "send"):
            self.logs[key][offset] = value, state
            self.logs[key].append((0, "marker"))
        self.note(client, kind, client.answer)
        client.f = ""
        if kind != "ok":
            client.position = client.before
        if kind == "info":
            self.clients[self.clients.index(client)] = Client(max(c.process for c in self.clients) + 1)

    def poll_everything(self) -> None:
        """End all operations, and read the logs from their beginning. Else what no client polled seems lost."""
        for client in list(self.clients):
            while client.f:
                self.call(client)
        last = Client(1_000, f="poll")
        self.note(last, "invoke", [["poll"]])
        self.note(last, "ok", [["poll", {key: self.seen(key, 0) for key in KEYS}]])


def test_what_a_correct_log_shows_is_never_wrong() -> None:
    said: Counter[Validity] = Counter()
    for seed in range(400):
        service = Service(random.Random(seed))
        for _ in range(60):
            service.call(service.rng.choice(service.clients))
        service.poll_everything()
        verdict = log(History(ops=service.ops))
        assert verdict.valid is not Validity.NO, (seed, verdict.summary)
        said[verdict.valid] += 1
    assert said[Validity.YES] > 200
