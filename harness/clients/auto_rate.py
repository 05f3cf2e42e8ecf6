"""Adapts the load's rate to what the system can handle (--rate=auto). The load uses only a fraction of one core."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import Any

from crosswind.clusters.machine.process_tree import descendants
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.defaults import RATE

# Of one core, for the harness and all that it has started. Several runs then fit on two cores.
SHARE = 0.35
# Beyond this, a history takes long to judge.
MOST_RATE = 1000.0
EVERY_S = 0.5
# The most that one step multiplies the rate by. It falls slowly, since a node that starts uses much CPU for a moment.
RISE = 1.6
FALL = 0.85
# If less than this share of the rate succeeds, the system is the limit. Some operations fail in a healthy one, too.
KEEPS_UP = 0.5
# A system is overloaded if most operations time out for so many intervals without a fault. It may stay so for good,
# since it still works on requests that clients have given up. Then the rate is halved, down to the least.
OVERLOADED_AFTER = 5
LEAST_RATE = 5.0


class AutoRate:
    """Adjusts the rate of a load based on the system's responses and on the CPU usage.

    rate:  the current rate, in operations a second
    usual: the initial rate. The rate falls below it only if the system is overloaded
    """

    def __init__(self, recorder: Recorder, usual: float = RATE) -> None:
        self.rate = self._usual = usual
        self._recorder = recorder
        self._unanswered = 0  # intervals in a row

    def adjust(self, ok_s: float, unknown_s: float, cores: float) -> None:
        """Update the rate from the measurements of the last interval.

        ok_s, unknown_s: the successful operations and the unknown outcomes per second. cores: the CPU usage in cores
        """
        if self._recorder.faults or ok_s > unknown_s:
            self._unanswered = 0
        elif unknown_s:
            self._unanswered += 1
        if self._unanswered >= OVERLOADED_AFTER:
            self.rate = max(LEAST_RATE, min(self.rate, ok_s + unknown_s) / 2)
            self._unanswered = 0
            return
        most = self.rate * RISE if ok_s >= KEEPS_UP * self.rate else self.rate
        affordable = self.rate * max(FALL, SHARE / cores) if cores else MOST_RATE
        self.rate = min(most, max(self._usual, min(affordable, MOST_RATE)))

    async def follow(self, stopped: asyncio.Future[Any]) -> None:
        """Adjust the rate until the load is stopped."""
        then_s = time.monotonic()
        counts = self._counts()
        used = _used()
        while not stopped.done():
            await asyncio.wait((stopped,), timeout=EVERY_S)
            now_s = time.monotonic()
            now_counts = self._counts()
            now_used = _used()
            length_s = max(now_s - then_s, EVERY_S)
            ok_s, unknown_s = ((now - then) / length_s for now, then in zip(now_counts, counts, strict=True))
            cpu_s = sum(max(0.0, total_s - used.get(pid, 0.0)) for pid, total_s in now_used.items())
            self.adjust(ok_s, unknown_s, cpu_s / length_s)
            then_s = now_s
            counts = now_counts
            used = now_used

    def _counts(self) -> tuple[int, int]:
        return self._recorder.counts["ok"], self._recorder.counts["info"]


def _used() -> dict[int, float]:
    """Return the CPU time of this process and of each of its descendants."""
    own = os.getpid()
    return {own: time.process_time(), **{pid: _cpu_s(pid) for pid in descendants(own)}}


def _cpu_s(pid: int) -> float:
    """Return a process' user and system time; 0 if it has ended, or without Linux's /proc."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0.0
    return sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")
