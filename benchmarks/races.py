"""Measures `explore(…, "race")` beside plain stress, on the examples in examples/races. Run it on an idle machine.

    python -m benchmarks.races [--stress-s 10] [CASE…]

Trials a second are those of the correct twin, with up to two switches, from the start of the first trial to the end of
the last. The time to the first failure leaves out the start of the servers, the warm-up and the confirmation.
frontrun, if it is installed, runs the statements of the coupon without the HTTP service.
Exits with 1 if the coupon's trials are slower than the target.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib
import io
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import crosswind
from benchmarks.stress import PlainApp, failures, plain_app

EXAMPLES = Path(__file__).resolve().parents[1] / "examples" / "races"
FRONTRUN = Path(__file__).resolve().parent / "peers" / "frontrun_coupon.py"
TARGET_TRIALS_S = 20

Scenario = Callable[[Any, str], None]


@dataclass(frozen=True)
class Case:
    """A race in the examples.

    broken, twin: a system and its scenario
    failure_text: a part of the message with which the broken one fails
    start: starts the case's programs for stress
    """

    broken: tuple[Any, Scenario]
    twin: tuple[Any, Scenario]
    failure_text: str
    start: Callable[[PlainApp], None] = lambda app: None


def environment(app: PlainApp) -> dict[str, object]:
    return {"PYTHONPATH": EXAMPLES, "DATABASE": f"postgresql://postgres@{app.address('db')}"}


def start_api(app: PlainApp) -> None:
    api = app.address("api")
    env = environment(app) | {"HOST": api.host, "PORT": api.port, "LOCKS": False}
    app.start([sys.executable, "-m", "coupons"], env)
    app.wait_for("api")


def start_worker(app: PlainApp) -> None:
    command = importlib.import_module("test_job").WORKER.format(redis=app.address("redis"))
    app.start([sys.executable, "-m", *command.split()], environment(app))
    with importlib.import_module("test_cache").cache_at(app.address("redis")) as broker:
        app.eventually(lambda: broker.info("clients")["blocked_clients"])


def cases() -> dict[str, Case]:
    """Return each example of a race, with its broken version, its correct twin, and the text of its failure."""
    sys.path.append(str(EXAMPLES))
    coupon, cache, job = (importlib.import_module(f"test_{name}") for name in ("coupon", "cache", "job"))
    return {
        "coupon": Case(
            (coupon.Shop(locks=False), coupon.redeem_twice),
            (coupon.Shop(locks=True), coupon.redeem_twice),
            "'yes', 'yes'",
            start_api,
        ),
        "cache": Case(
            (cache.Catalogue, cache.read_during_a_change),
            (cache.Catalogue, cache.read_with_a_lock),
            "old price",
        ),
        "job": Case(
            (job.Site, job.sign_up), (job.Site, job.sign_up_and_then_enqueue), "no such user", start_worker
        ),
    }


def time_exploration(system: Any, scenario: Scenario, failure_text: str = "") -> tuple[int, float]:
    """Explore races, and return the number of trials and their seconds.

    failure_text: if given, the exploration must fail with this text; otherwise it must pass
    """
    runs: list[tuple[float, float]] = []

    def timed(app: Any, key: str) -> None:
        began_s = time.monotonic()
        try:
            scenario(app, key)
        finally:
            runs.append((began_s, time.monotonic()))

    with contextlib.redirect_stdout(io.StringIO()):
        try:
            result = crosswind.explore(system, timed, "race")
        except crosswind.ExplorationFailed as failed:
            if not failure_text or failure_text not in str(failed):
                raise
            result = failed.result
    assert bool(result.failures) == bool(failure_text), "the race was not found"
    trials = len(result.trials)
    # The first run only warms up, so the trials are the runs 1 to `trials`.
    trials_began_s, _ = runs[1]
    _, trials_ended_s = runs[trials]
    return trials, trials_ended_s - trials_began_s


def stress_summary(case: Case, for_s: float) -> str:
    """Repeat the broken scenario for `for_s` seconds without forcing any order, and describe how often it failed."""
    common = importlib.import_module("common")
    first_failure = "no failure"
    with plain_app() as app:
        with common.connect(app.address("db")) as db:
            db.execute(common.TABLES)
        case.start(app)
        began_s = time.monotonic()
        runs = 0
        failed_runs = 0
        _, broken_scenario = case.broken
        for has_failed in failures(app, broken_scenario, case.failure_text, for_s):
            runs += 1
            if has_failed:
                failed_runs += 1
                if failed_runs == 1:
                    first_failure = f"first failure in run {runs}, after {time.monotonic() - began_s:.2f} s"
        rate = runs / (time.monotonic() - began_s)
        return f"{rate:6.1f} runs/s;   {first_failure}; {failed_runs} of {runs} runs failed"


def under_frontrun() -> str:
    """Return what frontrun finds in the coupon's statements."""
    if not shutil.which("frontrun"):
        return "is not installed: pip install frontrun==0.7.0 psycopg2-binary"
    common = importlib.import_module("common")
    with plain_app() as app:
        with common.connect(app.address("db")) as db:
            db.execute(common.TABLES)
        command = ["frontrun", sys.executable, str(FRONTRUN), str(environment(app)["DATABASE"])]
        return subprocess.run(
            command, stdout=subprocess.PIPE, text=True, check=True, timeout=120
        ).stdout.rstrip()


def main() -> int:
    cases_by_name = cases()
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "names", nargs="*", metavar="CASE", help=f"of {', '.join(cases_by_name)}; by default all"
    )
    parser.add_argument("--stress-s", type=float, default=10, help="how long to stress each case")
    options = parser.parse_args()
    unknown_names = set(options.names) - cases_by_name.keys()
    if unknown_names:
        parser.error(f"there is no case {unknown_names.pop()}; there are {', '.join(cases_by_name)}")

    print(
        f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}; target: {TARGET_TRIALS_S} trials/s for the coupon"
    )
    is_slow = False
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        for name in options.names or cases_by_name:
            case = cases_by_name[name]
            trials_to_failure, time_to_failure_s = time_exploration(*case.broken, case.failure_text)
            trials, trials_s = time_exploration(*case.twin)
            is_slow |= name == "coupon" and trials / trials_s < TARGET_TRIALS_S
            print(
                f"{name:7} explore {trials / trials_s:6.1f} trials/s; first failure in trial {trials_to_failure},"
                f" after {time_to_failure_s:.2f} s; the twin passed {trials} trials"
            )
            print(f"{name:7} stress  {stress_summary(case, options.stress_s)}", flush=True)
            if name == "coupon":
                print(f"{name:7} frontrun {under_frontrun()}", flush=True)
    return int(is_slow)


if __name__ == "__main__":
    sys.exit(main())
