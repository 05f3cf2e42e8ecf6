"""Counts how often each word occurs. Words are separated by white space."""

from collections import Counter
from collections.abc import Iterable


def map_lines(file: str, lines: list[str]) -> Iterable[tuple[str, int]]:
    return Counter(" ".join(lines).split()).items()


def reduce(word: str, counts: Iterable[int]) -> int:
    return sum(counts)


combine = reduce
