"""Measure the plain `crosswind explore` on real applications. Nothing else should run.

    python -m benchmarks.real_applications --petclinic CLONE [--old CHECKOUT] [APPLICATION ...]

An application is a name in benchmarks/applications, which is installed once, or a folder with app.toml and e2e.sh.
Each run takes the time limit, in a network namespace of its own, so that no application can call home.
Exits with 1 if a target is missed.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

RECIPES = Path(__file__).with_name("applications")
FIRST_RACE_S = 20.0
# A trial may take twice as long as its requests with their work, and this much more.
OVERHEAD_S = 0.3
# The known races, model-labelled. Of other applications, any race counts.
TRUE_RACES = {
    "wordpress": r"two concurrent runs of POST .*`\S*wp_(users|comments|posts)`",
    "petclinic": r"two concurrent runs of POST /owners/\*/pets/new.*`pets`",
    "kinto": r"PUT \S+/records/\* #2 both answered 200|PATCH .*`objects`",
}
LOST_PATCH = r"serial:PATCH [^+]*\+PATCH .*objects"


@dataclass
class Measured:
    """One exploration. races: the seconds from the end of the recording to each race, by its sentence"""

    races: dict[str, float]
    result: dict[str, Any]
    wall_s: float


def install(name: str, options: argparse.Namespace) -> Path:
    """Return an application's folder. Install it from its recipe, unless it is a path or already installed."""
    if "/" in name:
        return Path(name).resolve()
    folder: Path = options.folder.resolve() / name
    if not (folder / "installed").exists():
        if folder.exists():
            sys.exit(f"{folder} is not fully installed; remove it")
        if name == "petclinic" and not options.petclinic:
            sys.exit("petclinic needs --petclinic, a clone of spring-projects/spring-petclinic")
        shutil.copytree(RECIPES / name, folder)
        env = os.environ | {"PETCLINIC": str(Path(options.petclinic).resolve())}
        if subprocess.call(["sh", "-e", "install.sh"], cwd=folder, env=env):
            sys.exit(f"{folder}/install.sh has failed")
        (folder / "installed").touch()
    return folder


def explore(crosswind: Path, folder: Path, log: Path, options: argparse.Namespace) -> Measured | None:
    """Explore an application without a network, and log its output with times. Return None if it has no result."""
    # The exploration runs in a new network namespace that has only loopback. A user other than root needs a user
    # namespace for that.
    as_user = ["--map-current-user", "--keep-caps"] if os.geteuid() else []
    offline = ["unshare", "--net", *as_user, "sh", "-c", 'ip link set lo up && exec "$@"', "-"]
    command = [
        str(crosswind),
        "explore",
        "app.toml",
        *options.case,
        "--time-limit",
        options.time_limit,
        f"--seed={options.seed}",
        "--",
        "bash",
        "e2e.sh",
    ]
    launched_s = time.monotonic()
    began_s = launched_s
    # {the line that reports a race: the seconds from the end of the recording until it first appeared}
    races = dict[str, float]()
    report = None
    with (
        log.open("w", buffering=1) as log_file,
        subprocess.Popen(
            [*offline, *command], cwd=folder, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process,
    ):
        for line in process.stdout or ():
            log_file.write(f"{time.monotonic() - began_s:6.1f} {line}")
            if line.startswith("recorded "):
                # The recording has ended. All later times count from here.
                began_s = time.monotonic()
            elif line.startswith("FOUND serial"):  # This line reports a race.
                races.setdefault(line, time.monotonic() - began_s)
            elif line.startswith("Report: "):
                report = (folder / line.removeprefix("Report: ").strip()).with_name("exploration.json")
    # The exit codes 0 and 1 are a pass and a failure. Any other means that there is no verdict.
    if report is None or process.returncode not in (0, 1):
        return None
    return Measured(races, json.loads(report.read_text()), time.monotonic() - launched_s)


def cost_of(cases: list[dict[str, Any]]) -> str:
    """Return the time of the trials, with controls and repetitions, as a multiple of their allowance."""
    timed = [case for case in cases if case.get("work_s") and case["trials"]]
    allowed_s = sum(case["trials"] * (2 * case["work_s"] + OVERHEAD_S) for case in timed)
    return f"{sum(case['spent_s'] for case in timed) / allowed_s:.2f}" if timed else "-"


def show(name: str, side: str, run: Measured) -> bool:
    """Print the figures of a run, and return whether the application's known races were found in time.

    side: "old" or "new", the checkout that has made the run
    """
    # An application without known races gets the empty pattern, which matches every race.
    race_pattern = TRUE_RACES.get(name, "")
    race_times_s = [at_s for sentence, at_s in run.races.items() if re.search(race_pattern, sentence)]
    first_s = min(race_times_s, default=None)
    found_lost_patch = any(re.match(LOST_PATCH, finding["name"]) for finding in run.result["findings"])

    race_label = "first true race" if name in TRUE_RACES else "first race"
    figures = {
        race_label: "none" if first_s is None else f"{first_s:.0f} s",
        "trials": len(run.result["trials"]),
        "first round done": run.result.get("first_round_done", "-"),
        "its time": f"{run.result.get('first_round_s') or 0:.0f} s",
        "cost of a trial": cost_of(run.result["cases"]),
        "cost under faults": cost_of([case for case in run.result["cases"] if len(case["actions"]) == 1]),
        "cases without a verdict": sum(bool(case["problem"]) for case in run.result["cases"]),
        "wall time": f"{run.wall_s:.0f} s",
        "load": f"{os.getloadavg()[0]:.1f}",
    }
    if name == "kinto":
        figures["lost PATCH"] = found_lost_patch
    cells = [f"{label}: {figure}" for label, figure in figures.items()]
    print(f"{name:<10} {side}  {', '.join(cells)}", flush=True)
    activities = sorted(run.result.get("seconds_of", {}).items(), key=lambda activity: -activity[1])
    print(" " * 15, ", ".join(f"{activity} {seconds:.0f} s" for activity, seconds in activities), flush=True)

    if name not in TRUE_RACES:
        return True
    if name == "kinto" and not found_lost_patch:
        return False
    return first_s is not None and first_s <= FIRST_RACE_S


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("applications", nargs="*", default=[*TRUE_RACES, "unleash"])
    parser.add_argument(
        "--folder",
        type=Path,
        default=Path.home() / ".cache/crosswind/applications",
        help="for installations and logs",
    )
    parser.add_argument("--petclinic", default="", help="a clone of spring-projects/spring-petclinic")
    parser.add_argument("--old", type=Path, help="an older checkout, with its .venv")
    parser.add_argument("--side", choices=["old", "new"], help="run only this one")
    parser.add_argument("--time-limit", default="3m")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--case", action="append", default=[], help="explore only this request or race")
    options = parser.parse_args()

    for name in options.applications:
        recipe = Path(name) if "/" in name else RECIPES / name
        if not (recipe / "e2e.sh").exists():
            parser.error(f"{name}: expected a path with app.toml and e2e.sh, or a name in {RECIPES}")
    if options.side == "old" and not options.old:
        parser.error("--side=old needs --old")
    return options


def main() -> int:
    options = parse_options()
    bin_folders = {"new": Path(sys.executable).parent}
    if options.old:
        bin_folders["old"] = options.old.resolve() / ".venv/bin"
    sides = [options.side] if options.side else list(bin_folders)
    options.folder.mkdir(parents=True, exist_ok=True)
    folders = [install(name, options) for name in options.applications]

    targets_met = True
    for folder in folders:
        trials_by_side = {}
        for side in sides:
            log = options.folder / f"{folder.name}-{side}.log"
            run = explore(bin_folders[side] / "crosswind", folder, log, options)
            if run is None:
                print(f"{folder.name} has no result; see {log}")
                targets_met = False
                continue
            was_in_time = show(folder.name, side, run)
            if side == "new" and not was_in_time:
                targets_met = False
            trials_by_side[side] = len(run.result["trials"])
        if len(trials_by_side) == 2:
            ratio = trials_by_side["new"] / max(1, trials_by_side["old"])
            print(f"{folder.name:<10} {ratio:.1f} times the trials")
    return int(not targets_met)


if __name__ == "__main__":
    sys.exit(main())
