"""Decides whether this machine has room for one more cluster.

A cluster uses little CPU during some faults and much more afterwards. So it is not enough that cores are idle now.
The machine must also have enough spare CPU for one more average cluster. This average is the machine's recent CPU
usage, including all other work, divided by the number of clusters.

When a run ends on a busy machine, no new run takes its place. If the machine stalled during a run, fewer clusters run
for a while.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable

from crosswind.clusters.machine.usage import CLUSTER_BYTES, MOST_PER_CORE, Reading, read_machine

# A cluster that has just started shows its needs within this time.
SETTLE_S = 2.5
# So many cores must have been idle for the last moment.
IDLE_CORES = 0.25
MOMENT_S = 1.0
# The cost of a cluster is averaged over the first time. A start costs more than a run, so a usual cost in cores counts
# as if it had been seen for the second.
WINDOW_S = 12.0
USUAL_S = 10.0
USUAL_CORES = 0.5
# Clusters may fill about this share of the cores. Beyond it, elections and restarts take longer, and fewer faults fit.
BUSY_SHARE = 0.9
# After a run that met a stall, the clusters stay fewer for so long.
BACK_OFF_S = 6.0


class Capacity:
    """Decides how many clusters can run on this machine. most: the upper limit, even if the machine is idle"""

    def __init__(self, most: int, read: Callable[[], Reading] = read_machine) -> None:
        self._read = read
        first = read()
        self.most = max(1, min(most, math.floor(MOST_PER_CORE * first.cores)))
        self._limit = self.most
        self._limited_until_s = first.at_s
        # (a reading, the seconds that all clusters had run until then)
        self._readings = deque([(first, 0.0)])
        self._free_at_first = first.free_bytes
        self._settled = 1
        self._peak = 0
        self._grown_s = first.at_s
        self._running = 0

    def has_room(self, running: int) -> bool:
        """Return whether another run may start while `running` runs are active. A single run may always start."""
        readings = self._readings
        now = self._read()
        last, ran_s = readings[-1]
        readings.append((now, ran_s + self._running * (now.at_s - last.at_s)))
        self._running = running
        while now.at_s - readings[1][0].at_s >= WINDOW_S:
            readings.popleft()
        if not running:
            self._free_at_first = now.free_bytes
            return True
        if now.at_s - self._grown_s >= SETTLE_S:
            self._settled = 2 * self._peak
        each_bytes = max(CLUSTER_BYTES, (self._free_at_first - now.free_bytes) / running)
        limit = self._limit if now.at_s < self._limited_until_s else self.most
        return (
            running < min(limit, self.most, self._settled)
            and now.free_bytes >= 2 * each_bytes
            and self._idle_cores() >= IDLE_CORES
            and (running + 0.5) * self._cores_each() <= BUSY_SHARE * now.cores
        )

    def _idle_cores(self) -> float:
        now, _ = self._readings[-1]
        then = next((it for it, _ in reversed(self._readings) if now.at_s - it.at_s >= MOMENT_S), None)
        return now.cores - (now.busy_s - then.busy_s) / (now.at_s - then.at_s) if then else 0.0

    def _cores_each(self) -> float:
        (first, ran_before_s) = self._readings[0]
        (now, ran_s) = self._readings[-1]
        return (now.busy_s - first.busy_s + USUAL_S * USUAL_CORES) / (ran_s - ran_before_s + USUAL_S)

    def note_start(self) -> None:
        """Note that a run has started. The peak number of clusters may at most double within SETTLE_S."""
        self._running += 1
        if self._running > self._peak:
            self._peak = self._running
            self._grown_s = self._readings[-1][0].at_s

    def note_end(self, running: int, *, stalled: bool) -> None:
        """Note that a run has ended. running: how many others go on"""
        if stalled:
            self._limit = running
            self._limited_until_s = self._readings[-1][0].at_s + BACK_OFF_S
