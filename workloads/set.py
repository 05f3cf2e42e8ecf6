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

READS = 0.1  # the share of operations that read, while the budget allows it
# Reads become rarer as the set grows, so that the history grows only linearly with the run. Together, they may return
# FIRST_BUDGET elements, plus BUDGET_AN_OPERATION for each operation.
FIRST_BUDGET = 30_000
BUDGET_AN_OPERATION = 20
READ_AN_ELEMENT_S = 0.0001  # the time that a final read gets for each element
REMOVE_SHARE = 0.15
# A client remembers this many elements that it may remove. Half of them may come from one read, which has old ones too.
MAX_REMOVABLE = 64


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
        self._last_element = 0
        self._added = Numbers()
        self._read_budget = FIRST_BUDGET
        self._drawn_for_removal = Numbers()
        self._removed = Numbers()  # the elements whose remove was acknowledged
        self._removable = Sessions(lambda origin: (deque[int](maxlen=MAX_REMOVABLE), ()))
        self._spares: set[int] = set()

    def first(self, client: Any, origin: Origin) -> Operation | None:
        return self._removable.first(client, origin) if self.deletes else None

    def draw_for(self, client: Any, rng: Random, *, reads_only: bool = False) -> Operation:
        if self.deletes and client is not None and not reads_only and rng.random() < REMOVE_SHARE:
            candidates = [
                element
                for element in self._removable[client]
                if element in self._added and element not in self._drawn_for_removal
            ]
            if candidates:
                element = rng.choice(candidates)
                self._drawn_for_removal.add(element)
                return "remove", element
        return self.draw(rng, reads_only=reads_only)

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        self._read_budget += BUDGET_AN_OPERATION
        if (reads_only or rng.random() < READS) and self._read_budget >= len(self._added):
            self._read_budget -= len(self._added)
            return "read", None
        self._last_element += 1
        return "add", self._last_element

    async def write_spare(self, client: Any) -> Value:
        self._last_element += 1
        spare = self._last_element
        self._spares.add(spare)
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
        """Return the set's members, and note some of them as elements that this client may remove later."""
        # The cost of a read is the size of the set. `draw` has already subtracted that cost from `_read_budget`.
        cost = len(self._added)
        try:
            members = many("members", await client.members())
        except Fail:  # a read that is refused, for example by a follower, must not use up the budget
            self._read_budget += cost
            raise
        # The spare elements only served to test the client's `remove`, and must not appear in the history.
        if self._spares:
            members = [element for element in members if element not in self._spares]
        if self.deletes:
            # Remember an evenly spaced sample of the members. Its first element varies from read to read.
            stride = 1 + 2 * len(members) // MAX_REMOVABLE
            start = self._last_element % stride
            self._removable[client].extend(members[start::stride])
        return members

    async def _remove(self, client: Any, element: int) -> None:
        self._added.discard(element)
        try:
            await client.remove(element)
        except Fail:
            self._added.add(element)
            raise
        self._removed.add(element)

    def first_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", None)]

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", None)]

    def is_foreign(self, answer: Value) -> bool:
        return not all(isinstance(element, int) and 0 < element <= self._last_element for element in answer)

    def is_complete(self, answer: Value) -> bool:
        if not self._added.issubset(answer):
            return False
        return not (self._removed and any(element in self._removed for element in answer))
