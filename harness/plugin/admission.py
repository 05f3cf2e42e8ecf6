"""Lets a default test begin only while the cores have room for another cluster.

A cluster's timers and clients do not slow down on a full machine. They time out and try again, which costs still more
CPU. How much a cluster needs depends on the system and on the test, so no fixed number of workers avoids that.
"""

from __future__ import annotations

import contextlib
import fcntl
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from crosswind.clusters.machine.usage import read_machine

# A cluster of small nodes needs about this much. Less gives a shorter command, until the machine is full too often
# (benchmarks/scenarios).
_CORES_PER_CLUSTER = 0.4
# Two starts are at least this far apart, so that the first shows in the measurement for the second.
_SAMPLE_S = 0.6


def measure_idle_cores() -> float:
    before = read_machine()
    time.sleep(_SAMPLE_S)
    after = read_machine()
    return after.cores - (after.busy_s - before.busy_s) / (after.at_s - before.at_s)


@contextlib.contextmanager
def admitted(shared: Path, idle_cores: Callable[[], float] = measure_idle_cores) -> Iterator[None]:
    """Wait until there is room, or until no other test runs. shared: the folder that all workers share"""
    with contextlib.ExitStack() as stack:
        with _locked(shared / "admission", fcntl.LOCK_EX):
            while _is_locked(shared / "running") and idle_cores() < _CORES_PER_CLUSTER:
                pass
            stack.enter_context(_locked(shared / "running", fcntl.LOCK_SH))
        yield


@contextlib.contextmanager
def _locked(path: Path, operation: int) -> Iterator[None]:
    with path.open("a") as file:
        fcntl.flock(file, operation)
        try:
            yield
        finally:
            # A process that a run has forked may still have the file open.
            fcntl.flock(file, fcntl.LOCK_UN)


def _is_locked(path: Path) -> bool:
    try:
        with _locked(path, fcntl.LOCK_EX | fcntl.LOCK_NB):
            return False
    except BlockingIOError:
        return True
