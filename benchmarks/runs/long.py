"""Prints the memory of one long run under faults, over time: `python -m benchmarks.runs.long FOLDER`."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from benchmarks.runs.commands import MB, print_head, print_row, run

FLAGS = "--system=etcd --workload=register --nemesis=partition,kill,pause --rate=400 --time-limit=1800"
PARTS = 10


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="for the run and its report, outside any project")
    parser.add_argument("--flags", default=FLAGS, help="of pytest")
    options = parser.parse_args()
    result = run(options.flags, options.folder)
    began_ns = result.phases["load"]
    part_ns = (result.phases["heal"] - began_ns) / PARTS

    # The load is cut into equal parts. One more part holds all that comes after the load.
    peaks_mb = [0.0] * (PARTS + 1)
    for time_ns, mb in result.command.memory:
        part = min(PARTS, max(0, int((time_ns - began_ns) / part_ns)))
        peaks_mb[part] = max(peaks_mb[part], mb)

    print_head("until minute", *(f"{n * part_ns / 60e9:.0f}" for n in range(1, PARTS + 1)), "verdict")
    print_row("peak memory, MB", *(f"{mb:.0f}" for mb in peaks_mb))
    report = result.path / "report.html"
    print(f"\n{result.operations:,} operations: {result.verdict}, {result.after_load_s:.0f} s after the load")
    print(f"{report}: {report.stat().st_size / MB:.1f} MB")
    return result.command.code


if __name__ == "__main__":
    sys.exit(main())
