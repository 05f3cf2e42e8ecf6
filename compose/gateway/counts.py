"""Counts what the gateway has done to one link's packets. The counts are the evidence that a fault took effect."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field, fields

from compose.gateway.shape import NS_PER_MS, NS_PER_S, Fate

RECENT_PACKETS = 20
RECENT_NS = 2 * NS_PER_S


@dataclass(slots=True)
class Counts:
    """The packet counters of one link.

    `packets` and `bytes` count all arrivals. `dropped` includes `overflowed`: the packets for which there was no room.
    """

    packets: int = 0
    bytes: int = 0
    dropped: int = 0
    overflowed: int = 0
    duplicated: int = 0
    reordered: int = 0  # packets that another one overtook
    corrupted: int = 0
    queued: int = 0

    def count(self, fate: Fate, size_bytes: int) -> None:
        self.packets += 1
        self.bytes += size_bytes
        if fate.copies == 0:
            self.dropped += 1
        if fate.overflowed:
            self.overflowed += 1
        if fate.copies > 1:
            self.duplicated += 1
        if fate.queued:
            self.queued += 1
        self.reordered += fate.overtaken


@dataclass(slots=True)
class Dwell:
    """Measures how long the gateway holds a link's packets.

    It includes only the packets that arrived after the link's disturbances last changed.
    """

    _since_ns: int = 0
    _recent: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=RECENT_PACKETS))

    def restart(self, now_ns: int) -> None:
        self._since_ns = now_ns
        self._recent.clear()

    def add(self, arrived_ns: int, left_ns: int) -> None:
        if arrived_ns >= self._since_ns:
            self._recent.append((left_ns, left_ns - arrived_ns))

    def mean_ms(self, now_ns: int) -> float | None:
        """Return the mean time for which recent packets were held, or None if there are none.

        This covers up to RECENT_PACKETS packets that left within the last RECENT_NS.
        """
        held_ns = [held_ns for left_ns, held_ns in self._recent if now_ns - left_ns <= RECENT_NS]
        return round(sum(held_ns) / len(held_ns) / NS_PER_MS, 3) if held_ns else None


_NAMES = tuple(counter.name for counter in fields(Counts))


def as_json(counts: Counts, dwell: Dwell, now_ns: int) -> dict[str, object]:
    # Not dataclasses.asdict(), which is slow: packets wait meanwhile.
    return {name: getattr(counts, name) for name in _NAMES} | {"dwell_ms": dwell.mean_ms(now_ns)}
