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


def install(name: str, flags: argparse.Namespace) -> Path:
    if "/" in name:
        return Path(name).resolve()
    folder: Path = flags.folder.resolve() / name
    if not (folder / "installed").exists():
        if folder.exists():
            sys.exit(f"{folder} is not fully installed; remove it")
        if name == "petclinic" and not flags.petclinic:
            sys.exit("petclinic needs --petclinic, a clone of spring-projects/spring-petclinic")
        shutil.copytree(RECIPES / name, folder)
        env = os.environ | {"PETCLINIC": str(Path(flags.petclinic).resolve())}
        if subprocess.call(["sh", "-e", "install.sh"], cwd=folder, env=env):
            sys.exit(f"{folder}/install.sh has failed")
        (folder / "installed").touch()
    return folder


def explore(crosswind: Path, folder: Path, log: Path, flags: argparse.Namespace) -> Measured | None:
    as_user = ["--map-current-user", "--keep-caps"] if os.geteuid() else []
    offline = ["unshare", "--net", *as_user, "sh", "-c", 'ip link set lo up && exec "$@"', "-"]
    command = [
        str(crosswind),
        "explore",
        "app.toml",
        *flags.case,
        "--time-limit",
        flags.time_limit,
        "--",
        "bash",
        "e2e.sh",
    ]
    began_s = time.monotonic()
    races = dict[str, float]()
    report = None
    with (
        log.open("w", buffering=1) as lines,
        subprocess.Popen(
            [*offline, *command], cwd=folder, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process,
    ):
        for line in process.stdout or ():
            lines.write(f"{time.monotonic() - began_s:6.1f} {line}")
            if line.startswith("recorded "):
                began_s = time.monotonic()
            elif line.startswith("FOUND serial"):
                races.setdefault(line, time.monotonic() - began_s)
            elif line.startswith("Report: "):
                report = (folder / line.removeprefix("Report: ").strip()).with_name("exploration.json")
    return (
        Measured(races, json.loads(report.read_text())) if report and process.returncode in (0, 1) else None
    )


def cost_of(cases: list[dict[str, Any]]) -> str:
    """Return the time of the trials, with controls and repetitions, as a multiple of their allowance."""
    timed = [case for case in cases if case.get("work_s") and case["trials"]]
    allowed_s = sum(it["trials"] * (2 * it["work_s"] + OVERHEAD_S) for it in timed)
    return f"{sum(it['spent_s'] for it in timed) / allowed_s:.2f}" if timed else "-"


def show(name: str, side: str, run: Measured) -> bool:
    """Print one line, and return whether the application's races came in time."""
    first_s = min(
        (at_s for it, at_s in run.races.items() if re.search(TRUE_RACES.get(name, ""), it)), default=None
    )
    has_patch = any(re.match(LOST_PATCH, finding["name"]) for finding in run.result["findings"])
    figures = {
        "first true race" if name in TRUE_RACES else "first race": "none"
        if first_s is None
        else f"{first_s:.0f} s",
        "trials": len(run.result["trials"]),
        "first round done": run.result.get("first_round_done", "-"),
        "its time": f"{run.result.get('first_round_s') or 0:.0f} s",
        "cost of a trial": cost_of(run.result["cases"]),
        "cost under faults": cost_of([case for case in run.result["cases"] if len(case["actions"]) == 1]),
        "cases without a verdict": sum(bool(case["problem"]) for case in run.result["cases"]),
        **({"lost PATCH": has_patch} if name == "kinto" else {}),
    }
    print(f"{name:<10} {side}  {', '.join(f'{what}: {it}' for what, it in figures.items())}", flush=True)
    return name not in TRUE_RACES or (
        first_s is not None and first_s <= FIRST_RACE_S and (has_patch or name != "kinto")
    )


def main() -> int:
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
    parser.add_argument("--case", action="append", default=[], help="explore only this request or race")
    flags = parser.parse_args()
    is_met = True
    for name in (
        it for it in flags.applications if not ((Path(it) if "/" in it else RECIPES / it) / "e2e.sh").exists()
    ):
        parser.error(f"{name}: expected a path with app.toml and e2e.sh, or a name in {RECIPES}")
    if flags.side == "old" and not flags.old:
        parser.error("--side=old needs --old")
    sides = {"new": Path(sys.executable).parent} | (
        {"old": flags.old.resolve() / ".venv/bin"} if flags.old else {}
    )
    flags.folder.mkdir(parents=True, exist_ok=True)
    for folder in [install(it, flags) for it in flags.applications]:
        trials = {}
        for side in [flags.side] if flags.side else sides:
            log = flags.folder / f"{folder.name}-{side}.log"
            if run := explore(sides[side] / "crosswind", folder, log, flags):
                is_met &= show(folder.name, side, run) or side == "old"
                trials[side] = len(run.result["trials"])
            else:
                print(f"{folder.name} has no result; see {log}")
                is_met = False
        if len(trials) == 2:
            ratio = trials["new"] / max(1, trials["old"])
            print(f"{folder.name:<10} {ratio:.1f} times the trials")
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
