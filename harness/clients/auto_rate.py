"""Adapts the load's rate to what the system can handle (--rate=auto). The load uses only a fraction of one core."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import Any, NamedTuple

from crosswind.clusters.machine.process_tree import descendants
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.defaults import RATE

# The share of one core that the harness and all its child processes may use. Several runs then fit on two cores.
SHARE = 0.35
# Beyond this, a history takes long to judge.
MOST_RATE = 1000.0
EVERY_S = 0.5
# The limits of the factor by which one step changes the rate. The rate falls slowly, since a node that starts uses much
# CPU for a moment.
RISE = 1.6
FALL = 0.85
# If less than this share of the rate succeeds, the system is the limit. Some operations fail in a healthy one, too.
KEEPS_UP = 0.5
# A system is overloaded if most operations time out for this many intervals without a fault. It may never recover,
# since it still works on requests that clients have given up. The rate is then halved, down to LEAST_RATE.
OVERLOADED_AFTER = 5
LEAST_RATE = 5.0

# The positions of utime and stime in /proc/PID/stat, counted from the first field after the command's name.
_CPU_TIME_FIELDS = slice(11, 13)


class AutoRate:
    """Adjusts the rate of a load based on the system's responses and on the CPU usage.

    rate:  the current rate, in operations a second
    usual: the initial rate. The rate falls below it only if the system is overloaded
    """

    def __init__(self, recorder: Recorder, usual: float = RATE) -> None:
        self.rate = self._initial_rate = usual
        self._recorder = recorder
        self._overloaded_intervals = 0  # How many intervals in a row had mostly unknown outcomes.

    def adjust(self, ok_s: float, unknown_s: float, cores: float) -> None:
        """Update the rate from the measurements of the last interval.

        ok_s, unknown_s: the successful operations and the unknown outcomes per second. cores: the CPU usage in cores
        """
        # Count the intervals in which most operations time out although no fault is active. Many such intervals in a
        # row mean that the system is overloaded, and the rate is then halved.
        if self._recorder.faults or ok_s > unknown_s:
            self._overloaded_intervals = 0
        elif unknown_s:
            self._overloaded_intervals += 1
        if self._overloaded_intervals >= OVERLOADED_AFTER:
            self.rate = max(LEAST_RATE, min(self.rate, ok_s + unknown_s) / 2)
            self._overloaded_intervals = 0
            return

        # Otherwise move towards the rate that would cost SHARE of a core, but rise only while the system keeps up.
        system_keeps_up = ok_s >= KEEPS_UP * self.rate
        max_rate = self.rate * RISE if system_keeps_up else self.rate
        if cores:
            affordable_rate = self.rate * max(FALL, SHARE / cores)
        else:
            affordable_rate = MOST_RATE
        target_rate = max(self._initial_rate, min(affordable_rate, MOST_RATE))
        self.rate = min(max_rate, target_rate)

    async def follow(self, stopped: asyncio.Future[Any]) -> None:
        """Adjust the rate until the load is stopped."""
        before = self._sample()
        while not stopped.done():
            await asyncio.wait((stopped,), timeout=EVERY_S)
            after = self._sample()

            interval_s = max(after.time_s - before.time_s, EVERY_S)
            cpu_s = sum(
                max(0.0, total_s - before.cpu_s.get(pid, 0.0)) for pid, total_s in after.cpu_s.items()
            )
            self.adjust(
                (after.ok - before.ok) / interval_s,
                (after.unknown - before.unknown) / interval_s,
                cpu_s / interval_s,
            )
            before = after

    def _sample(self) -> _Sample:
        counts = self._recorder.counts
        return _Sample(time.monotonic(), counts["ok"], counts["info"], _cpu_times())


class _Sample(NamedTuple):
    """The totals of a load at one moment."""

    time_s: float
    ok: int
    unknown: int
    cpu_s: dict[int, float]  # For each pid.


def _cpu_times() -> dict[int, float]:
    """Return the CPU time of this process and of each of its descendants."""
    own_pid = os.getpid()
    return {own_pid: time.process_time(), **{pid: _cpu_s(pid) for pid in descendants(own_pid)}}


def _cpu_s(pid: int) -> float:
    """Return a process' user and system time; 0 if it has ended, or without Linux's /proc."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0.0
    return sum(map(int, fields[_CPU_TIME_FIELDS])) / os.sysconf("SC_CLK_TCK")
