"""Hunts the bugs that are planted in a store. raft_store, black_box and sharded_store share this code."""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.recall import SEEDS, hunt_until
from crosswind.reports.hunt.journal import HUNTS, Outcome, read
from crosswind.reports.stored.record import LATEST, RecordError

BUILD = Path(__file__).resolve().parents[1] / "build"
CORRECT = "correct"


def hunt_each_bug(
    name: str,
    description: str | None,
    bugs: Sequence[str],
    flags_for: Callable[[str], list[str]],
    env_for: Callable[[str], dict[str, str]],
) -> int:
    """Hunt the bugs that the command line chooses, print a table, and return the exit code.

    name: the folder in build/ that keeps the runs
    flags_for, env_for: return the hunt's flags and additional environment for a bug, or for CORRECT
    """
    names = [*bugs, CORRECT]
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help=f"default: {' '.join(names)}")
    parser.add_argument("--seed", type=int, default=SEEDS[0])
    options, hunt_flags = parser.parse_known_args()
    if not set(options.bugs) <= set(names):
        parser.error(f"expected bugs among: {' '.join(names)}")

    print("| bug | found | after | faults | load |\n|---|---|---|---|---|")
    all_as_expected = True
    for bug in options.bugs or names:
        folder = BUILD / name / f"{bug}-s{options.seed}"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        flags = [*flags_for(bug), f"--seed={options.seed}", *hunt_flags]
        as_expected, row = first_failure(flags, os.environ | env_for(bug), folder, has_bug=bug != CORRECT)
        all_as_expected &= as_expected
        print_row([bug, *row])
    return 0 if all_as_expected else 1


def first_failure(
    flags: list[str], env: dict[str, str], folder: Path, *, has_bug: bool
) -> tuple[bool, list[object]]:
    """Hunt until a run fails. Return whether the hunt ended as it should, and its cells for the table.

    It should find a failure if `has_bug` is set, and pass otherwise. The cells are the finding, the time until then,
    the number of faults, and the machine's mean load.
    """

    def outcomes() -> list[Outcome]:
        with contextlib.suppress(RecordError):
            _, recorded_outcomes = read(folder / HUNTS / LATEST)
            return recorded_outcomes
        # The hunt has not written its journal yet.
        return []

    def first_failed() -> Outcome | None:
        # A run's ending is its verdict, and "no" means that a checker has found a violation.
        return next((outcome for outcome in outcomes() if outcome.ending == "no"), None)

    exit_code, mean_load = hunt_until(flags, env, folder, lambda: first_failed() is not None)
    failed_run = first_failed()
    runs = outcomes()
    if failed_run and failed_run.failure:
        runs = runs[: runs.index(failed_run) + 1]
        result = f"`{failed_run.failure.name}`"
    else:
        result = "nothing" if exit_code == 0 else f"nothing, exit code {exit_code}"
    seconds = max((run.at_s for run in runs), default=0)
    row = [result, f"{seconds:.0f} s", sum(run.faults for run in runs), f"{mean_load:.1f}"]
    as_expected = failed_run is not None if has_bug else exit_code == 0
    return as_expected, row


def print_row(row: list[object]) -> None:
    print("|", " | ".join(map(str, row)), "|", flush=True)
