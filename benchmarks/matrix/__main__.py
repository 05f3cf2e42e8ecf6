"""Runs the command of `make nemesis` on broken code, and stops it at its first failure.

    python -m benchmarks.matrix raft                          # the planted bugs of Raft; or: jobs
    python -m benchmarks.matrix raft --flags=--cluster=local  # the real runs alone
    python -m benchmarks.matrix drawn --seed 2                # needs `pip install cosmic-ray`
    python -m benchmarks.matrix stored                        # the changes of drawn.json, at their commit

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
from enum import StrEnum
from pathlib import Path

from pytest import ExitCode

from benchmarks.matrix import mutations, stored
from crosswind.clusters.orchestrator.simulation.drills.run import DRILLS, NODE_DRILLS
from crosswind.system.orchestrator.mutants import JOB_MUTANTS, MUTANTS

ROOT = Path(__file__).parents[2]
COMMAND = (sys.executable, "-m", "pytest", "-m", "nemesis", "-n", "2")
# The line that the command prints as soon as a test does not pass.
ANNOUNCEMENT = re.compile(r"crosswind::(\S+): (.*)")
# The start of an announced verdict. In the simulator, the kind of violation follows.
FAILURE = re.compile(r"FAIL  (?P<kind>[^:]*)")


class Outcome(StrEnum):
    """How the command has ended. A bug is credited to the first test that gives the verdict FAIL."""

    RUN = "found by a run"
    DRILL = "found by a drill"
    UNDECIDED = "undecided"
    MISSED = "missed"


@dataclass(frozen=True)
class Case:
    """One bug. It is planted by its `flags`, or while its `patch` is entered."""

    name: str
    flags: Sequence[str] = ()
    patch: AbstractContextManager[None] = field(default_factory=contextlib.nullcontext)
    set_aside: str | None = None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("bugs", choices=("raft", "jobs", "drawn", "stored"))
    parser.add_argument("--seed", type=int, help="decides the draw, and the seed of each command")
    parser.add_argument("--count", type=int, default=60, help="how many mutations to draw")
    parser.add_argument("--only", type=int, nargs="+", metavar="N", help="run only the bugs of these numbers")
    parser.add_argument("--list", action="store_true", help="print the bugs with their numbers, and stop")
    parser.add_argument("--flags", type=shlex.split, default=[], help="more flags for pytest")
    options = parser.parse_args()

    is_stored = options.bugs == "stored"
    if options.seed is None:
        options.seed = stored.load().seed if is_stored else 1

    outcomes = []
    with stored.load().checkout() if is_stored else copy_of_checkout() as checkout:
        for number, case in enumerate(cases(options, checkout), 1):
            if options.only and number not in options.only:
                continue
            print(f"{number:2} {case.name}", flush=True)
            if case.set_aside:
                print(f"   set aside: {case.set_aside}")
            if options.list or case.set_aside:
                continue
            started_s = time.monotonic()
            seed = 1000 * options.seed + 10 * number
            with case.patch:
                outcome, reason = run_until_failure(checkout, [f"--seed={seed}", *case.flags, *options.flags])
            outcomes.append(outcome)
            print(f"   {outcome} after {time.monotonic() - started_s:.0f} s: {reason}", flush=True)
    if outcomes:
        print(
            f"of {len(outcomes)}: " + ", ".join(f"{outcomes.count(outcome)} {outcome}" for outcome in Outcome)
        )


def cases(options: argparse.Namespace, checkout: Path) -> list[Case]:
    if options.bugs == "stored":
        return [
            Case(str(change), patch=change.applied(checkout), set_aside=change.set_aside)
            for change in stored.load().changes
        ]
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


def run_until_failure(checkout: Path, flags: Sequence[str]) -> tuple[Outcome, str]:
    """Run the command. Return its outcome, and the line of its output that says why.

    A command that ends red without the verdict FAIL is undecided. A busy machine, or an error in the harness, can cause
    that too.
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
                if not announcement:
                    continue
                failure = FAILURE.match(announcement[2])
                # A sweep also fails if a checker cannot decide.
                if failure and failure["kind"] != "undecided":
                    is_drill = failure["kind"] in DRILLS | NODE_DRILLS
                    return (Outcome.DRILL if is_drill else Outcome.RUN), last_line
                undecided = last_line
            if undecided or process.wait() != ExitCode.OK:
                return Outcome.UNDECIDED, undecided or last_line
            return Outcome.MISSED, last_line
        finally:
            # A cluster's supervisor ends its nodes when the harness is gone.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


if __name__ == "__main__":
    main()
