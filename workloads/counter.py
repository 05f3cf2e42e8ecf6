"""A counter that clients increment and read."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from typing import Any

from crosswind.workloads.answers import one
from crosswind.workloads.workload import Value, Workload

READS = 0.5  # the share of operations that read
MAX_AMOUNT = 5  # the largest amount of one increment


class Counters(Workload):
    """A workload that adds to a counter and reads it.

    Operations: add amount; read null -> total.
    """

    name = "counter"
    use = "quotas, stocks and statistics"
    finds = "increments that are lost or count twice"
    proves = "each read shows a total that was possible at the time"
    methods = frozenset({"increment", "total"})
    answers = ("total",)
    threaded = True
    write = "add"
    operations = ("add", "read")
    model = "counter-bounds"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None: ...

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        if reads_only or rng.random() < READS:
            return "read", None
        return "add", rng.randint(1, MAX_AMOUNT)

    async def call(self, client: Any, f: str, value: Value) -> Value:
        if f == "read":
            return one("total", await client.total())
        await client.increment(value)
        return value

    def first_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", None)]

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", None)]
