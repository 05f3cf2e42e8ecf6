"""Decides what happens to each packet from one site to another, based on the active disturbances (network faults).

This module does no I/O and reads no clock. Callers pass times in nanoseconds of any monotonic clock.
Each disturbance of each pair of sites has its own random generator, `Random(f"{seed}/{pair}/{harm}")`.
So its random choices do not depend on which other disturbances are active.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Iterable, Mapping
from random import Random
from typing import NamedTuple

NS_PER_MS = 1_000_000
NS_PER_S = 1_000_000_000

# The largest value of each disturbance. Probabilities end at 1; delays are one way, on top of the base.
HARMS = {
    "delay_ms": 60_000.0,
    "jitter_ms": 60_000.0,
    "loss": 1.0,
    "duplicate": 1.0,
    "reorder": 1.0,
    "corrupt": 1.0,
    "rate_bytes_s": 1e9,
}
SLOWEST_BYTES_S = 1.0

# A packet that would wait longer than this for the rate is dropped: the queue of a link is not endless.
LONGEST_QUEUE_NS = NS_PER_S
# How long a reordered packet is held back for others to overtake it: long enough for sparse traffic, too.
HELD_BACK_NS = (5 * NS_PER_MS, 50 * NS_PER_MS)


class Fate(NamedTuple):
    """What happens to one packet."""

    due_ns: int
    copies: int = 1  # 0: it is dropped
    corrupt: float | None = None  # where in the payload a bit flips, 0 to 1
    queued: bool = False  # it waits for the rate
    overflowed: bool = False  # dropped because too much waited for the rate already
    overtaken: int = 0  # how many packets, held back before, it overtakes


class Shape:
    """The disturbances that are active on the pair `name`, such as "cp-aws-1->cp-gcp-1".

    The one-way delay `base_ns` and its jitter `jitter_ns` always apply.
    """

    def __init__(self, name: str, seed: str, base_ns: int, jitter_ns: int = 0) -> None:
        self._stream_name = f"{seed}/{name}"
        self._streams: dict[str, Random] = {}
        self._base_ns = base_ns
        self._base_jitter_ns = jitter_ns
        self._in_force: dict[str, float] = {}
        # When the rate limit lets the next packet start.
        self._free_ns = 0
        self._last_due_ns = 0
        # The sorted due times of the reordered packets that no packet has overtaken yet.
        self._held_back_ns: list[int] = []
        self._apply_settings()

    @property
    def in_force(self) -> Mapping[str, float]:
        return self._in_force

    def shape(self, how: Mapping[str, float]) -> None:
        """Add the disturbances in `how` (see checked()). A probability or delay of 0 removes that disturbance."""
        self._in_force = {name: value for name, value in (self._in_force | dict(how)).items() if value}
        self._apply_settings()

    def unshape(self, which: Iterable[str]) -> None:
        self._in_force = {name: value for name, value in self._in_force.items() if name not in set(which)}
        self._apply_settings()

    def fate(self, now_ns: int, size_bytes: int) -> Fate:
        """Decide when the packet that arrives now is due, and whether it is dropped, duplicated or corrupted.

        This must be called for each packet of the link, in order of arrival.
        """
        # Without faults and jitter, the packet only gets the fixed delay.
        if not self._in_force and not self._jitter_ns:
            return Fate(self._in_order(now_ns + self._delay_ns))
        if self._happens("loss"):
            return Fate(now_ns, copies=0)

        # Under a rate limit, the packet waits for those before it, and then takes time according to its size.
        queued = False
        sent_ns = now_ns
        if rate_bytes_s := self._in_force.get("rate_bytes_s"):
            start_ns = max(now_ns, self._free_ns)
            if start_ns - now_ns > LONGEST_QUEUE_NS:
                return Fate(now_ns, copies=0, overflowed=True)
            queued = start_ns > now_ns
            sent_ns = start_ns + int(size_bytes * NS_PER_S / rate_bytes_s)
            self._free_ns = sent_ns

        due_ns = sent_ns + self._drawn_delay_ns()
        if self._happens("reorder"):
            # The packet is held back, so that later ones can overtake it.
            due_ns = max(due_ns, self._last_due_ns) + self._stream("reorder").randint(*HELD_BACK_NS)
            overtaken = self._count_overtaken(now_ns, due_ns)
            insort(self._held_back_ns, due_ns)
        else:
            due_ns = self._in_order(due_ns)
            overtaken = self._count_overtaken(now_ns, due_ns)
        # `corrupt` is a number in [0, 1) that selects the bit to flip, or None for an intact packet.
        return Fate(
            due_ns,
            copies=2 if self._happens("duplicate") else 1,
            corrupt=self._stream("corrupt").random() if self._happens("corrupt") else None,
            queued=queued,
            overtaken=overtaken,
        )

    def _apply_settings(self) -> None:
        """Compute the delays from the settings. New packets may overtake those that earlier settings hold back."""
        self._delay_ns = self._base_ns + round(self._in_force.get("delay_ms", 0) * NS_PER_MS)
        self._jitter_ns = self._base_jitter_ns + round(self._in_force.get("jitter_ms", 0) * NS_PER_MS)
        self._free_ns = 0
        self._last_due_ns = 0
        self._held_back_ns = []

    def _drawn_delay_ns(self) -> int:
        if not self._jitter_ns:
            return self._delay_ns
        return max(0, self._delay_ns + self._stream("jitter").randint(-self._jitter_ns, self._jitter_ns))

    def _in_order(self, due_ns: int) -> int:
        """Return when a packet is due. Jitter alone never reorders packets: a faster one waits for earlier ones."""
        self._last_due_ns = max(due_ns, self._last_due_ns)
        return self._last_due_ns

    def _count_overtaken(self, now_ns: int, due_ns: int) -> int:
        """Return how many held-back packets a packet overtakes. Forget them, so that each is counted once."""
        if not self._held_back_ns:
            return 0
        # Packets that were due by now have left already, and cannot be overtaken any more.
        del self._held_back_ns[: bisect_right(self._held_back_ns, now_ns)]
        first_later = bisect_right(self._held_back_ns, due_ns)
        overtaken = len(self._held_back_ns) - first_later
        del self._held_back_ns[first_later:]
        return overtaken

    def _happens(self, disturbance: str) -> bool:
        probability = self._in_force.get(disturbance)
        return probability is not None and self._stream(disturbance).random() < probability

    def _stream(self, disturbance: str) -> Random:
        if disturbance not in self._streams:
            self._streams[disturbance] = Random(f"{self._stream_name}/{disturbance}")
        return self._streams[disturbance]


def check_names(names: Iterable[object]) -> None:
    """Raise ValueError, in one line, for an unknown disturbance."""
    for name in names:
        if not isinstance(name, str) or name not in HARMS:
            raise ValueError(f"unknown disturbance {name!r}; expected one of {', '.join(HARMS)}")


def checked(how: Mapping[str, object]) -> dict[str, float]:
    """Return `how` if all names are known and all values in range. Raises ValueError, in one line."""
    check_names(how)
    return {name: _checked(name, value) for name, value in how.items()}


def _checked(name: str, value: object) -> float:
    minimum = SLOWEST_BYTES_S if name == "rate_bytes_s" else 0.0
    maximum = HARMS[name]
    if isinstance(value, int | float) and not isinstance(value, bool) and minimum <= value <= maximum:
        return float(value)
    raise ValueError(f"{name} is {value!r}; expected a number from {minimum:g} to {maximum:g}")
