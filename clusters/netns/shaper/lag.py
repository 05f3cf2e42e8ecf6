"""Measures how late the shaper runs. Containers may wait for a CPU while the host's ticker does not."""

from __future__ import annotations

import asyncio
import time

_PERIOD_NS = 25_000_000
_REPORTED_LAG_NS = 5_000_000


class LagMeter:
    """A timer on the running loop, which notes each time that it fires late."""

    def __init__(self) -> None:
        self._stalls: list[tuple[int, int]] = []
        self._tick(time.monotonic_ns())

    def take(self) -> list[tuple[int, int]]:
        """Return (its end, its length) in nanoseconds for each stall since the last call."""
        stalls = self._stalls
        self._stalls = []
        return stalls

    def _tick(self, due_ns: int) -> None:
        now_ns = time.monotonic_ns()
        if now_ns - due_ns > _REPORTED_LAG_NS:
            self._stalls.append((now_ns, now_ns - due_ns))
        asyncio.get_running_loop().call_later(_PERIOD_NS / 1e9, self._tick, now_ns + _PERIOD_NS)
