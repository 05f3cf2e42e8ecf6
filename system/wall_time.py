"""Converts the wall times that a real system reports to the clock of a run. Simulated systems never report any."""

import time


def monotonic_ns_at(wall_time_s: float) -> int:
    """Return what the host's monotonic clock showed at a moment that is given as by `time.time()`."""
    return int(wall_time_s * 1e9) - time.time_ns() + time.monotonic_ns()
