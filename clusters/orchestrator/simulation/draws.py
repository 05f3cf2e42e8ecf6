"""Random numbers by counter: each depends only on the seed, the consumer, and the number of its earlier
draws.

Removing a fault from a schedule therefore does not change the numbers that others draw, as it would with
one sequential stream.
"""

from __future__ import annotations

from hashlib import blake2b

_MASK = (1 << 64) - 1
_GAMMA = 0x9E3779B97F4A7C15
SCALE = 1 << 16


def key(seed: int, *who: object) -> int:
    """Return a 64-bit key for one consumer of random numbers."""
    text = "/".join(map(str, (seed, *who)))
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "little")


def bits(of: int, count: int) -> int:
    """Return the count-th 64 random bits of a key, by SplitMix64 (Steele, Lea and Flood, 2014)."""
    x = (of + count * _GAMMA) & _MASK
    x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) & _MASK
    return x ^ (x >> 31)


class Draws:
    """One consumer's draws, in order."""

    __slots__ = ("_count", "_key")

    def __init__(self, seed: int, *who: object) -> None:
        self._key = key(seed, *who)
        self._count = 0

    def bits(self) -> int:
        """Draw 64 bits."""
        self._count += 1
        return bits(self._key, self._count)

    def below(self, limit: int) -> int:
        """Draw a whole number from 0 up to but not `limit`."""
        return self.bits() % limit

    def unit(self) -> float:
        """Draw a number from 0 up to but not 1."""
        return (self.bits() >> 11) / (1 << 53)

    def between(self, low: int, high: int) -> int:
        """Draw a whole number, both ends included."""
        self._count += 1
        return low + bits(self._key, self._count) % (high - low + 1)
