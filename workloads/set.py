"""A workload on one set. Clients add elements, remove some of them, and read the whole set."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from random import Random
from typing import Any

from crosswind.system.interface import Fail
from crosswind.workloads.answers import many
from crosswind.workloads.compact import Numbers
from crosswind.workloads.deleting import Deleting
from crosswind.workloads.sessions import Sessions
from crosswind.workloads.workload import Operation, Origin, Value

READS = 0.1
# Reads thin out as the set grows, so that the history grows in step with the run. They may return so many elements
# at first, and so many more for each operation.
FIRST_BUDGET = 30_000
BUDGET_AN_OPERATION = 20
READ_AN_ELEMENT_S = 0.0001  # the time that a final read gets for each element
REMOVES = 0.15
# A client remembers so many elements that it may remove. Half of them may come from one read, which has old ones too.
REMEMBERED = 64


class Sets(Deleting):
    """A workload that adds elements to a set, removes some, and reads the whole set.

    Operations: add element; remove element; read null -> elements.

    A replica may ignore a `remove` if it has not yet received the `add`. So a client removes only elements that it
    has added or read on its present connection.
    """

    name = "set"
    use = "collections, logs and topics"
    finds = "acknowledged elements that are gone, and removed ones that come back"
    proves = "no acknowledged add or remove is lost; reads may be late"
    methods = frozenset({"add", "members"})
    answers = ("members",)
    threaded = True
    write = "add"
    operations = ("add", "read")
    model = "set-full"
    delete_method = "remove"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._elements = 0
        self._added = Numbers()
        self._budget = FIRST_BUDGET
        # elements whose remove was drawn; acknowledged
        self._chosen = Numbers()
        self._removed = Numbers()
        self._removable = Sessions(lambda origin: (deque[int](maxlen=REMEMBERED), ()))
        self._spares: set[int] = set()

    def first(self, client: Any, origin: Origin) -> Operation | None:
        return self._removable.first(client, origin) if self.deletes else None

    def draw_for(self, client: Any, rng: Random, *, reads_only: bool = False) -> Operation:
        if self.deletes and client is not None and not reads_only and rng.random() < REMOVES:
            known = [it for it in self._removable[client] if it in self._added and it not in self._chosen]
            if known:
                self._chosen.add(element := rng.choice(known))
                return "remove", element
        return self.draw(rng, reads_only=reads_only)

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        self._budget += BUDGET_AN_OPERATION
        if (reads_only or rng.random() < READS) and self._budget >= len(self._added):
            self._budget -= len(self._added)
            return "read", None
        self._elements += 1
        return "add", self._elements

    async def write_spare(self, client: Any) -> Value:
        self._elements += 1
        self._spares.add(spare := self._elements)
        await client.add(spare)
        return spare

    async def has_spare(self, client: Any, spare: Value) -> bool:
        return spare in many("members", await client.members())

    async def call(self, client: Any, f: str, value: Value) -> Value:
        if f == "read":
            return await self._read(client)
        if f == "remove":
            await self._remove(client, value)
            return value
        await client.add(value)
        self._added.add(value)
        if self.deletes:
            self._removable[client].append(value)
        self.long_read_s = len(self._added) * READ_AN_ELEMENT_S
        return value

    async def _read(self, client: Any) -> list[Value]:
        cost = len(self._added)
        try:
            members = many("members", await client.members())
        except Fail:  # followers that refuse must not use up the reads
            self._budget += cost
            raise
        if self._spares:
            members = [it for it in members if it not in self._spares]
        if self.deletes:
            step = 1 + 2 * len(members) // REMEMBERED
            self._removable[client].extend(members[self._elements % step :: step])
        return members

    async def _remove(self, client: Any, element: int) -> None:
        self._added.discard(element)
        try:
            await client.remove(element)
        except Fail:
            self._added.add(element)
            raise
        self._removed.add(element)

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", None)]

    def is_foreign(self, answer: Value) -> bool:
        return not all(isinstance(it, int) and 0 < it <= self._elements for it in answer)

    def is_complete(self, answer: Value) -> bool:
        return self._added.issubset(answer) and not (
            self._removed and any(it in self._removed for it in answer)
        )
