"""Compact sets of numbers and keys, which workloads keep for a whole run."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from itertools import compress, count


class Numbers:
    """A compact set of non-negative integers, for values that a workload counts up from 0."""

    def __init__(self) -> None:
        self._flags = bytearray()  # one byte for each number: 1 if the number is in the set
        self._size = 0

    def add(self, number: int) -> None:
        if number >= len(self._flags):
            self._flags.extend(bytes(number + 1 - len(self._flags)))
        if not self._flags[number]:
            self._flags[number] = 1
            self._size += 1

    def discard(self, number: int) -> None:
        if number in self:
            self._flags[number] = 0
            self._size -= 1

    def __contains__(self, number: object) -> bool:
        return isinstance(number, int) and 0 <= number < len(self._flags) and self._flags[number] == 1

    def __iter__(self) -> Iterator[int]:
        return compress(count(), self._flags)

    def __len__(self) -> int:
        return self._size

    def issubset(self, values: Iterable[object]) -> bool:
        missing = self._flags.copy()
        end = len(self._flags)
        for value in values:
            if isinstance(value, int) and 0 <= value < end:
                missing[value] = 0
        return 1 not in missing


class Keys:
    """An insertion-ordered set of keys. Each key is `prefix` followed by a number that is at least `first`."""

    def __init__(self, prefix: str, first: int = 0) -> None:
        self._prefix = prefix
        self._first = first
        self._numbers = Numbers()
        self._order = array("I")

    def add(self, key: str) -> None:
        number = int(key.removeprefix(self._prefix)) - self._first
        if number not in self._numbers:
            self._numbers.add(number)
            self._order.append(number)

    def __iter__(self) -> Iterator[str]:
        return (f"{self._prefix}{self._first + number}" for number in self._order)

    def __getitem__(self, index: int) -> str:
        return f"{self._prefix}{self._first + self._order[index]}"

    def __len__(self) -> int:
        return len(self._order)
