"""The clock of a run: either the host's real clock, or the virtual clock of a simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Protocol


class Clock(Protocol):
    """The clock of a run. The cluster class's `clock()` creates it; see clusters/machine/clock.py.

    virtual: whether time is simulated, and jumps from one event to the next
    """

    @property
    def virtual(self) -> bool: ...

    def now_ns(self) -> int: ...

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run the coroutine to its end, on an event loop with this clock."""


def now_s() -> float:
    """Return the running loop's time in seconds; for durations and deadlines only."""
    return asyncio.get_running_loop().time()
