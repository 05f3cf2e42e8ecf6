"""Measures what each run of a passing trial of `crosswind.explore` costs on top of its scenario. Needs redis-server.

    python benchmarks/explore.py

A trial runs the scenario twice. The cost is the pause after each of these runs.
It also times a search in which every trial fails in one way, beside its correct twin. Exits with 1 above a target.
"""

from __future__ import annotations

import contextlib
import io
import itertools
import os
import statistics
import sys
import tempfile
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind
from crosswind.harness.scripted import App

TARGET_S = 0.2
TARGET_RATIO = 1.5
WRITES = 30


class Store:
    roles = {"db": crosswind.Redis()}


def costs_s(fault: str) -> list[float]:
    """Explore a correct scenario, and return the cost of each run of a trial."""
    runs: list[tuple[float, float]] = []

    def write(app: App, key: str) -> None:
        began_s = time.monotonic()
        with redis.Redis(app.address("db").host, retry=Retry(NoBackoff(), 3), socket_timeout=0.3) as db:
            assert all(db.set(f"{key}-{n}", n) for n in range(WRITES))
        runs.append((began_s, time.monotonic()))

    with contextlib.redirect_stdout(io.StringIO()):
        result = crosswind.explore(Store, write, fault, repeats=WRITES)
    assert result.complete
    # The scenario runs three times before the trials, and twice in each trial. A run's cost is the time from its end to
    # the start of the next run.
    trial_runs = runs[3 : 3 + 2 * len(result.trials)]
    return [next_start_s - end_s for (_, end_s), (next_start_s, _) in itertools.pairwise(trial_runs)]


def search_s(*, has_bug: bool) -> float:
    """Return the time of a whole search. With the bug, each retry counts twice."""

    def write(app: App, key: str) -> None:
        keys = [f"{key}-{n}" for n in range(WRITES)]
        with redis.Redis(app.address("db").host, retry=Retry(NoBackoff(), 3)) as db:
            for counter in keys:
                if has_bug:
                    db.incr(counter, 1)
                else:
                    db.set(counter, 1)
            assert db.mget(keys) == [b"1"] * WRITES

    began_s = time.monotonic()
    failures = 0
    with contextlib.redirect_stdout(io.StringIO()):
        try:
            crosswind.explore(Store, write, "lose-reply", repeats=WRITES)
        except crosswind.ExplorationFailed as error:
            failures = len(error.result.failures)
    assert failures == (WRITES if has_bug else 0)
    return time.monotonic() - began_s


def main() -> int:
    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}; target: under {TARGET_S} s")
    medians = []
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        for fault in ("lose-request", "lose-reply", "hang", "late-reply", "error-reply"):
            costs = costs_s(fault)
            medians.append(statistics.median(costs))
            print(f"{fault:12} {len(costs)} runs: median {medians[-1]:.3f} s, most {max(costs):.3f} s")
        broken_s = search_s(has_bug=True)
        twin_s = search_s(has_bug=False)
    print(
        f"{WRITES} equal failures: {broken_s:.1f} s; their twin: {twin_s:.1f} s; ratio {broken_s / twin_s:.2f}"
    )
    return int(max(medians) >= TARGET_S or broken_s > TARGET_RATIO * twin_s)


if __name__ == "__main__":
    sys.exit(main())
