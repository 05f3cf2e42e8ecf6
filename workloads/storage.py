"""A workload in which workers put, get and conditionally put objects. Each object is a register holding an ETag."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any, Literal

from crosswind.system.interface import Fail
from crosswind.system.orchestrator.object_requests import (
    GetObject,
    ObjectAnswer,
    ObjectRequest,
    PutObject,
    ReplaceObject,
    expected_etag,
)
from crosswind.workloads.append import Lists
from crosswind.workloads.drawn_registers import DrawnRegisters
from crosswind.workloads.workload import Value, Workload

# (weight, smallest, largest) in bytes: stores keep small and large objects in different ways.
SIZES_BYTES = ((70, 1, 4096), (27, 4097, 65_536), (3, 262_144, 262_144))


class Objects(Workload):
    """A workload that treats each stored object as a register whose value is its ETag.

    Operations: write [key, etag]; read [key, null] -> [key, etag or null]; cas [key, [expected etag or null, etag]].

    The `etag` of a write is the ETag that the store must compute for the written body. The store may answer with a
    different ETag, or return a body whose hash does not match its ETag. In both cases, the operation is recorded with a
    value that no client wrote.
    """

    name = "storage"
    use = "the object store of the orchestrator"
    finds = "stale reads, lost writes, and conditional puts that replace another object"
    proves = "each object is linearizable"
    checkers: tuple[str, ...] = ("linearizability",)
    methods = frozenset({"submit"})
    write = "write"
    operations = ("write", "read", "cas")
    role = "worker"
    beside: type[Workload] | None = Lists
    needs: frozenset[str] = frozenset({"minio"})

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._numbers = count(1)
        self._answer_numbers = count(1)
        self._puts_by_etag: dict[str, PutObject] = {}  # their keys are filled in when they are sent
        self._objects = DrawnRegisters("o", self._draw_object, keys)

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        return self._objects.draw(rng, reads_only=reads_only)

    async def call(self, client: Any, f: str, value: Value) -> Value:
        answer = await client.submit(self.request(f, value))
        outcome, completion = self.outcome(f, value, answer)
        if outcome == "fail":
            raise Fail("mismatch")
        return completion

    def request(self, f: str, value: Value) -> ObjectRequest:
        key, argument = value
        if f == "read":
            return GetObject(key)
        if f == "write":
            return replace(self._puts_by_etag[argument], key=key)
        expected, new = argument
        put = self._puts_by_etag[new]
        return ReplaceObject(key, expected, put.number, put.size_bytes)

    def outcome(self, f: str, value: Value, answer: ObjectAnswer) -> tuple[Literal["ok", "fail"], Value]:
        key, argument = value
        if f != "read" and answer.etag is None:
            return "fail", value
        self._objects.note(key, answer.etag, next(self._answer_numbers))
        if f == "cas":
            expected, _new = argument
            return "ok", [key, [expected, answer.etag]]
        if f == "read" and answer.etag != answer.md5:
            return "ok", [key, f"torn {answer.etag}, with a body of {answer.md5}"]
        return "ok", [key, answer.etag]

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("read", [key, None]) for key in self._objects.written]

    def _draw_object(self, rng: Random) -> str:
        _, smallest, largest = rng.choices(SIZES_BYTES, [weight for weight, *_ in SIZES_BYTES])[0]
        put = PutObject("", next(self._numbers), rng.randint(smallest, largest))
        etag = expected_etag(put)
        self._puts_by_etag[etag] = put
        return etag
