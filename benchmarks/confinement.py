"""Measure what confinement costs: `python -m benchmarks.confinement` (a minute; nothing else should run).

It explores examples/shop without its bug, in turn with and without confinement. The times include the start.
Exits with 1 if confinement costs more than a tenth of the trials per second.
"""

from __future__ import annotations

import io
import os
import statistics
import sys
import tempfile
import time
from contextlib import chdir, closing, redirect_stdout
from dataclasses import replace
from pathlib import Path

from crosswind.applications.appfile import roles
from crosswind.applications.appfile.confinement import Confinement
from crosswind.applications.appfile.file import read
from crosswind.applications.appfile.shell import Shell
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.api import explore_cases

SHOP = Path(__file__).resolve().parents[1] / "examples" / "shop" / "app.toml"
# The other faults wait for timeouts, which would hide the cost.
FAULTS = "lose-request,lose-reply,crash"
ROUNDS = 3
MAX_COST = 0.1


def trials_per_s(*, is_confined: bool) -> float:
    """Explore the shop once, and return the trials per second."""
    file = read(SHOP)
    began_s = time.monotonic()
    with closing(Confinement(file, [], is_recorded=False)) as confinement, redirect_stdout(io.StringIO()):
        active_confinement = confinement if is_confined else None
        shell = Shell(file, active_confinement)
        pay = shell.action("pay")
        rules = replace(file.rules, prepare=shell.prepare)
        system = roles.system(file, None, active_confinement)
        cases = [Case((pay,)), Case((pay, pay))]
        result = explore_cases(
            system, cases, rules, FAULTS, title="shop", command=str, seed=1, watch=confinement.watch
        )
    trials = sum(case.trials for case in result.cases)
    took_s = time.monotonic() - began_s
    print(f"{'confined' if is_confined else 'plain':8}  {trials} trials in {took_s:.1f} s", flush=True)
    return trials / took_s


def main() -> int:
    os.environ["FIXED"] = "True"
    with tempfile.TemporaryDirectory() as reports, chdir(reports):
        speed_ratios = [
            trials_per_s(is_confined=True) / trials_per_s(is_confined=False) for _ in range(ROUNDS)
        ]
    cost = 1 - statistics.median(speed_ratios)
    print(f"confinement costs {cost:.1%} of the trials per second; the target is {MAX_COST:.0%}")
    return int(cost > MAX_COST)


if __name__ == "__main__":
    sys.exit(main())
