"""The keys of a workload: which are in use, which are retired, and which were written."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from random import Random

from crosswind.workloads.compact import Keys
from crosswind.workloads.workload import Shape, Value, Workload


class KeySpace:
    """A workload's keys, each made of a prefix and a number.

    A key is retired after `uses` uses, and the key with the next number replaces it.

    live:    the keys in use, the oldest first
    written: all keys for which a write was drawn
    """

    def __init__(self, prefix: str, live: int, uses: int) -> None:
        self._prefix, self._size, self._most_uses = prefix, live, uses
        self.begin_at(0)

    def begin_at(self, first: int) -> None:
        """Number the keys starting at `first`. Call this method before any key is used."""
        self._next = first + self._size
        self.live = [f"{self._prefix}{number}" for number in range(first, self._next)]
        self._uses = dict.fromkeys(self.live, 0)
        self.written = Keys(self._prefix, first)

    def __contains__(self, key: str) -> bool:
        """Return whether a key is in use."""
        return key in self._uses

    def number(self, key: str) -> int:
        return int(key.removeprefix(self._prefix))

    def aside(self) -> str:
        """Return a new key that counts as written, but is never added to the keys in use (`live`)."""
        self.written.add(key := f"{self._prefix}{self._next}")
        self._next += 1
        return key

    def use(self, key: str) -> None:
        """Count a use of a live key."""
        self._uses[key] += 1
        if self._uses[key] == self._most_uses:
            del self._uses[key]
            self.live.remove(key)
            self.live.append(new := f"{self._prefix}{self._next}")
            self._uses[new] = 0
            self._next += 1

    def refund(self, key: str) -> None:
        """Stop counting a use of a key, because the operation was refused.

        Otherwise keys would be retired within seconds while no node serves, and no later read could show what became
        of their values.
        """
        if key in self._uses:
            self._uses[key] -= 1


class Keyed(Workload):
    """A workload whose keys are independent, and can be written and read one by one."""

    has_keys = True
    keys: KeySpace

    def vary(self, shape: Shape) -> None:
        self.keys.begin_at(shape.first_key)

    @abstractmethod
    def write_of(self, key: str, rng: Random) -> tuple[str, Value]:
        """Draw a write to a live key."""

    def read_of(self, key: str) -> tuple[str, Value]:
        return "read", [key, None]

    def key_of(self, write: Value) -> str:
        """Return a key that the operation `write` changes, given the operation's value."""
        return str(write[0])

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [self.read_of(key) for key in self.keys.written]

    def probe(self) -> tuple[str, Value] | None:
        return self.read_of(self.keys.written[0]) if self.keys.written else None
