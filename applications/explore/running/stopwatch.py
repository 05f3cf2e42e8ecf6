"""Measures where the time of a search goes."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

# The seconds of the current search by activity, and the activity under way.
_current: ContextVar[tuple[dict[str, float], str] | None] = ContextVar("stopwatch", default=None)


@contextmanager
def timed(activity: str, seconds: dict[str, float] | None = None) -> Iterator[None]:
    """Count the time of a block or a function for an activity, less that of the timed blocks within it.

    seconds: where to add the times up. Only the outermost block gives it; without one, nothing is counted
    """
    outer_activity = ""
    if seconds is None:
        seconds, outer_activity = _current.get() or ({}, "")
    seconds.setdefault(activity, 0.0)
    started_s = time.monotonic()
    token = _current.set((seconds, activity))
    try:
        yield
    finally:
        _current.reset(token)
        elapsed_s = time.monotonic() - started_s
        seconds[activity] += elapsed_s
        if outer_activity:
            seconds[outer_activity] -= elapsed_s
