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
from benchmarks.recall_table import BEFORE, BREADTH, NOW, SIDES, HuntResult, table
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
        partial_tree = cache / f"{BASELINE}.part"
        partial_tree.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", BASELINE], cwd=ROOT, capture_output=True, check=False)
        if archive.returncode:
            raise InstallError(f"this clone lacks the commit {BASELINE}; fetch it, or use --side={NOW}")
        subprocess.run(["tar", "-x", "-C", partial_tree], input=archive.stdout, check=True)
        partial_tree.rename(tree)
    return tree


def environment(part: str, side: str) -> dict[str, str]:
    """Install what a search needs, and return the environment that selects it. Raises InstallError."""
    env = install(BREADTH_VERSION if part == BREADTH else part, BUILD / "versions")
    tree = baseline(BUILD) if side == BEFORE else ROOT
    packages = [str(link) for link in (tree / "crosswind").iterdir() if link.is_symlink()]
    subprocess.run([sys.executable, "-m", "compileall", "-qq", tree / "crosswind", *packages], check=False)
    return env | {"PYTHONPATH": os.pathsep.join(filter(None, (str(tree), env.get("PYTHONPATH"))))}


def alarms_of(outcomes: Sequence[Outcome], directory: Path) -> list[Alarm]:
    """Return an alarm for each failure of each run, in the order of time.

    A hunt repeats and shrinks a failing run to learn the cause. If such a later run shows the same failure, it has
    found nothing new, so its alarm gets the time of the original alarm.
    """
    alarms = []
    # {(the number of a run, a symptom that it showed, whether it dropped entries): the time of that alarm}
    times_s: dict[tuple[int | None, str, bool], float] = {}
    for outcome in outcomes:
        if not outcome.failures:
            continue
        attempt = outcome.attempt
        # One bug makes a PySyncObj node drop journal entries at its start. To clients it looks like any other loss,
        # so it is recognised in the nodes' logs.
        dropped = has_dropped(directory / outcome.directory)
        for failure in outcome.failures:
            symptom = failure.name.symptom
            # `attempt.of` is the number of the run that this one repeats or shrinks, or None.
            at_s = times_s.get((attempt.of, symptom, dropped), outcome.at_s)
            times_s[attempt.number, symptom, dropped] = at_s
            alarms.append(Alarm(failure, outcome.workload_of(failure), attempt.mix.nodes, at_s, dropped))
    return sorted(alarms, key=lambda alarm: alarm.at_s)


def search(
    part: str, side: str, seed: int, env: Mapping[str, str], folder: Path, limit_s: float
) -> HuntResult:
    """Run one hunt in a folder that keeps its runs. The hunt of a version ends when all its known bugs are found.

    part: a version of a system, or BREADTH for the hunt that measures how much is tried on etcd
    side: whether today's hunt runs, or that of the earlier release
    """
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    directory = folder / HUNTS / LATEST
    bugs = [bug for bug in BUGS if bug.version == part]

    def outcomes() -> list[Outcome]:
        with contextlib.suppress(RecordError):
            _, recorded_outcomes = read(directory)
            return recorded_outcomes
        # The hunt has not written its journal yet.
        return []

    def has_found_all() -> bool:
        if not bugs:
            return False
        alarms = alarms_of(outcomes(), directory)
        return all(any(map(bug.fits, alarms)) for bug in bugs)

    if part == BREADTH:
        flags = ["--system=etcd", f"--time={BREADTH_TIME}"]
    else:
        system, _source = VERSIONS[part]
        flags = [f"--system={system}", "--all", f"--time={limit_s:g}", *OPT_IN.get(part, ())]
    began_s = time.monotonic()
    _, load = hunt_until([*flags, f"--seed={seed}"], env, folder, has_found_all)
    runs = outcomes()
    if not runs:
        raise InstallError(f"the hunt made no run; see {folder / 'output.log'}")

    judged_runs = [run for run in runs if run.is_judged]
    return HuntResult(
        part,
        side,
        seed,
        seconds=time.monotonic() - began_s,
        runs=len(runs),
        load=load,
        alarms=alarms_of(runs, directory),
        faults=sum(run.faults for run in judged_runs),
        kinds=_count_cases(judged_runs, units.FAULTS),
        workloads=_count_cases(judged_runs, units.WORKLOADS),
        operations=sum(run.operations for run in judged_runs),
        pairs=_count_pairs(judged_runs),
    )


def _count_cases(runs: Sequence[Outcome], unit: str) -> int:
    """Count the different cases of one unit of coverage, such as the workloads, that the runs tried."""
    return len({case for run in runs for case in units.cases_tried(run)[unit]})


def _count_pairs(runs: Sequence[Outcome]) -> int:
    """Count the different ordered pairs of faults that the runs tried."""
    pairs = [Pair.parse(name) for run in runs for name in run.pairs]
    return len({(pair.first, pair.second) for pair in pairs if pair})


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
    # The codes 0 to 3 are verdicts, and None means that the hunt was interrupted here.
    if code not in (None, 0, 1, 2, 3):
        raise InstallError(f"it ended with code {code}; see {folder / 'output.log'}")
    return code, statistics.mean(loads)


def _offered() -> tuple[int, int]:
    """Return how many kinds of fault and workloads a hunt of etcd draws from."""
    os.environ["PATH"] = install(BREADTH_VERSION, BUILD / "versions")["PATH"]
    space = Space(Options("etcd", 1))
    return len(space.faults) - 1, len(space.workloads)


def parse_options() -> argparse.Namespace:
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
    options.parts = options.parts or parts
    return options


def print_saved_results(folder: Path, seeds: Sequence[int]) -> None:
    """Print the table of all results in a folder, including those of other seeds."""
    files = sorted(folder.glob("*/search.json"))
    results = [msgspec.json.decode(file.read_bytes(), type=HuntResult) for file in files]
    all_seeds = sorted({*seeds, *(result.seed for result in results)})
    has_breadth = any(result.part == BREADTH for result in results)
    offered = _offered() if has_breadth else (0, 0)
    print(table(results, all_seeds, BASELINE, offered))


def main() -> int:
    options = parse_options()
    installing = threading.Lock()
    seeds = options.seed or SEEDS

    def measure(job: tuple[int, str, str]) -> bool:
        """Hunt and save the result, unless it is already saved. Return False if the hunt could not run."""
        seed, part, side = job
        folder = options.results.resolve() / f"{part}-s{seed}-{side}"
        if _INTERRUPTED.is_set() or ((folder / "search.json").exists() and not options.again):
            return True
        try:
            with installing:
                env = environment(part, side)
            if not options.install:
                result = search(part, side, seed, env, folder, options.time)
                (folder / "search.json").write_bytes(msgspec.json.encode(result))
                summary = f"{len(result.alarms)} failures in {result.runs} runs and {result.seconds:.0f} s"
                print(f"{folder.name}: {summary}", file=sys.stderr)
        except InstallError as error:
            print(f"{folder.name} was not measured: {error}", file=sys.stderr)
            return False
        return True

    jobs = [] if options.table else itertools.product(seeds, options.parts, [options.side])
    signal.signal(signal.SIGINT, signal.default_int_handler)  # it is ignored in the background
    with ThreadPoolExecutor(options.jobs) as pool:
        try:
            measured = list(pool.map(measure, jobs))
        except KeyboardInterrupt:
            _INTERRUPTED.set()
            return 130
    print_saved_results(options.results, seeds)
    return 0 if all(measured) else 1


if __name__ == "__main__":
    sys.exit(main())
