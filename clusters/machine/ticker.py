"""Measures how late this host runs timers and syncs: `python -m crosswind.clusters.machine.ticker FILE`.

The ticker is a separate process, so that it measures the host and not its caller. It sleeps 5 ms at a time.
Another thread syncs a small file 10 times a second, which may take 20 ms on a healthy disk. For each sleep
or sync that ended more than 5 ms late, the ticker writes a JSON line [time_ns, lag_ns] to FILE: the end time
(CLOCK_MONOTONIC) and the delay. The periods of several lines may overlap.

A busy host wakes a sleeping process quickly, but makes a CPU-bound process wait, such as a starting node. So the
ticker also measures how long the cluster's processes were runnable but had no CPU (Linux only).

The supervisor, which forwards all messages between nodes, logs its own delays (`time_this_loop`).
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from pathlib import Path
from typing import TextIO

from crosswind.clusters.machine.process_tree import children

PERIOD_NS = 5_000_000
REPORTED_LAG_NS = 5_000_000
# A timer of an event loop costs several times the CPU of a sleep (benchmarks/scenarios/cpu.py), so it runs less often.
LOOP_PERIOD_NS = 25_000_000
SYNC_PERIOD_S = 0.1
NORMAL_SYNC_NS = 20_000_000
LOOK_NS = 250_000_000
# A process that has waited less of this time for a CPU is not held up.
NORMAL_WAIT_NS = 50_000_000


def main(path: Path) -> None:
    """Append a line to the file `path` for each late timer, slow sync and long wait for a CPU, until killed."""
    # Each sleep is measured from the previous reading of the clock, so that no delay falls between two measurements.
    # The first reading is taken before the file is created, for the same reason.
    now_ns = time.monotonic_ns()
    with path.open("a", buffering=1) as file, path.with_suffix(".probe").open("wb", buffering=0) as probe:
        threading.Thread(target=_time_syncs, args=(probe.fileno(), file), daemon=True).start()
        waits_ns = _cpu_waits_ns()
        sampled_ns = now_ns
        while True:
            time.sleep(PERIOD_NS / 1e9)
            now_ns = _report(file, now_ns + PERIOD_NS)
            if now_ns - sampled_ns < LOOK_NS:
                continue

            # The longest time that any node has waited for a CPU since the last sample counts as lag too.
            previous_waits_ns = waits_ns
            waits_ns = _cpu_waits_ns()
            new_waits_ns = (wait_ns - previous_waits_ns.get(pid, 0) for pid, wait_ns in waits_ns.items())
            max_wait_ns = max(new_waits_ns, default=0)
            if max_wait_ns > NORMAL_WAIT_NS:
                # The kernel adds a wait to its total only when the wait ends, so the wait may have begun before the
                # last sample. Report at most the time since that sample.
                lag_ns = min(max_wait_ns, now_ns - sampled_ns)
                file.write(f"[{now_ns}, {lag_ns}]\n")
            sampled_ns = now_ns


async def time_this_loop(path: Path, now_ns: int) -> None:
    """Log how late this process' event loop runs timers, until cancelled. `now_ns` is CLOCK_MONOTONIC at the call."""
    import asyncio  # The ticker's own process starts twice as fast without it.

    with path.open("a", buffering=1) as file:
        while True:
            began_ns = now_ns
            await asyncio.sleep(LOOP_PERIOD_NS / 1e9)
            now_ns = time.monotonic_ns()
            if now_ns - began_ns > LOOP_PERIOD_NS + REPORTED_LAG_NS:
                # The stall may have begun at any time of the sleep. Counting from its start also makes up for the
                # short stalls that fall between two timers.
                _report(file, began_ns + PERIOD_NS)


def _cpu_waits_ns() -> dict[str, int]:
    """Return {pid: total time spent waiting for a CPU} for each node's main process. Only its main thread counts."""
    waits_ns = {}
    with contextlib.suppress(OSError):  # not on Linux
        # The supervisor's children are reapers (reaper.py), and one of them is our parent.
        _, _, reaper_stat = Path(f"/proc/{os.getppid()}/stat").read_text().rpartition(")")
        _state, reaper_parent, *_ = reaper_stat.split()
        for reaper in children(int(reaper_parent)):
            for pid in children(reaper):
                with contextlib.suppress(OSError):  # it has ended
                    # The first number is the time on a CPU, and the second is the time spent waiting for one.
                    waits_ns[str(pid)] = int(Path(f"/proc/{pid}/schedstat").read_text().split()[1])
    return waits_ns


def _time_syncs(probe_fd: int, file: TextIO) -> None:
    """Sync a file repeatedly, and report slow syncs as lag, because a follower answers only after a sync.

    Only the time above NORMAL_SYNC_NS counts. Otherwise even a healthy disk would extend every time limit.
    """
    while True:
        began_ns = time.monotonic_ns()
        os.pwrite(probe_fd, began_ns.to_bytes(8, "little"), 0)
        os.fsync(probe_fd)
        _report(file, began_ns + NORMAL_SYNC_NS)
        time.sleep(SYNC_PERIOD_S)


def _report(file: TextIO, due_ns: int) -> int:
    """Log the delay since `due_ns` if it exceeds REPORTED_LAG_NS. Return the current time in ns."""
    now_ns = time.monotonic_ns()
    if now_ns - due_ns > REPORTED_LAG_NS:
        file.write(f"[{now_ns}, {now_ns - due_ns}]\n")
    return now_ns


if __name__ == "__main__":
    main(Path(sys.argv[1]))
