"""Write reports of planted bugs under hidden names, to test whether the first screen names the cause.

    $ python scripts/blind_test.py --seed 7 --into blind

Open blind/01/report.html to blind/10/report.html. For each, write down the broken rule, the time and the
operations within a minute, without scrolling. Then compare with blind/key.txt.
"""

from __future__ import annotations

import argparse
import json
import shutil
from pathlib import Path
from random import Random, SystemRandom

from crosswind.harness.run import run_plan
from crosswind.harness.search.executors import processes
from crosswind.harness.search.sweep import Campaign, sweep
from crosswind.reports.page.html import write_report
from crosswind.system.orchestrator.mutants import MUTANTS


def main() -> None:
    """Write reports of failing runs of planted bugs without their names, and the answers into key.txt."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seed", type=int, help="draws the bugs (default: a new one, printed)")
    parser.add_argument("--bugs", type=int, default=10, help="how many (default 10)")
    parser.add_argument("--into", type=Path, default=Path("blind"), help="a new folder (default blind)")
    options = parser.parse_args()
    seed = SystemRandom().randrange(1_000_000) if options.seed is None else options.seed
    print(f"seed {seed}")
    options.into.mkdir(parents=True)

    bug_names = Random(f"{seed}/blind").sample(list(MUTANTS), options.bugs)
    answer_key = []
    for number, name in enumerate(bug_names, 1):
        # Try up to 500 seeds with this bug planted, and keep the runs that fail.
        with processes(1) as (executor, at_a_time):
            failing_runs = sweep(Campaign(seed, 500, mutant=name), executor, at_a_time).found
        if not failing_runs:
            print(f"{number:02}: not found within 500 seeds")
            continue

        run_directory = run_plan(failing_runs[0].plan, options.into / "runs").directory
        path = run_directory.rename(options.into / f"{number:02}")
        hide(path / "run.json", name)
        print(write_report(path))
        answer_key.append(
            f"{number:02}  {name}: {MUTANTS[name].summary}\n    {failing_runs[0].plan.command}\n"
        )

    shutil.rmtree(options.into / "runs")
    (options.into / "key.txt").write_text("".join(answer_key), encoding="utf-8")


def hide(file: Path, name: str) -> None:
    """Remove the bug's name from the run."""
    meta = json.loads(file.read_text(encoding="utf-8"))
    meta["plan"]["mutant"] = None
    meta["command"] = "(hidden)"
    meta["id"] = meta["id"].replace(f"-{name}", "")
    file.write_text(json.dumps(meta), encoding="utf-8")


if __name__ == "__main__":
    main()
