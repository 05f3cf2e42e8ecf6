"""Identifiers that the system makes: no two are the same."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from typing import Any

from crosswind.workloads.answers import plain
from crosswind.workloads.workload import Value, Workload


class UniqueIds(Workload):
    """A workload that asks the system for new identifiers.

    Operations: generate null -> identifier.
    """

    name = "unique-ids"
    use = "sequences and id generators"
    finds = "an id that is given out twice"
    proves = "all ids are different"
    methods = frozenset({"new_id"})
    answers = ("new_id",)
    threaded = True
    write = "generate"
    operations = ("generate",)
    model = "unique-ids"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None: ...

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        return "generate", None

    async def call(self, client: Any, f: str, value: Value) -> Value:
        return plain(await client.new_id())

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return []
