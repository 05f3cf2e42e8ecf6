"""Measures what a passing race costs without assertions, beside its two requests in series. Run it on an idle machine.

    python -m benchmarks.race_cost [--work-ms 0 100 500]

A correct service on PostgreSQL is recorded with two edits and a sign-up, and its races are explored for a time.
The cost of a trial is the time from the end of the recording to the end of the search, divided by the trials. So it has
its share of all learning, resets and waits. The requests in series are timed by the service, in the recording.
Exits with 1 if a trial takes more than twice the time of its two requests, plus 0.3 s.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

SERVICE = Path(__file__).resolve().parent / "race_cost_service.py"
TARGET_FACTOR = 2.0
TARGET_EXTRA_S = 0.3
# The activities of a search that come before its first case.
_BEFORE_THE_CASES = ("starts", "recording")

APP = """
roles.db = "postgres"
roles.api = {{ port = 18000, run = "exec $PYTHON {service} {work_s}" }}
"""
# The recorder delays each reply, so the service itself says how long the request took.
REQUESTS = "for path in name/ann town/bern users/bob; do curl -fsS -X POST -w 'took %header{took}\\n' $URL/$path; done"


@dataclass(frozen=True)
class Cost:
    """The result of one exploration. series_s: the time of two median requests, one after the other"""

    trials: int
    series_s: float
    seconds_of: dict[str, float]

    @property
    def trial_s(self) -> float:
        return sum(self.seconds_of.values()) / self.trials

    @property
    def target_s(self) -> float:
        return TARGET_FACTOR * self.series_s + TARGET_EXTRA_S


def measure(work_s: float, time_limit: str) -> Cost:
    """Explore the races of a service whose requests each work for this time."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        app = APP.format(service=SERVICE, work_s=work_s)
        (folder / "app.toml").write_text(app)
        crosswind = Path(sys.executable).with_name("crosswind")
        flags = ["--faults=race", "--seed=1", f"--time-limit={time_limit}"]
        command = [str(crosswind), "explore", "app.toml", *flags, "--", REQUESTS]
        run = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        if run.returncode:
            sys.exit(f"the correct service did not pass:\n{run.stdout}{run.stderr}")
        [report] = folder.glob("reports/explorations/*/exploration.json")
        result = json.loads(report.read_text())
        requests_s = [float(seconds) for seconds in re.findall(r"^took ([\d.]+)$", run.stdout, re.MULTILINE)]

    seconds_of = {
        activity: seconds
        for activity, seconds in result["seconds_of"].items()
        if activity not in _BEFORE_THE_CASES
    }
    # An order that did not repeat has shown nothing, so it counts only with its time.
    passed_trials = sum(trial["outcome"] == "ok" for trial in result["trials"])
    return Cost(passed_trials, 2 * statistics.median(requests_s), seconds_of)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--work-ms", type=int, nargs="+", default=[0, 100, 500], help="the work of each request"
    )
    parser.add_argument("--time-limit", default="60s", help="of each exploration")
    options = parser.parse_args()

    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
    print("   work  trials  in series  a trial   target  ratio  a trial's time")
    is_slow = False
    for work_ms in options.work_ms:
        cost = measure(work_ms / 1000, options.time_limit)
        is_slow |= cost.trial_s > cost.target_s
        parts = sorted(cost.seconds_of.items(), key=lambda part: -part[1])
        shares = ", ".join(f"{activity} {seconds / cost.trials:.2f}" for activity, seconds in parts)
        print(
            f"{work_ms:4} ms {cost.trials:7} {cost.series_s:8.2f} s {cost.trial_s:6.2f} s {cost.target_s:6.2f} s"
            f" {cost.trial_s / cost.target_s:6.2f}  {shares}",
            flush=True,
        )
    return int(is_slow)


if __name__ == "__main__":
    sys.exit(main())
