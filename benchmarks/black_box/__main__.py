"""Hunts each safety bug of the orchestrator through a user's class, and then the correct code.

python -m benchmarks.black_box                            # about 40 minutes
python -m benchmarks.black_box any-log correct --seed 7

A hunt ends at its first failing run. Other flags go to `crosswind hunt`. The runs are kept in build/black-box.
"""

from __future__ import annotations

import sys
from pathlib import Path

from benchmarks.black_box.store import MUTANT
from benchmarks.planted_bugs import CORRECT, hunt_each_bug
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
    "early-heartbeat",
}
SAFETY_BUGS = [
    name for name, mutant in MUTANTS.items() if name not in LIVENESS_BUGS and not mutant.only_simulated
]
FLAGS = (f"--system={HERE / 'store.py'}", "--time-limit=3m")
# A hunt damages files only on request, and these two bugs need that.
WITH_BIT_ROT = {"no-checksum", "empty-start", CORRECT}


def main() -> int:
    return hunt_each_bug(
        "black-box",
        __doc__,
        SAFETY_BUGS,
        flags_for=lambda bug: [*FLAGS, "--include=bit-rot"] if bug in WITH_BIT_ROT else list(FLAGS),
        env_for=lambda bug: {MUTANT: "" if bug == CORRECT else bug},
    )


if __name__ == "__main__":
    sys.exit(main())
