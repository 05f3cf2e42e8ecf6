"""Reads how many cores and how much memory this process may use, and how busy they are."""

from __future__ import annotations

import contextlib
import os
import time
from dataclasses import dataclass
from pathlib import Path

import psutil

# How many clusters may share a core.
MOST_PER_CORE = 2
# Free memory must suffice for two more clusters, each at least of this size.
CLUSTER_BYTES = 400_000_000
CGROUP = Path("/sys/fs/cgroup")


@dataclass(frozen=True, slots=True)
class Reading:
    """A sample of CPU and memory use. `busy_s` is the CPU time used so far on the cores available to this process."""

    at_s: float
    cores: float
    busy_s: float
    free_bytes: float


def read_machine(cgroup: Path = CGROUP) -> Reading:
    """Measure CPU and memory use. Count only what this process' CPU affinity and container limits allow it to use."""
    times = psutil.cpu_times(percpu=True)
    usable_cpus = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else range(len(times))
    cpus = [cpu._asdict() for number, cpu in enumerate(times) if number in usable_cpus]
    if not cpus:  # None of the usable CPUs is listed, so count the first listed one in their place.
        cpus = [times[0]._asdict()]
    uncounted = ("idle", "iowait", "guest", "guest_nice")  # a guest's time is also in `user` and `nice`
    busy_s = sum(spent_s for cpu in cpus for state, spent_s in cpu.items() if state not in uncounted)
    cores = float(len(cpus))
    free_bytes = float(psutil.virtual_memory().available)

    # A container's limits may be lower. Without a limit, its file says "max", which raises ValueError.
    with contextlib.suppress(OSError, ValueError):
        quota, period = map(int, (cgroup / "cpu.max").read_text().split())
        if quota / period < cores:
            busy_s = _counters(cgroup / "cpu.stat")["usage_usec"] / 1e6
            cores = quota / period
    with contextlib.suppress(OSError, ValueError):
        limit_bytes = int((cgroup / "memory.max").read_text())
        used_bytes = int((cgroup / "memory.current").read_text())
        reclaimable_bytes = _counters(cgroup / "memory.stat").get("inactive_file", 0)
        free_bytes = min(free_bytes, limit_bytes - used_bytes + reclaimable_bytes)
    return Reading(time.monotonic(), cores, busy_s, free_bytes)


def _counters(file: Path) -> dict[str, int]:
    return {name: int(value) for name, value in map(str.split, file.read_text().splitlines())}
