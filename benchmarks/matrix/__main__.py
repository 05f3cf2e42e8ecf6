"""Runs the command of `make nemesis` on broken code, and stops it at its first failure.

    python -m benchmarks.matrix raft                          # the planted bugs of Raft; or: jobs
    python -m benchmarks.matrix raft --flags=--cluster=local  # the real runs alone
    python -m benchmarks.matrix drawn --seed 2                # needs `pip install cosmic-ray`

The command runs in a copy of the checkout, so that a mutation never touches your files.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path

from pytest import ExitCode

from benchmarks.matrix import mutations
from crosswind.system.orchestrator.mutants import JOB_MUTANTS, MUTANTS

ROOT = Path(__file__).parents[2]
COMMAND = (sys.executable, "-m", "pytest", "-m", "nemesis", "-n", "2")
# The line that the command prints as soon as a test does not pass.
ANNOUNCEMENT = re.compile(r"crosswind::(\S+): (.*)")
UNDECIDED = ("UNKNOWN", "VACUOUS")


@dataclass(frozen=True)
class Case:
    """One bug. It is planted by its `flags`, or while its `patch` is entered."""

    name: str
    flags: Sequence[str] = ()
    patch: AbstractContextManager[None] = field(default_factory=contextlib.nullcontext)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("bugs", choices=("raft", "jobs", "drawn"))
    parser.add_argument("--seed", type=int, default=1, help="decides the draw, and the seed of each command")
    parser.add_argument("--count", type=int, default=60, help="how many mutations to draw")
    parser.add_argument("--only", type=int, nargs="+", metavar="N", help="run only the bugs of these numbers")
    parser.add_argument("--list", action="store_true", help="print the bugs with their numbers, and stop")
    parser.add_argument("--flags", type=shlex.split, default=[], help="more flags for pytest")
    options = parser.parse_args()

    outcomes = []
    with copy_of_checkout() as checkout:
        for number, case in enumerate(cases(options, checkout), 1):
            if options.only and number not in options.only:
                continue
            print(f"{number:2} {case.name}", flush=True)
            if options.list:
                continue
            started_s = time.monotonic()
            seed = 1000 * options.seed + 10 * number
            with case.patch:
                outcome, reason = run_until_failure(checkout, [f"--seed={seed}", *case.flags, *options.flags])
            outcomes.append(outcome)
            print(f"   {outcome} after {time.monotonic() - started_s:.0f} s: {reason}", flush=True)
    if outcomes:
        print(f"found {outcomes.count('found')} of {len(outcomes)}; {outcomes.count('undecided')} undecided")


def cases(options: argparse.Namespace, checkout: Path) -> list[Case]:
    if options.bugs == "drawn":
        drawn = mutations.draw(checkout, options.seed, options.count)
        return [Case(mutation.describe(checkout), patch=mutation.applied(checkout)) for mutation in drawn]
    names = MUTANTS if options.bugs == "raft" else JOB_MUTANTS
    return [Case(name, [f"--mutant={name}"]) for name in names]


@contextlib.contextmanager
def copy_of_checkout() -> Iterator[Path]:
    def not_source(folder: str, names: list[str]) -> list[str]:
        outputs = {
            ROOT / "build",
            ROOT / "reports/runs",
            ROOT / "reports/hunts",
            ROOT / "reports/explorations",
        }
        return [name for name in names if name.startswith(".") or Path(folder, name) in outputs]

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        yield shutil.copytree(ROOT, Path(folder, "checkout"), symlinks=True, ignore=not_source)


def run_until_failure(checkout: Path, flags: Sequence[str]) -> tuple[str, str]:
    """Run the command. Return "found", "missed" or "undecided", and the line of its output that says why.

    A command that ends red without a violation is undecided, since a busy machine can cause that too.
    """
    environment = os.environ | {"PYTHONPATH": str(checkout), "PYTHONUNBUFFERED": "1"}
    undecided = ""
    last_line = ""
    with subprocess.Popen(
        [*COMMAND, *flags],
        cwd=checkout,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            for line in process.stdout or ():
                last_line = line.strip("= \n") or last_line
                announcement = ANNOUNCEMENT.match(line)
                if announcement and announcement[2].startswith(UNDECIDED):
                    undecided = last_line
                elif announcement:
                    return "found", last_line
            if undecided:
                return "undecided", undecided
            # Any other exit code means that the broken code cannot even be imported.
            return ("missed" if process.wait() in (ExitCode.OK, ExitCode.USAGE_ERROR) else "found"), last_line
        finally:
            # A cluster's supervisor ends its nodes when the harness is gone.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


if __name__ == "__main__":
    main()
