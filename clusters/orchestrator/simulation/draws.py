"""Counter-based random numbers.

Each number depends only on the seed, the consumer, and how many numbers that consumer has drawn before. So removing a
fault from a schedule does not change the numbers of other consumers, as it would with a single shared generator.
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
    """Return the 64 random bits at position `count` for the key `of`. Uses SplitMix64 (Steele, Lea and Flood, 2014)."""
    x = (of + count * _GAMMA) & _MASK
    x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) & _MASK
    return x ^ (x >> 31)


class Draws:
    """The sequence of random numbers of one consumer."""

    __slots__ = ("_count", "_key")

    def __init__(self, seed: int, *who: object) -> None:
        self._key = key(seed, *who)
        self._count = 0

    def bits(self) -> int:
        """Draw 64 bits."""
        self._count += 1
        return bits(self._key, self._count)

    def below(self, limit: int) -> int:
        """Return a random integer N such that 0 <= N < limit."""
        return self.bits() % limit

    def unit(self) -> float:
        """Return a random float X such that 0 <= X < 1."""
        return (self.bits() >> 11) / (1 << 53)

    def between(self, low: int, high: int) -> int:
        """Return a random integer N such that low <= N <= high."""
        self._count += 1
        return low + bits(self._key, self._count) % (high - low + 1)
