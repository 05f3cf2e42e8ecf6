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
# The checker has to search for the order of a register's writes, so a register is retired after this many.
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
        f, drawn_ops = super().draw(rng, reads_only=reads_only)
        micro_ops = []
        for micro_op in drawn_ops:
            kind, key, _ = micro_op
            if kind == "w" and rng.random() < READS_FIRST:
                micro_ops.append(["r", key, None])
            micro_ops.append(micro_op)
        return f, micro_ops

    def _change(self, key: str) -> list[Any]:
        _, _, value = super()._change(key)
        return ["w", key, value]

    async def call(self, client: Any, f: str, value: Value) -> Value:
        answer = await client.register_txn([list(micro_op) for micro_op in value])
        results = answered("register_txn", value, answer, "value")
        return [
            [kind, key, one("register_txn", result) if kind == "r" else written_value]
            for (kind, key, written_value), result in zip(value, results, strict=True)
        ]
