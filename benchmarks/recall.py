"""Measures how much `crosswind hunt` tries in three minutes, and how soon it finds known bugs.

make bench-recall                                        # everything: some hours
make bench-recall BENCH=breadth                          # only the three minutes on etcd
make bench-recall BENCH="etcd-3.4.16 --seed 101"         # one version, one seed
make bench-recall BENCH="--table"                        # only print the results that build/recall has

Each result is saved when it comes, and is not measured again.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from benchmarks.recall_bugs import BUGS, OPT_IN, VERSIONS, Alarm, InstallError, has_dropped, install
from benchmarks.recall_table import BEFORE, BREADTH, NOW, SIDES, Search, table
from crosswind.checkers.cli import duration_s
from crosswind.harness.hunt.space import Space
from crosswind.nemesis.pairs import Pair
from crosswind.reports.hunt import units
from crosswind.reports.hunt.journal import HUNTS, Options, Outcome, read
from crosswind.reports.stored.record import LATEST, RecordError

ROOT = Path(__file__).parents[1]
BUILD = ROOT / "build" / "recall"
BASELINE = "48d5406"
BREADTH_VERSION = "etcd-3.4.23"
BREADTH_TIME = "3m"
# Tune the hunt with seeds below 100, so that these stay a test.
SEEDS = (101, 102, 103)
_INTERRUPTED = threading.Event()


def baseline(cache: Path) -> Path:
    """Return the source of the earlier hunt, from the history of this repository. Raises InstallError."""
    tree = cache / BASELINE
    if not tree.is_dir():
        part = cache / f"{BASELINE}.part"
        part.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", BASELINE], cwd=ROOT, capture_output=True, check=False)
        if archive.returncode:
            raise InstallError(f"this clone lacks the commit {BASELINE}; fetch it, or use --side={NOW}")
        subprocess.run(["tar", "-x", "-C", part], input=archive.stdout, check=True)
        part.rename(tree)
    return tree


def environment(part: str, side: str) -> dict[str, str]:
    """Install what a search needs, and return the environment that selects it. Raises InstallError."""
    env = install(BREADTH_VERSION if part == BREADTH else part, BUILD / "versions")
    tree = baseline(BUILD) if side == BEFORE else ROOT
    packages = [str(link) for link in (tree / "crosswind").iterdir() if link.is_symlink()]
    subprocess.run([sys.executable, "-m", "compileall", "-qq", tree / "crosswind", *packages], check=False)
    return env | {"PYTHONPATH": os.pathsep.join(filter(None, (str(tree), env.get("PYTHONPATH"))))}


def alarms_of(outcomes: Sequence[Outcome], directory: Path) -> list[Alarm]:
    """Return the failing runs. One that shrinks another has only told the cause, so it has the time of that one."""
    alarms: dict[int | None, Alarm] = {}
    for outcome in outcomes:
        if outcome.failure is None:
            continue
        dropped = has_dropped(directory / outcome.directory)
        first = alarms.get(outcome.attempt.of)
        is_same = first and (first.failure.name.symptom, first.dropped) == (
            outcome.failure.name.symptom,
            dropped,
        )
        at_s = first.at_s if first and is_same else outcome.at_s
        alarms[outcome.attempt.number] = Alarm(
            outcome.failure, outcome.failed_workload, outcome.attempt.mix.nodes, at_s, dropped
        )
    return sorted(alarms.values(), key=lambda alarm: alarm.at_s)


def search(part: str, side: str, seed: int, env: Mapping[str, str], folder: Path, limit_s: float) -> Search:
    """Hunt in a folder that keeps the runs. The hunt of a version ends when all its bugs are found."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    directory = folder / HUNTS / LATEST
    bugs = [bug for bug in BUGS if bug.version == part]

    def outcomes() -> list[Outcome]:
        with contextlib.suppress(RecordError):
            return read(directory)[1]
        return []

    def has_found_all() -> bool:
        alarms = alarms_of(outcomes(), directory) if bugs else []
        return bool(bugs) and all(any(map(bug.fits, alarms)) for bug in bugs)

    if part == BREADTH:
        flags = ["--system=etcd", f"--time={BREADTH_TIME}"]
    else:
        flags = [f"--system={VERSIONS[part][0]}", "--all", f"--time={limit_s:g}", *OPT_IN.get(part, ())]
    began_s = time.monotonic()
    _, load = hunt_until([*flags, f"--seed={seed}"], env, folder, has_found_all)
    runs = outcomes()
    if not runs:
        raise InstallError(f"the hunt made no run; see {folder / 'output.log'}")
    judged = [run for run in runs if run.is_judged]
    kinds, workloads = (
        len({case for it in judged for case in units.cases_tried(it)[unit]})
        for unit in (units.FAULTS, units.WORKLOADS)
    )
    pairs = len({pair[:2] for it in judged for pair in filter(None, map(Pair.parse, it.pairs))})
    counts = sum(it.faults for it in judged), kinds, workloads, sum(it.operations for it in judged), pairs
    return Search(
        part, side, seed, time.monotonic() - began_s, len(runs), load, alarms_of(runs, directory), *counts
    )


def hunt_until(
    flags: Sequence[str], env: Mapping[str, str], folder: Path, is_over: Callable[[], bool]
) -> tuple[int | None, float]:
    """Run a hunt until it ends, or interrupt it. Return its exit code if it ended, and the mean load average."""
    loads = [os.getloadavg()[0]]
    command = [sys.executable, "-m", "crosswind.harness.cli", "hunt", *flags]
    with (
        (folder / "output.log").open("ab") as log,
        subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log) as process,
    ):
        while not _INTERRUPTED.wait(1) and process.poll() is None and not is_over():
            loads.append(os.getloadavg()[0])
        code = process.poll()
        process.send_signal(signal.SIGINT)
    if _INTERRUPTED.is_set():
        raise KeyboardInterrupt
    if code not in (None, 0, 1, 2, 3):
        raise InstallError(f"it ended with code {code}; see {folder / 'output.log'}")
    return code, statistics.mean(loads)


def _offered() -> tuple[int, int]:
    """Return how many kinds of fault and workloads a hunt of etcd draws from."""
    os.environ["PATH"] = install(BREADTH_VERSION, BUILD / "versions")["PATH"]
    space = Space(Options("etcd", 1))
    return len(space.faults) - 1, len(space.workloads)


def main() -> int:
    parts = (BREADTH, *VERSIONS)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"default: {' '.join(parts)}")
    parser.add_argument(
        "--side", choices=SIDES, default="now", help=f"today's hunt, or that of {BASELINE} (default: now)"
    )
    parser.add_argument("--seed", type=int, action="append", help=f"repeatable (default: {SEEDS})")
    parser.add_argument(
        "--time", type=duration_s, default=300.0, help="of the hunt of one version (default 5m)"
    )
    parser.add_argument("--jobs", type=int, default=1, help="hunts side by side (default 1)")
    parser.add_argument("--again", action="store_true", help="replace saved results")
    parser.add_argument("--install", action="store_true", help="only install")
    parser.add_argument("--table", action="store_true", help="run nothing")
    parser.add_argument("--results", type=Path, default=BUILD / "results", metavar="DIR")
    options = parser.parse_args()
    if not set(options.parts) <= set(parts) or options.jobs < 1:
        parser.error(f"expected --jobs of at least 1, and parts among: {' '.join(parts)}")
    installing = threading.Lock()
    seeds = options.seed or SEEDS

    def measure(job: tuple[int, str, str]) -> bool:
        seed, part, side = job
        folder = options.results.resolve() / f"{part}-s{seed}-{side}"
        if _INTERRUPTED.is_set() or ((folder / "search.json").exists() and not options.again):
            return True
        try:
            with installing:
                env = environment(part, side)
            if not options.install:
                found = search(part, side, seed, env, folder, options.time)
                (folder / "search.json").write_bytes(msgspec.json.encode(found))
                said = f"{len(found.alarms)} of {found.runs} runs failed in {found.seconds:.0f} s"
                print(f"{folder.name}: {said}", file=sys.stderr)
        except InstallError as error:
            print(f"{folder.name} was not measured: {error}", file=sys.stderr)
            return False
        return True

    sides = [options.side]
    jobs = [] if options.table else itertools.product(seeds, options.parts or parts, sides)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # it is ignored in the background
    with ThreadPoolExecutor(options.jobs) as pool:
        try:
            measured = list(pool.map(measure, jobs))
        except KeyboardInterrupt:
            _INTERRUPTED.set()
            return 130
    files = sorted(options.results.glob("*/search.json"))
    searches = [msgspec.json.decode(file.read_bytes(), type=Search) for file in files]
    has_breadth = any(it.part == BREADTH for it in searches)
    print(
        table(
            searches,
            sorted({*seeds, *(it.seed for it in searches)}),
            BASELINE,
            _offered() if has_breadth else (0, 0),
        )
    )
    return 0 if all(measured) else 1


if __name__ == "__main__":
    sys.exit(main())
