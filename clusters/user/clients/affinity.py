"""Pins the client threads to one CPU core while the GIL is their bottleneck.

The GIL lets only one thread run at a time. On several cores, each hand-over of the GIL wakes another core, whose cache
is cold. Threads are not pinned if they mostly wait, or if they compute in parallel without holding the GIL.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import time
from collections.abc import Iterable

SAMPLE_S = 0.25
# The range of CPU usage, in cores, that shows a GIL-bound process.
# It exceeds 1, because system calls run without the GIL.
GIL_BOUND = (0.9, 1.3)
# Pinned threads are released below this usage. The load has then eased, or another program wants the same core.
STAYS_PINNED = 0.7


class Affinity:
    """Manages the CPU affinity of the client threads of one load. It has an effect only on Linux."""

    def __init__(self) -> None:
        self._allowed_cores = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()
        self._pinned_cores: set[int] = set()
        self._wall_s = time.monotonic()
        self._cpu_s = time.process_time()

    def adjust(self, threads: Iterable[int]) -> None:
        """Pin the threads to one core if the recent CPU usage shows that the GIL limits them, or else unpin them.

        threads: their native ids
        """
        wall_s = time.monotonic()
        if len(self._allowed_cores) < 2 or wall_s < self._wall_s + SAMPLE_S:
            return
        cpu_s = time.process_time()
        busy_cores = (cpu_s - self._cpu_s) / (wall_s - self._wall_s)
        self._wall_s = wall_s
        self._cpu_s = cpu_s

        min_cores, max_cores = GIL_BOUND
        if self._pinned_cores:  # Pinned threads stay pinned down to a lower usage.
            min_cores = STAYS_PINNED
        if not min_cores <= busy_cores <= max_cores:
            self.release()
            return
        if not self._pinned_cores:
            current_core = ctypes.CDLL(None).sched_getcpu()
            self._pinned_cores = {current_core} & self._allowed_cores
        for thread in threads:
            with contextlib.suppress(OSError):  # it has ended, or a sandbox forbids this
                os.sched_setaffinity(thread, self._pinned_cores)

    def release(self) -> None:
        """Let the pinned threads use all cores again, including the threads that have inherited the pinning."""
        pinned_cores = self._pinned_cores
        if not pinned_cores:
            return
        self._pinned_cores = set()
        for thread in map(int, os.listdir("/proc/self/task")):  # noqa: PTH208
            with contextlib.suppress(OSError):
                if os.sched_getaffinity(thread) == pinned_cores:
                    os.sched_setaffinity(thread, self._allowed_cores)
