"""Registers that clients read, write, compare-and-set and delete."""

from __future__ import annotations

from collections.abc import Collection
from itertools import count
from random import Random
from typing import Any

from crosswind.checkers.runs.refused_cas import NOT_REPLACED
from crosswind.system.interface import Fail
from crosswind.workloads.answers import one, wrong_shape
from crosswind.workloads.deleted_keys import DeletedKeys
from crosswind.workloads.deleting import Deleting
from crosswind.workloads.drawn_registers import DrawnRegisters
from crosswind.workloads.keyed import Keyed
from crosswind.workloads.padding import padded, unpadded
from crosswind.workloads.workload import Shape, Value

# Spare keys are so far beyond the first key that no run reaches them.
SPARE_KEYS = 10**9


class Registers(Keyed, Deleting):
    """A workload that reads, writes, compare-and-sets and deletes registers.

    Operations: write [key, value]; read [key, null] -> [key, value or null]; cas [key, [expected, new]];
    delete [key, null].
    """

    name = "register"
    use = "a key-value store; needs the least of a client"
    finds = "stale reads, lost writes, deleted keys that come back, and compare-and-sets that replace another value"
    proves = "each key is linearizable"
    checkers: tuple[str, ...] = ("committed-log", "at-most-once", "linearizability")
    methods = frozenset({"read", "write"})
    optional = frozenset({"cas"})
    answers = ("read", "cas")
    threaded = True
    has_large_values = True
    write = "write"
    delete_method = "delete"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._without = without
        values = count(1)
        self._answers = count(1)
        self._registers = DrawnRegisters("r", lambda rng: next(values), keys, without)
        self.keys = self._registers.keys
        self._deleted = DeletedKeys(self.keys, lambda rng: next(values))
        self._value_bytes = 0
        self._spares = count(SPARE_KEYS)

    def vary(self, shape: Shape) -> None:
        super().vary(shape)
        self._value_bytes = shape.value_bytes
        self._registers.misses_empty = True
        self._spares = count(SPARE_KEYS + shape.first_key)

    @property
    def operations(self) -> tuple[str, ...]:
        return tuple(f for f in ("write", "read", "cas") if f not in self._without)

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        if self.deletes and (operation := self._deleted.draw(rng, reads_only=reads_only)):
            return operation
        return self._registers.draw(rng, reads_only=reads_only, deletes=self.deletes)

    def write_of(self, key: str, rng: Random) -> tuple[str, Value]:
        return self._registers.draw_for(key, "write", rng)

    async def write_spare(self, client: Any) -> Value:
        await client.write(key := f"r{next(self._spares)}", self._sent(1))
        return key

    async def has_spare(self, client: Any, spare: Value) -> bool:
        return await client.read(spare) is not None

    async def call(self, client: Any, f: str, value: Value) -> Value:
        try:
            return await self._call(client, f, value)
        except Fail:
            if f != "cas":  # it may have found another value, which counts
                self._registers.refused(value[0])
            raise

    async def _call(self, client: Any, f: str, value: Value) -> Value:
        key, what = value
        if f == "read":
            what = one("read", await client.read(key))
            what = unpadded(what, self._value_bytes) if self._value_bytes else what
            self._note(client, key, what)
            return [key, what]
        if f == "write":
            await client.write(key, self._sent(what))
            self._deleted.acknowledged(f, key)
            self._note(client, key, what)
            return value
        if f == "delete":
            await client.delete(key)
            self._deleted.acknowledged(f, key)
            self._note(client, key, None)
            return value
        replaced = await self._cas(client, key, *what)
        if isinstance(replaced, (tuple, list)) and replaced and not replaced[0]:
            raise wrong_shape("cas", replaced, "True or False; if you have a row, return row[0]")
        if not replaced:
            raise Fail(NOT_REPLACED)  # for whatever reason: it need not have held another value
        self._note(client, key, what[1])
        return value

    async def _cas(self, client: Any, key: str, expected: Value, new: Value) -> Value:
        known: tuple[type[Exception], ...] = (Fail, *client.uncertain)
        try:
            return await client.cas(key, self._sent(expected), self._sent(new))
        except known:
            raise
        except Exception as error:
            if expected not in self._registers.never_written:
                raise
            # A client may count on the key when a value is expected. That is no reason to end the run.
            self._registers.misses_empty = False
            raise ConnectionError(f"on an empty register: {type(error).__name__}: {error}") from None

    def _sent(self, value: Value) -> Value:
        return padded(value, self._value_bytes) if self._value_bytes and isinstance(value, int) else value

    def _note(self, client: Any, key: str, value: Value) -> None:
        """Remember the value that a register held.

        If the system reports log indices, they decide which of two answers is newer. Otherwise the later answer wins.
        """
        answer = next(self._answers)
        self._registers.note(key, value, answer if client.index is None else client.index)
