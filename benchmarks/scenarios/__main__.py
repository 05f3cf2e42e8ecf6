"""Runs each scenario on a store with the bug that it is written for, and counts the runs that fail.

python -m benchmarks.scenarios                       # ten runs for each bug; needs Go
python -m benchmarks.scenarios figure-eight --twins      # the same store without that bug
python -m benchmarks.scenarios --nemesis=partition   # another fault, for comparison
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from benchmarks.scenarios.bugs import BUGS, build
from crosswind.reports.terminal.text import ONE_SCENARIO_S


def run_once(system: Path, nemesis: str, seed: int) -> str:
    """Run the command as a user does. Return the kind of the first violation, or else the verdict."""
    arguments = [f"--system={system.name}", "--workload=register", f"--nemesis={nemesis}", f"--seed={seed}"]
    command = [sys.executable, "-m", "crosswind", "run", *arguments, f"--time-limit={ONE_SCENARIO_S}"]
    subprocess.run(command, cwd=system.parent, capture_output=True, check=False)
    results = json.loads((system.parent / "reports/runs/latest/results.json").read_text())
    anomalies = [anomaly for verdict in results["verdicts"] for anomaly in verdict["anomalies"]]
    if anomalies:
        return f"FAIL {min(anomalies, key=lambda anomaly: anomaly['time_ns'] or 0)['kind']}"
    return "PASS" if results["valid"] == "yes" else str(results["valid"]).upper()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("scenarios", nargs="*", help="run only the bugs of these scenarios")
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--twins", action="store_true", help="leave the bugs out")
    parser.add_argument("--nemesis", help="use this fault in place of each bug's scenario")
    flags = parser.parse_args()

    for bug in BUGS:
        if flags.scenarios and bug.scenario not in flags.scenarios:
            continue
        with tempfile.TemporaryDirectory() as scratch:
            system = build(Path(scratch, "store"), bug.twin if flags.twins else [*bug.twin, *bug.edits])
            nemesis = flags.nemesis or f"raft-{bug.scenario}"
            outcomes = Counter[str]()
            longest_s = 0.0
            for seed in range(1, flags.runs + 1):
                started_s = time.monotonic()
                outcomes[run_once(system, nemesis, seed)] += 1
                longest_s = max(longest_s, time.monotonic() - started_s)
        counts = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
        print(f"{bug.scenario}: {counts}; at most {longest_s:.0f} s each", flush=True)


if __name__ == "__main__":
    main()
