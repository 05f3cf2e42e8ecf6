"""A queue workload: each enqueued element should be dequeued once. The queue is drained at the end."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random
from types import MappingProxyType
from typing import Any

from crosswind.system.interface import Fail
from crosswind.workloads.answers import one
from crosswind.workloads.compact import Numbers
from crosswind.workloads.workload import Unfinished, Value, Workload

ENQUEUES = 0.5  # the share of operations that enqueue
# A drain ends after this many deliveries for each element, since a broken queue may never become empty.
MAX_DELIVERIES = 20


class Queues(Workload):
    """A workload that enqueues and dequeues elements, and drains the queue at the end.

    Operations: enqueue element; dequeue null -> element or null; drain null -> elements.
    """

    name = "queue"
    use = "job and message queues"
    finds = "elements that are lost, or come out twice"
    proves = "what went in came out once, in any order"
    methods = frozenset({"enqueue", "dequeue"})
    answers = ("dequeue",)
    threaded = True
    reads_consume = True
    write = "enqueue"
    operations = ("enqueue", "dequeue")
    model = "total-queue"
    model_options = MappingProxyType({"auto_ack": True})  # a client has an element only if its answer arrives

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._last_element = 0
        self._enqueued = Numbers()
        self._dequeued = Numbers()

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        if reads_only or rng.random() >= ENQUEUES:
            return "dequeue", None
        self._last_element += 1
        return "enqueue", self._last_element

    async def call(self, client: Any, f: str, value: Value) -> Value:
        if f == "enqueue":
            await client.enqueue(value)
            self._enqueued.add(value)
            return value
        if f == "dequeue":
            return await self._dequeue(client)
        return await self._drain(client)

    async def _drain(self, client: Any) -> list[Value]:
        """Dequeue until the queue is empty. Raises Unfinished if an error comes after some elements have arrived."""
        drained: list[Value] = []
        client_errors: tuple[type[Exception], ...] = (Fail, *client.uncertain)
        try:
            # The elements are numbered, so `_last_element` is their count. The limit stops a queue that never empties.
            while len(drained) <= MAX_DELIVERIES * self._last_element:
                element = await self._dequeue(client)
                if element is None:
                    break
                drained.append(element)
        except client_errors as error:
            if not drained:
                raise
            raise Unfinished(f"after {len(drained)} elements: {error}", drained) from None
        return drained

    async def _dequeue(self, client: Any) -> Value:
        element = one("dequeue", await client.dequeue())
        if isinstance(element, int) and (element in self._enqueued or 0 < element <= self._last_element):
            self._dequeued.add(element)
        return element

    def first_reads(self) -> Sequence[tuple[str, Value]]:
        return [("dequeue", None)]

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("drain", None)]

    def probe(self) -> tuple[str, Value]:
        return "dequeue", None

    def is_complete(self, answer: Value) -> bool:
        return self._enqueued.issubset(self._dequeued)
