"""A set that clients add elements to, and read whole."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from typing import Any

from crosswind.workloads.answers import many
from crosswind.workloads.workload import Value, Workload

READS = 0.1


class Sets(Workload):
    """add element; read null -> elements."""

    name = "set"
    use = "collections, logs and topics"
    finds = "acknowledged elements that are gone"
    proves = "no acknowledged element is lost; reads may be late"
    methods = frozenset({"add", "members"})
    answers = ("members",)
    write = "add"
    operations = ("add", "read")
    model = "set-full"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._elements = 0
        self._added: set[int] = set()

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        if reads_only or rng.random() < READS:
            return "read", None
        self._elements += 1
        return "add", self._elements

    async def call(self, client: Any, f: str, value: Value) -> Value:
        if f == "read":
            return many("members", await client.members())
        await client.add(value)
        self._added.add(value)
        return value

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", None)]

    def is_complete(self, answer: Value) -> bool:
        return self._added.issubset(answer)
