"""Measures `pytest -m nemesis -n auto` on correct and on broken stores. It needs Go.

python -m benchmarks.scenarios                          # orchestrator, mended, slow and bugs
python -m benchmarks.scenarios mended --runs=10
python -m benchmarks.scenarios bugs --only=figure-eight,late-vote
python -m benchmarks.scenarios black-box --only=any-log,correct

orchestrator  its own `pytest -m nemesis -n 2`, with whose time the later parts are compared
mended        the tutorial's store without its bug
slow          the same, with timers five times as slow
designs       benchmarks/designs, in combinations of its switches that --seed draws; --only=1,5 chooses some
containers    the tutorial's store, on its Compose file with three clouds
hashicorp     benchmarks/raft_store
etcd-raft     benchmarks/etcd_raft_store
etcd          the included etcd, with the program on the PATH
consul        benchmarks/scenarios/consul.py, with the program on the PATH
bugs          each bug of bugs.py, with -x
liveness      each bug of liveness_bugs.py, with -x
mistakes      each mistake of benchmarks/etcd_raft_store/mistakes.py, with -x
black-box     each safety bug of the orchestrator as a user's class, with -x, and then its correct code

Other flags go to pytest; write them as one word, such as -n4. The runs and the screens are kept in build/scenarios.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from benchmarks.black_box import store as black_box
from benchmarks.black_box.__main__ import SAFETY_BUGS
from benchmarks.designs.build import build as build_design
from benchmarks.designs.switches import draw_designs
from benchmarks.etcd_raft_store.build import build as build_on_etcd_raft
from benchmarks.etcd_raft_store.mistakes import MISTAKES
from benchmarks.planted_bugs import BUILD, CORRECT
from benchmarks.raft_store import recorded
from benchmarks.raft_store.__main__ import build as build_hashicorp
from benchmarks.scenarios import consul
from benchmarks.scenarios.bugs import BUGS, SLOW_TIMERS, Edit, build
from benchmarks.scenarios.command import Measurement, measure
from benchmarks.scenarios.liveness_bugs import LIVENESS_BUGS

FOLDER = BUILD / "scenarios"
# {part: {bug: the edits that plant it}}
PLANTED = {
    "bugs": {bug.scenario: [*bug.twin, *bug.edits] for bug in BUGS},
    "liveness": {bug.name: [*bug.twin, *bug.edits] for bug in LIVENESS_BUGS},
    "mistakes": {mistake.name: list(mistake.edits) for mistake in MISTAKES},
}
# {a part that needs no build: its flag}
FLAG_OF_SERVER = {"orchestrator": "-n2", "etcd": "--system=etcd", "consul": f"--system={consul.__file__}"}
USUAL_PARTS = ("orchestrator", "mended", "slow", "bugs")
PARTS = (
    *USUAL_PARTS,
    "liveness",
    "designs",
    "containers",
    "hashicorp",
    "etcd-raft",
    "etcd",
    "consul",
    "mistakes",
    "black-box",
)


@dataclass(frozen=True)
class Case:
    """A system on which the command runs."""

    name: str
    flags: Sequence[str]
    has_bug: bool = False
    env: Mapping[str, str] = field(default_factory=dict)


def cases_of(part: str, only: Sequence[str], seed: int) -> Iterator[Case]:
    """Build and yield the systems of one part. only: the bugs or designs to choose; all if it is empty"""
    match part:
        case "orchestrator" | "etcd" | "consul":
            yield Case(part, [FLAG_OF_SERVER[part]])
        case "mended":
            yield Case(part, _store(part, []))
        case "slow":
            yield Case(part, _store(part, SLOW_TIMERS))
        case "designs":
            yield from _designs(only, seed)
        case "containers":
            os.environ["CGO_ENABLED"] = "0"  # The image has no C library.
            yield Case(part, _store(part, [], "clouds.py"))
        case "hashicorp":
            build_hashicorp()
            yield Case(part, [f"--system={recorded.__file__}"], env={"PYTHONPATH": str(BUILD.parent)})
        case "etcd-raft":
            yield Case(part, _store_on_etcd_raft(part, []))
        case "bugs" | "liveness" | "mistakes":
            store = _store_on_etcd_raft if part == "mistakes" else _store
            for name, edits in PLANTED[part].items():
                if name in only or not only:
                    yield Case(name, store(name, edits), has_bug=True)
        case "black-box":
            yield from _black_boxes(only)


def _black_boxes(only: Sequence[str]) -> Iterator[Case]:
    for name in (*SAFETY_BUGS, CORRECT):
        if name in only or not only:
            has_bug = name != CORRECT
            env = {black_box.MUTANT: name if has_bug else ""}
            yield Case(f"black-box-{name}", [f"--system={black_box.__file__}"], has_bug, env)


def _designs(only: Sequence[str], seed: int) -> Iterator[Case]:
    for number, design in enumerate(draw_designs(seed), 1):
        if str(number) in only or not only:
            name = f"design-{number}"
            print(f"{name}:", *(f"{switch}={value}" for switch, value in design.items()), flush=True)
            yield Case(name, [f"--system={build_design(_fresh_folder(name), design)}"])


def _store(name: str, edits: Sequence[Edit], file: str = "minikv.py") -> list[str]:
    return [f"--system={build(_fresh_folder(name), edits).with_name(file)}"]


def _store_on_etcd_raft(name: str, edits: Sequence[Edit]) -> list[str]:
    return [f"--system={build_on_etcd_raft(_fresh_folder(name), edits)}"]


def _fresh_folder(name: str) -> Path:
    """Remove the store that an earlier measurement has built, and return its folder."""
    folder = FOLDER / name / "store"
    shutil.rmtree(folder, ignore_errors=True)
    return folder


def run_case(case: Case, seed: int, pytest_flags: Sequence[str]) -> Measurement:
    flags = ["-nauto", f"--seed={seed}", *case.flags, *pytest_flags]
    if case.has_bug:
        flags.append("-x")
    measurement = measure(FOLDER / case.name / f"s{seed}", flags, case.env)
    print(f"{case.name}, seed {seed}: {measurement}", flush=True)
    return measurement


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", default=USUAL_PARTS)
    parser.add_argument("--runs", type=int, default=1, help="how many seeds each system gets")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--only", type=lambda text: text.split(","), default=[], metavar="BUGS")
    options, pytest_flags = parser.parse_known_args()
    bug_names = [*(name for bugs in PLANTED.values() for name in bugs), *SAFETY_BUGS, CORRECT]
    design_numbers = [str(number + 1) for number in range(len(draw_designs(options.seed)))]
    for given, known in ((options.parts, PARTS), (options.only, [*bug_names, *design_numbers])):
        if unknown := set(given) - set(known):
            parser.error(f"{', '.join(unknown)}: expected some of {', '.join(known)}")

    orchestrator_s = None
    all_as_expected = True
    for part in options.parts:
        correct: list[Measurement] = []
        broken: list[Measurement] = []
        for case in cases_of(part, options.only, options.seed):
            measurements = broken if case.has_bug else correct
            measurements += [run_case(case, options.seed + run, pytest_flags) for run in range(options.runs)]

        if correct:
            pass_count = sum(run.exit_code == 0 for run in correct)
            median_s = median(run.wall_s for run in correct)
            ratio = f", {median_s / orchestrator_s:.2f} times the orchestrator's" if orchestrator_s else ""
            print(
                f"== {part}: {pass_count} of {len(correct)} pass; median {median_s:.0f} s{ratio}", flush=True
            )
            all_as_expected &= pass_count == len(correct)
            if part == "orchestrator":
                orchestrator_s = median_s
        if broken:
            times_s = [run.found_s for run in broken if run.found_s is not None]
            speed = f"; median {median(times_s):.0f} s, at most {max(times_s):.0f} s" if times_s else ""
            print(f"== {part}: {len(times_s)} of {len(broken)} found{speed}", flush=True)
            all_as_expected &= len(times_s) == len(broken)
    return 0 if all_as_expected else 1


if __name__ == "__main__":
    sys.exit(main())
