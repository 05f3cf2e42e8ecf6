"""Hunts each safety bug of the orchestrator through a user's class, and then the correct code.

python -m benchmarks.black_box                            # about 40 minutes
python -m benchmarks.black_box any-log correct --seed 7

A hunt ends at its first failing run. Other flags go to `crosswind hunt`. The runs are kept in build/black-box.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path

from benchmarks.black_box.store import MUTANT
from benchmarks.raft_store.__main__ import CORRECT, first_failure
from benchmarks.recall import SEEDS
from crosswind.system.orchestrator.mutants import MUTANTS

HERE = Path(__file__).resolve().parent
# These bugs cost availability or bandwidth. They lose no data, and give no wrong answer.
LIVENESS_BUGS = {
    "strict-vote",
    "deaf-candidate",
    "fixed-timeout",
    "leads-alone",
    "deaf-leader",
    "disloyal-voter",
    "match-goes-back",
    "window-leaks",
    "deaf-to-heartbeats",
    "snapshot-once",
    "snapshot-flood",
    "snapshot-stops-timer",
}
SAFETY_BUGS = [
    name for name, mutant in MUTANTS.items() if name not in LIVENESS_BUGS and not mutant.only_simulated
]
FLAGS = (f"--system={HERE / 'store.py'}", "--time-limit=3m")
# A hunt damages files only on request, and these two bugs need that.
WITH_BIT_ROT = {"no-checksum", "empty-start", CORRECT}


def main() -> int:
    names = [*SAFETY_BUGS, CORRECT]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help=f"default: {' '.join(names)}")
    parser.add_argument("--seed", type=int, default=SEEDS[0])
    options, hunt_flags = parser.parse_known_args()
    if not set(options.bugs) <= set(names):
        parser.error(f"expected bugs among: {' '.join(names)}")

    print("| bug | found | after | faults | load |\n|---|---|---|---|---|")
    all_as_expected = True
    for bug in options.bugs or names:
        folder = HERE.parents[1] / "build" / "black-box" / f"{bug}-s{options.seed}"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        env = {**os.environ, MUTANT: "" if bug == CORRECT else bug}
        flags = [*FLAGS, f"--seed={options.seed}", *hunt_flags]
        if bug in WITH_BIT_ROT:
            flags.append("--include=bit-rot")
        as_expected, row = first_failure(flags, env, folder, has_bug=bug != CORRECT)
        all_as_expected &= as_expected
        print("|", " | ".join(map(str, [bug, *row])), "|", flush=True)
    return 0 if all_as_expected else 1


if __name__ == "__main__":
    sys.exit(main())
