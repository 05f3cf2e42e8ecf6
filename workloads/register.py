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

# Spare keys have numbers that are this far beyond the first key, so that no run reaches them.
SPARE_KEYS = 10**9


class Registers(Keyed, Deleting):
    """A workload that reads, writes, compare-and-sets and deletes registers.

    Operations: write [key, value]; read [key, null] -> [key, value or null]; cas [key, [expected, new]];
    delete [key, null].
    """

    name = "register"
    use = "a key-value store; needs the simplest client"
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
        self._answer_numbers = count(1)
        self._registers = DrawnRegisters("r", lambda rng: next(values), keys, without)
        self.keys = self._registers.keys
        self._deleted_keys = DeletedKeys(self.keys, lambda rng: next(values))
        self._value_bytes = 0
        self._spare_numbers = count(SPARE_KEYS)

    def vary(self, shape: Shape) -> None:
        super().vary(shape)
        self._value_bytes = shape.value_bytes
        self._registers.misses_empty = True
        self._spare_numbers = count(SPARE_KEYS + shape.first_key)

    @property
    def operations(self) -> tuple[str, ...]:
        return tuple(f for f in ("write", "read", "cas") if f not in self._without)

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        if self.deletes and (operation := self._deleted_keys.draw(rng, reads_only=reads_only)):
            return operation
        return self._registers.draw(rng, reads_only=reads_only, deletes=self.deletes)

    def write_of(self, key: str, rng: Random) -> tuple[str, Value]:
        return self._registers.draw_for(key, "write", rng)

    async def write_spare(self, client: Any) -> Value:
        key = f"r{next(self._spare_numbers)}"
        await client.write(key, self._value_to_send(1))
        return key

    async def has_spare(self, client: Any, spare: Value) -> bool:
        return await client.read(spare) is not None

    async def call(self, client: Any, f: str, value: Value) -> Value:
        try:
            return await self._call(client, f, value)
        except Fail:
            if f != "cas":  # a failed cas may have found another value, and that counts as a use of the key
                self._registers.refused(value[0])
            raise

    async def _call(self, client: Any, f: str, value: Value) -> Value:
        """Run a read, write, delete or cas, whose value is [key, argument], and return the value to record."""
        key, argument = value
        if f == "read":
            read_value = one("read", await client.read(key))
            if self._value_bytes:
                read_value = unpadded(read_value, self._value_bytes)
            self._remember(client, key, read_value)
            return [key, read_value]
        if f == "write":
            await client.write(key, self._value_to_send(argument))
            self._deleted_keys.acknowledged(f, key)
            self._remember(client, key, argument)
            return value
        if f == "delete":
            await client.delete(key)
            self._deleted_keys.acknowledged(f, key)
            self._remember(client, key, None)
            return value

        expected, new = argument
        replaced = await self._cas(client, key, expected, new)
        # A row such as (False,) is a true value, and so would be taken for a success.
        if isinstance(replaced, (tuple, list)) and replaced and not replaced[0]:
            raise wrong_shape("cas", replaced, "True or False; if you have a row, return row[0]")
        if not replaced:
            raise Fail(NOT_REPLACED)  # the reason is unknown: the register need not have held another value
        self._remember(client, key, new)
        return value

    async def _cas(self, client: Any, key: str, expected: Value, new: Value) -> Value:
        client_errors: tuple[type[Exception], ...] = (Fail, *client.uncertain)
        try:
            return await client.cas(key, self._value_to_send(expected), self._value_to_send(new))
        except client_errors:
            raise
        except Exception as error:
            if expected not in self._registers.never_written:
                raise
            # A client may assume that the key exists when a value is expected. That is no reason to end the run.
            self._registers.misses_empty = False
            raise ConnectionError(f"on an empty register: {type(error).__name__}: {error}") from None

    def _value_to_send(self, value: Value) -> Value:
        return padded(value, self._value_bytes) if self._value_bytes and isinstance(value, int) else value

    def _remember(self, client: Any, key: str, value: Value) -> None:
        """Remember the value that a register held.

        If the system reports log indices, they decide which of two answers is newer. Otherwise the later answer wins.
        """
        answer = next(self._answer_numbers)
        self._registers.note(key, value, answer if client.index is None else client.index)
