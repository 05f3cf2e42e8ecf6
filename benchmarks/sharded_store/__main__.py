"""Hunts each bug of a sharded store without a hint, and then the correct store.

python -m benchmarks.sharded_store                          # up to 18 minutes
python -m benchmarks.sharded_store phantoms correct --seed 7

A hunt ends at its first failing run. Other flags go to `crosswind hunt`. The runs are kept in build/sharded-store.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path

from benchmarks.raft_store.__main__ import CORRECT, first_failure
from benchmarks.recall import SEEDS
from benchmarks.sharded_store.store import BUG

HERE = Path(__file__).resolve().parent
BUGS = (
    "reads-past-locks",
    "forwards-twice",
    "old-snapshot",
    "early-recovery",
    "forgets-locks",
    "forgets-decisions",
    "trusts-clock",
    "phantoms",
)


def main() -> int:
    names = [*BUGS, CORRECT]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help=f"default: {' '.join(names)}")
    parser.add_argument("--seed", type=int, default=SEEDS[0])
    options, hunt_flags = parser.parse_known_args()
    if not set(options.bugs) <= set(names):
        parser.error(f"expected bugs among: {' '.join(names)}")
    print("| bug | found | after | faults | load |\n|---|---|---|---|---|")
    all_as_expected = True
    for bug in options.bugs or names:
        folder = HERE.parents[1] / "build" / "sharded-store" / f"{bug}-s{options.seed}"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        flags = [f"--system={HERE / 'store.py'}", "--time-limit=2m", f"--seed={options.seed}", *hunt_flags]
        as_expected, row = first_failure(flags, {**os.environ, BUG: bug}, folder, has_bug=bug != CORRECT)
        all_as_expected &= as_expected
        print("|", " | ".join(map(str, [bug, *row])), "|", flush=True)
    return 0 if all_as_expected else 1


if __name__ == "__main__":
    sys.exit(main())
