"""Hunts each bug of a store on hashicorp/raft without a hint, and then the correct store. It needs Go.

make bench-raft-store                                    # every bug once, the correct store thrice: up to 40 minutes
make bench-raft-store BENCH="no-sync correct --seed 7"   # a choice
make bench-raft-store BENCH=--directed                   # no hunts: a run aimed at each bug, with and without it

A hunt ends at its first failing run. bugs.go cites the report behind each bug. The runs are kept in build/raft-store.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from benchmarks.planted_bugs import CORRECT, first_failure, print_row
from benchmarks.raft_store.store import BUG, PROGRAM
from benchmarks.recall import SEEDS
from benchmarks.recall_bugs import InstallError
from crosswind.checkers.cli import duration_s
from crosswind.checkers.verdict import Validity
from crosswind.reports.stored.record import LATEST, RecordError, load
from crosswind.reports.words import OUTCOME

HERE = Path(__file__).parent
SYSTEM = f"--system={HERE / 'store.py'}"
# {bug: the flags of a run that is aimed at it}
DIRECTED = {
    "restore-merges": "--workload=register --nemesis=partition",
    "late-snapshot": "--workload=append --nemesis=kill",
    "unverified-reads": "--workload=register --nemesis=pause --keys=1 --rate=60 --concurrency=60",
    "no-barrier": "--workload=register --nemesis=kill",
    "lost-is-refused": "--workload=append --nemesis=partition",
    "forwards-twice": "--workload=append --nemesis=reset",
    "no-sync": "--workload=set --nemesis=power-off",
    "wall-clock-lease": "--workload=register --nemesis=partition-during-clock@same",
    "seeds-again": "--workload=register --nemesis=wipe:node-1",
    "replays-removal": "--workload=register --nemesis=membership --rate=20",
}
DIRECTED_FLAGS = ("--back-to-back", "--time-limit=25", "--fail-fast")


def build() -> None:
    """Compile the store. Raises InstallError."""
    if not shutil.which("go"):
        raise InstallError("the store needs Go; install it from https://go.dev/dl")
    if subprocess.run(["go", "build", "-o", PROGRAM, "."], cwd=HERE, check=False).returncode:
        raise InstallError("the store did not compile; see above")


def _prepare(name: str, bug: str) -> tuple[Path, dict[str, str]]:
    """Return an empty folder for the runs, and the environment that selects the bug."""
    folder = PROGRAM.with_name(name)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    return folder, {**os.environ, BUG: "" if bug == CORRECT else bug}


def hunt(bug: str, seed: int, limit_s: float) -> tuple[bool, list[object]]:
    """Return whether a hunt ended as it should, and its row. Every hunt gets the same flags."""
    folder, env = _prepare(f"{bug}-s{seed}", bug)
    flags = [SYSTEM, "--include=wipe", f"--time-limit={limit_s:g}", f"--seed={seed}"]
    as_expected, row = first_failure(flags, env, folder, has_bug=bug != CORRECT)
    return as_expected, [bug, seed, *row]


def directed(bug: str, seed: int) -> tuple[bool, list[object]]:
    """Make the run that is aimed at a bug, once with the bug and once on the correct store.

    Return whether the first failed and the second passed, and the row for the table.
    """
    verdicts = []
    cells = []
    for store in (bug, CORRECT):
        folder, env = _prepare(f"{bug}-s{seed}-directed-{store}", store)
        # This file sets the rate. It also marks the folder as the project's root, so that the run is saved there.
        (folder / "pytest.ini").write_text("[pytest]\ncrosswind_rate = 300\n")
        flags = [SYSTEM, *DIRECTED_FLAGS, *DIRECTED[bug].split(), f"--seed={seed}"]
        began_s = time.monotonic()
        with (folder / "output.log").open("wb") as log:
            command = [sys.executable, "-m", "crosswind.harness.cli", "run", *flags]
            subprocess.call(command, cwd=folder, env=env, stdout=log, stderr=log)
        try:
            verdicts.append(load(folder / "reports" / "runs" / LATEST).validity)
        except RecordError:
            raise InstallError(f"no run was made; see {folder / 'output.log'}") from None
        cells.append(f"{OUTCOME[verdicts[-1]]} in {time.monotonic() - began_s:.0f} s")
    return verdicts == [Validity.NO, Validity.YES], [bug, seed, f"`{DIRECTED[bug]}`", *cells]


def main() -> int:
    names = [*DIRECTED, CORRECT]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help=f"default: {' '.join(names)}")
    parser.add_argument(
        "--seed", type=int, action="append", help=f"repeatable (default: {SEEDS[0]}; {CORRECT}: {SEEDS})"
    )
    parser.add_argument("--time", type=duration_s, default=180.0, help="of one hunt (default 3m)")
    parser.add_argument("--directed", action="store_true", help="make runs that are aimed at the bugs")
    parser.add_argument("--build", action="store_true", help="only compile the store")
    options = parser.parse_args()
    valid_names = list(DIRECTED) if options.directed else names
    if not set(options.bugs) <= set(valid_names):
        parser.error(f"expected bugs among: {' '.join(valid_names)}")

    all_as_expected = True
    try:
        build()
        if options.build:
            return 0
        columns = (
            ("run", "with it", "without it") if options.directed else ("found", "after", "faults", "load")
        )
        print_row(["bug", "seed", *columns])
        print_row(["---"] * (2 + len(columns)))
        for bug in options.bugs or valid_names:
            default_seeds = SEEDS if bug == CORRECT else SEEDS[:1]
            for seed in options.seed or default_seeds:
                as_expected, row = directed(bug, seed) if options.directed else hunt(bug, seed, options.time)
                all_as_expected &= as_expected
                print_row(row)
    except InstallError as error:
        print(error, file=sys.stderr)
        return 64
    except KeyboardInterrupt:
        return 130
    return 0 if all_as_expected else 1


if __name__ == "__main__":
    sys.exit(main())
