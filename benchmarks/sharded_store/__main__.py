"""Hunts each bug of a sharded store without a hint, and then the correct store.

python -m benchmarks.sharded_store                          # up to 18 minutes
python -m benchmarks.sharded_store phantoms correct --seed 7

A hunt ends at its first failing run. Other flags go to `crosswind hunt`. The runs are kept in build/sharded-store.
"""

from __future__ import annotations

import sys
from pathlib import Path

from benchmarks.planted_bugs import hunt_each_bug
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
    return hunt_each_bug(
        "sharded-store",
        __doc__,
        BUGS,
        flags_for=lambda bug: [f"--system={HERE / 'store.py'}", "--time-limit=2m"],
        env_for=lambda bug: {BUG: bug},
    )


if __name__ == "__main__":
    sys.exit(main())
