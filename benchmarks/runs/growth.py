"""Runs each workload at its usual length and at ten times that: `python -m benchmarks.runs.growth`."""

from __future__ import annotations

import argparse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.runs.commands import measure, print_head, print_row, run
from crosswind.workloads import WORKLOADS

LENGTHS_S = (12, 120)
REDIS = "--system=redis --nodes=1 --rate=400"
# Redis has no client for the first three, and its usual locks expire while they are held.
SYSTEMS = {
    "watch": "--system=etcd --nodes=1",
    "storage": "--system=orchestrator",
    "jobs": "--system=orchestrator",
    "lock": "--system=redis:LongLocks --nodes=1 --rate=400",
}
HEADS = ("verdict", "operations", "memory, MB", "disk, MB", "after the load, s", "judging again, CPU s")


def figures(workload: str, length_s: int, nemesis: str, folder: Path) -> list[str]:
    flags = (
        f"{SYSTEMS.get(workload, REDIS)} --workload={workload} --nemesis={nemesis} --time-limit={length_s}"
    )
    result = run(flags, folder / f"{workload}-{length_s}")
    judging = measure(["crosswind", "judge", str(result.path)], folder / workload)
    return [
        result.verdict,
        f"{result.operations:,}",
        f"{result.command.peak_mb:.0f}",
        f"{result.disk_mb:.1f}",
        f"{result.after_load_s:.1f}",
        f"{judging.cpu_s:.1f}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workloads", nargs="*", default=list(WORKLOADS))
    parser.add_argument("--nemesis", default="none")
    parser.add_argument("--jobs", type=int, default=3, help="runs at a time")
    parser.add_argument("--keep", type=Path, help="a folder for the runs, outside any project")
    options = parser.parse_args()
    with TemporaryDirectory() as scratch, ThreadPoolExecutor(options.jobs) as pool:
        folder = options.keep or Path(scratch)

        def both(workload: str) -> list[str]:
            """Return a workload's row, in which each cell shows a figure of the short run and of the long one."""
            short, long = (figures(workload, length_s, options.nemesis, folder) for length_s in LENGTHS_S)
            return [f"`{workload}`", *map("{} → {}".format, short, long)]

        rows = list(pool.map(both, options.workloads))
    print_head("workload", *HEADS)
    for row in rows:
        print_row(*row)


if __name__ == "__main__":
    main()
