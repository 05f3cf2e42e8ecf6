"""Transactions that write registers and read them, for stores that have no lists."""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import Any

from crosswind.workloads.answers import one
from crosswind.workloads.keyed import KeySpace
from crosswind.workloads.txn import Transactions, answered
from crosswind.workloads.workload import Value

LIVE_REGISTERS = 4
# The judge searches for the order of a register's writes, so a register is retired after so many.
WRITES_A_REGISTER = 16
# The share of writes whose transaction reads the register first. That shows lost updates, and the order of versions.
READS_FIRST = 0.5


class RegisterTransactions(Transactions):
    """A workload of transactions that write and read registers.

    Operations: txn [["w", key, value], ["r", key, null -> value], …].
    """

    name = "rw-register"
    use = "databases with transactions but without lists"
    finds = "the same anomalies as `txn`, but fewer of each, since a write hides the value before it"
    methods = frozenset({"register_txn"})
    answers = ("register_txn",)
    model = "rw-register"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        super().__init__(keys, without)
        self.keys = KeySpace("w", LIVE_REGISTERS if keys is None else keys, WRITES_A_REGISTER)

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        f, drawn = super().draw(rng, reads_only=reads_only)
        micros = []
        for micro in drawn:
            if micro[0] == "w" and rng.random() < READS_FIRST:
                micros.append(["r", micro[1], None])
            micros.append(micro)
        return f, micros

    def _change(self, key: str) -> list[Any]:
        return ["w", *super()._change(key)[1:]]

    async def call(self, client: Any, f: str, value: Value) -> Value:
        done = answered("register_txn", value, await client.register_txn([list(it) for it in value]), "value")
        return [
            [what, key, one("register_txn", seen) if what == "r" else written]
            for (what, key, written), seen in zip(value, done, strict=True)
        ]
