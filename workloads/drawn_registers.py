"""Generates random reads, writes and compare-and-sets for register workloads with values of any type."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from random import Random

from crosswind.workloads.compact import Keys, Numbers
from crosswind.workloads.keyed import KeySpace
from crosswind.workloads.workload import Value

LIVE_REGISTERS = 5
# A register is retired after this many operations, since a long history of one register is hard to check.
OPERATIONS_A_REGISTER = 60
WEIGHTS = {"read": 35, "write": 25, "cas": 40}
# The share of compare-and-sets that expect what was last seen there; the others expect something older.
EXPECTS_LATEST = 0.85
# The share of compare-and-sets on an empty register that expect a value, if `misses_empty` is set.
EXPECTS_A_VALUE = 0.5
# The share of operations that delete, on registers with an odd number. The other registers are never deleted, since a
# delete with an unknown outcome would excuse a lost value.
DELETE_SHARE = 0.08


@dataclass(slots=True)
class _Register:
    """What the workload knows about a register in use.

    recent_values: the values that the register held recently, the latest last. None stands for an empty register
    seen_at:       the logical time at which the latest value was seen
    """

    recent_values: list[Value]
    seen_at: int


_UNSEEN = _Register([None], 0)


class DrawnRegisters:
    """A source of random operations on a set of registers.

    prefix:  the start of each register's name
    make:    a function that returns a new value, unique in a run
    keys:    how many registers are in use at a time; None for the default
    without: operations that are never drawn

    misses_empty:  whether some compare-and-sets on an empty register expect a value, so that they must fail
    never_written: the values that those compare-and-sets expect. They must be numbers
    """

    def __init__(
        self,
        prefix: str,
        make: Callable[[Random], Value],
        keys: int | None,
        without: Collection[str] = (),
    ) -> None:
        """Start without any register in use.

        prefix:  what the keys of the registers begin with
        make:    draws a new value to write
        keys:    how many registers are in use at a time; None for the default
        without: the operations that must not be drawn, such as "cas"
        """
        # Each operation is listed as often as its weight says, so that a draw needs only a random index.
        self._weighted_operations: list[str] = []
        for f, weight in WEIGHTS.items():
            if f not in without:
                self._weighted_operations += [f] * weight
        self._new_value = make
        self.keys = KeySpace(prefix, LIVE_REGISTERS if keys is None else keys, OPERATIONS_A_REGISTER)
        # If `misses_empty` is set, a cas on an empty register sometimes expects a new value, and so must fail.
        # `never_written` collects those values.
        self.misses_empty = False
        self.never_written = Numbers()
        self._registers: dict[str, _Register] = {}

    @property
    def written(self) -> Keys:
        """Return the names of the written registers, in order of their first write."""
        return self.keys.written

    def draw(self, rng: Random, *, reads_only: bool = False, deletes: bool = False) -> tuple[str, Value]:
        """Draw the next operation.

        It is one of: write [key, value]; read [key, null]; cas [key, [expected, new]]; delete [key, null].
        """
        key = rng.choice(self.keys.live)
        f = (
            "read"
            if reads_only
            else self._weighted_operations[int(rng.random() * len(self._weighted_operations))]
        )
        if deletes and not reads_only and self.keys.number(key) % 2 == 1 and rng.random() < DELETE_SHARE:
            f = "delete"
        return self.draw_for(key, f, rng)

    def draw_for(self, key: str, f: str, rng: Random) -> tuple[str, Value]:
        """Return an operation of type `f` on the register `key`, with random arguments. The register must be in use."""
        recent_values = self._registers.get(key, _UNSEEN).recent_values
        self.keys.use(key)
        if key not in self.keys:  # this use has retired the register
            self._registers.pop(key, None)
        if f in ("read", "delete"):
            return f, [key, None]

        new_value = self._new_value(rng)
        self.written.add(key)
        if f == "write":
            return f, [key, new_value]

        # The operation is a cas. Usually it expects the latest value, so that it can succeed. Sometimes it is meant to
        # fail, so that a wrong success would show. It then expects an older value or, if the register is empty, a value
        # that was never written.
        latest_value = recent_values[-1]
        if self.misses_empty and latest_value is None and rng.random() < EXPECTS_A_VALUE:
            expected = self._new_value(rng)
            self.never_written.add(expected)
        elif rng.random() < EXPECTS_LATEST:
            expected = latest_value
        else:
            expected = rng.choice(recent_values)
        return f, [key, [expected, new_value]]

    def note(self, key: str, value: Value, at: int) -> None:
        """Record that the register held `value` at the logical time `at`, unless a more recent value is known."""
        register = self._registers.get(key, _UNSEEN)
        if key in self.keys and at >= register.seen_at:
            self._registers[key] = _Register([*register.recent_values[-3:], value], at)

    def refused(self, key: str) -> None:
        """Decrement the key's use count, because an operation on the key was refused."""
        self.keys.refund(key)
