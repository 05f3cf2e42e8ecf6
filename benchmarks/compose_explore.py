"""Measure what exploring a Compose file costs: `make bench-compose` (a minute; nothing else should run).

The stack is examples/stack without its bugs: PostgreSQL, Redis, a migration, an API and a worker, on stand-ins for
the official images. Printed: median and worst. Exits with 1 if a median misses its target.
"""

from __future__ import annotations

import http.client
import os
import re
import statistics
import sys
import tempfile
import time
import warnings
from contextlib import chdir
from itertools import pairwise
from pathlib import Path

import crosswind
from crosswind.clusters.container import holders
from crosswind.harness.scripted import App
from tests.systems.compose.images import stand_in

FRESH_CLUSTERS = 4
FRESH_CLUSTER_S = 4.0
TRIAL_S = 0.3


class Shop:
    compose = Path(__file__).resolve().parents[1] / "examples" / "stack" / "compose.yml"


def clusters_s() -> list[float]:
    """Return the time until the first cluster is ready, and from the last use of each to the readiness of the next."""
    ready_s = [time.monotonic()]
    for _ in range(1 + FRESH_CLUSTERS):
        with crosswind.start(Shop):
            ready_s.append(time.monotonic())
    return [after - before for before, after in pairwise(ready_s)]


def trials_s(faults: str, only: str) -> list[float]:
    """Explore the shop, and return what each trial costs beyond running its scenario.

    A trial runs the scenario twice, with the fault and after it, so the time of two fault-free runs is subtracted.

    only: a regular expression that selects the trials
    """
    scenario_times_s: list[float] = []

    def order(app: App, key: str) -> None:
        began_s = time.monotonic()
        api = http.client.HTTPConnection(app.address("api"), timeout=5)
        try:
            api.request("POST", f"/orders/{key}")
            api.getresponse()
        except OSError:
            pass
        api.close()
        scenario_times_s.append(time.monotonic() - began_s)

    with warnings.catch_warnings(action="ignore"):  # `only` leaves trials out
        result = crosswind.explore(Shop, order, faults, only=re.compile(only))
    # The first three runs come before the trials, and have no fault.
    fault_free_s = min(scenario_times_s[:3])
    return [trial.seconds - 2 * fault_free_s for trial in result.trials]


def show(what: str, seconds: list[float], target_s: float | None = None) -> bool:
    """Print one line, and return whether the median meets the target."""
    median_s = statistics.median(seconds)
    target = f"  (target: {target_s:g} s)" if target_s else ""
    print(f"{what:<44} {median_s:5.2f} s, worst {max(seconds):5.2f} s  (n = {len(seconds)}){target}")
    return target_s is None or median_s <= target_s


def main() -> int:
    """Time clusters and trials of a Compose file, and return 1 if a target is missed."""
    os.environ.update(
        {f"{image.upper()}_IMAGE": stand_in(image) for image in ("postgres", "redis", "python")}, FIXED="True"
    )
    # Holders are the pause containers that own the services' networks. They are kept from one cluster to the next,
    # and removed when the block ends.
    with tempfile.TemporaryDirectory() as reports, chdir(reports), holders.keeping():
        first_s, *fresh_s = clusters_s()
        lost_s = trials_s("lose-request,lose-reply,close", "client -> api|api -> db: INSERT")
        crashes_s = trials_s("crash", "api -> db: INSERT")
        ended_s = time.monotonic()
    targets_met = [
        show("the first cluster", [first_s]),
        show("a fresh cluster, with the end of the last", fresh_s, FRESH_CLUSTER_S),
        show("a trial that loses a message, on top", lost_s, TRIAL_S),
        show("a trial with a crash, on top", crashes_s),
        show("removing the holders", [time.monotonic() - ended_s]),
    ]
    return 0 if all(targets_met) else 1


if __name__ == "__main__":
    sys.exit(main())
