"""Decides whether this machine has room for one more cluster.

A cluster uses little CPU during some faults and much more afterwards. So it is not enough that cores are idle now.
The machine must also have enough spare CPU for one more average cluster. This average is the machine's recent CPU
usage, including all other work, divided by the number of clusters.

A cluster that starts, or has no faults, looks cheaper than it is. So at first there is at most one cluster for each
core. Each run with faults that ends without a stall allows one more, and a stall allows fewer.
When a run ends on a busy machine, no new run takes its place.

The default tests are *light*: their clients keep to a low rate, so they cost about the same all the time. Only the
measured usage and the stalls limit their number.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable

from crosswind.clusters.machine.usage import CLUSTER_BYTES, MOST_PER_CORE, Reading, read_machine

# A cluster that has just started shows its needs within this time.
SETTLE_S = 2.5
# Another run starts only if IDLE_CORES cores have been idle for the last MOMENT_S seconds.
IDLE_CORES = 0.25
MOMENT_S = 1.0
# The CPU usage of a cluster is averaged over WINDOW_S. A start costs more than a run, so the average also includes
# a usual usage of USUAL_CORES, as if that had been measured for USUAL_S.
WINDOW_S = 12.0
USUAL_S = 10.0
USUAL_CORES = 0.5
# Clusters may fill about this share of the cores. Beyond it, elections and restarts take longer, and fewer faults fit.
BUSY_SHARE = 0.9
# After a run that met a stall, the limit does not rise for so long. That outlasts the runs which met the same stall.
BACK_OFF_S = 30.0
# So many light runs may share a core. A Raft with slow timers mostly waits.
MAX_LIGHT_PER_CORE = 6


class Capacity:
    """Decides how many clusters can run on this machine.

    most, max_light: the upper limits for usual runs and for light ones, even if the machine is idle
    """

    def __init__(self, most: int, read: Callable[[], Reading] = read_machine) -> None:
        self._read = read
        first_reading = read()
        self.most = max(1, min(most, math.floor(MOST_PER_CORE * first_reading.cores)))
        self.max_light = max(1, min(most, math.floor(MAX_LIGHT_PER_CORE * first_reading.cores)))
        self._light_limit = self.max_light
        self._proven_limit = max(1, math.floor(first_reading.cores))
        self._limited_until_s = first_reading.at_s
        # (a reading, the seconds that all clusters had run until then)
        self._readings = deque([(first_reading, 0.0)])
        self._free_bytes_without_clusters = first_reading.free_bytes
        self._growth_limit = 1
        self._peak = 0
        self._grown_s = first_reading.at_s
        self._running = 0

    def has_room(self, running: int, *, is_urgent: bool = False, is_light: bool = False) -> bool:
        """Return whether another run may start while `running` runs are active. A single run may always start.

        is_urgent: the run needs only free memory, and does not wait for idle cores
        """
        now = self._take_reading(running)
        if not running:
            self._free_bytes_without_clusters = now.free_bytes
            return True

        # The number of clusters may double each time that the newest ones have had SETTLE_S to show their needs.
        if now.at_s - self._grown_s >= SETTLE_S:
            self._growth_limit = 2 * self._peak
        limit = min(self._growth_limit, self._light_limit if is_light else self._proven_limit)
        max_running = self.max_light if is_light else self.most
        bytes_per_cluster = max(CLUSTER_BYTES, (self._free_bytes_without_clusters - now.free_bytes) / running)
        # The free memory must suffice for the new cluster and for a spare one.
        has_memory_for_two = now.free_bytes >= 2 * bytes_per_cluster
        if running >= max_running or not has_memory_for_two:
            return False
        if is_urgent:
            return True
        if running >= limit or self._idle_cores() < IDLE_CORES:
            return False

        # The new cluster counts only as half a cluster, which rounds to the nearest whole number. For example, if
        # there are cores for 2.6 clusters, a third may start. With cores for 2.4 clusters, it may not.
        needed_cores = (running + 0.5) * self._cores_per_cluster()
        return needed_cores <= BUSY_SHARE * now.cores

    def _take_reading(self, running: int) -> Reading:
        """Read the machine's usage, add it to the window of readings, and return it."""
        now = self._read()
        previous, cluster_seconds = self._readings[-1]
        cluster_seconds += self._running * (now.at_s - previous.at_s)
        self._readings.append((now, cluster_seconds))
        self._running = running
        # Drop the oldest reading for as long as the others still span the window.
        while True:
            second_oldest, _ = self._readings[1]
            if now.at_s - second_oldest.at_s < WINDOW_S:
                return now
            self._readings.popleft()

    def _idle_cores(self) -> float:
        now, _ = self._readings[-1]
        for earlier, _ in reversed(self._readings):
            elapsed_s = now.at_s - earlier.at_s
            if elapsed_s >= MOMENT_S:
                return now.cores - (now.busy_s - earlier.busy_s) / elapsed_s
        return 0.0

    def _cores_per_cluster(self) -> float:
        oldest, cluster_seconds_before = self._readings[0]
        now, cluster_seconds = self._readings[-1]
        busy_s = now.busy_s - oldest.busy_s + USUAL_S * USUAL_CORES
        return busy_s / (cluster_seconds - cluster_seconds_before + USUAL_S)

    def note_start(self) -> None:
        """Note that a run has started. The peak number of clusters may at most double within SETTLE_S."""
        self._running += 1
        if self._running > self._peak:
            self._peak = self._running
            self._grown_s = self._readings[-1][0].at_s

    def note_end(self, running: int, *, stalled: bool, had_faults: bool = True) -> None:
        """Note that a run has ended. running: how many others go on"""
        now_s = self._read().at_s
        was_at_limit = running + 1 >= self._proven_limit
        if stalled:
            self._proven_limit = max(1, min(self._proven_limit, running))
            self._light_limit = max(1, min(self._light_limit, running))
            self._limited_until_s = now_s + BACK_OFF_S
        elif now_s >= self._limited_until_s:
            self._light_limit += 1
            if had_faults and was_at_limit:
                self._proven_limit += 1

    def allow_only_one(self) -> None:
        self.most = 1
        self.max_light = 1
