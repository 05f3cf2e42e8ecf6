"""Measures whole commands on one Redis node, and prints them beside their targets: `make bench-runs`."""

from __future__ import annotations

import argparse
import json
import math
import shutil
import subprocess
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory

from benchmarks.runs import bare, costly
from benchmarks.runs.commands import Run, measure, print_head, print_row, run

ROUNDS = 5
# Version 0.2.0, which `crosswind judge` is compared with.
EARLIER = "7cc0262"
SPARE = 1.2  # a run is set in seconds, and must reach its number of operations
LIMIT_MB = 150

Row = tuple[str, str, str, bool]  # what, measured, target, and whether that is met


def passing(flags: str, folder: Path, system: str = "redis") -> Run:
    flags = f"--system={system} --nodes=1 --nemesis=none {flags}"
    result = run(flags, folder)
    if result.command.code:
        sys.exit(f"pytest {flags} did not pass:\n{result.command.output}")
    return result


def registers(length_s: float, folder: Path) -> Run:
    return passing(f"--workload=register --rate=max --time-limit={math.ceil(length_s)}", folder)


def rows(scale: float, folder: Path) -> Iterator[Row]:
    """Take each measurement, and yield its row: (what is measured, the result, the target, whether it is met).

    scale: a factor that shrinks the numbers of operations
    """
    # Compare the rate of a real run with that of a bare loop, which sends the same operations without the harness.
    # The measurements take turns, because the speed of a shared machine changes from minute to minute.
    rates = [
        (registers(12, folder).rate, bare.rate(4, folder), bare.rate(4, folder, pinned=True))
        for _ in range(math.ceil(ROUNDS * scale))
    ]
    rate, bare_rate, pinned_rate = map(mean, zip(*rates, strict=True))
    yield (
        f"operations a second, beside a bare loop with the same client and {bare.THREADS} threads",
        (
            f"{rate / bare_rate:.2f} ({rate:,.0f} of {bare_rate:,.0f});"
            f" {rate / pinned_rate:.2f} if the loop is pinned to one core too"
        ),
        "0.5",
        rate >= 0.5 * bare_rate,
    )

    # `registers` takes a duration, so the wanted number of operations is divided by the measured rate.
    medium_run = registers(400_000 * scale * SPARE / rate, folder)
    yield (
        "from the end of the load to verdict and report",
        f"{medium_run.after_load_s:.1f} s at {medium_run.operations:,} operations",
        "5 s at 400,000",
        medium_run.after_load_s <= 5 and medium_run.operations >= 400_000,
    )
    yield client_processes(folder)
    yield sets(folder)
    long_run = registers(5_000_000 * scale * SPARE / min(rate, medium_run.rate), folder)
    yield (
        "memory of a `register` run",
        (
            f"{long_run.command.peak_mb:.0f} MB at {long_run.operations:,} operations"
            f" (verdict after {long_run.after_load_s:.0f} s)"
        ),
        "under 400 MB at 5 million",
        long_run.command.peak_mb < 400 and long_run.operations >= 5_000_000,
    )
    yield from judging(long_run, round(1_000_000 * scale), folder)


def client_processes(folder: Path) -> Row:
    flags = "--workload=register --rate=max"
    system = f"{costly.__file__}:Costly"
    one = passing(flags, folder, system).rate
    two = passing(flags + " --client-processes=2", folder, system).rate
    return (
        "a client that computes for about 1 ms, with `--client-processes=2`",
        f"{two / one:.1f} times the rate ({two:,.0f} and {one:,.0f})",
        "faster than without",
        two > one,
    )


def sets(folder: Path) -> Row:
    """Return the row on the rate, memory and disk use of a run of sets, and of one 10 times as long."""
    short_run, long_run = (
        passing(f"--workload=set --rate=400 --time-limit={length_s}", folder) for length_s in (6, 60)
    )
    return (
        "`--workload=set --rate=400`, 6 s and 60 s",
        (
            f"{short_run.rate:.0f} and {long_run.rate:.0f} a second; {short_run.command.peak_mb:.0f} and"
            f" {long_run.command.peak_mb:.0f} MB; {short_run.disk_mb:.1f} and {long_run.disk_mb:.1f} MB on disk"
        ),
        "the rate holds; under 300 MB; disk grows in step",
        long_run.rate >= 390
        and long_run.command.peak_mb < 300
        and long_run.disk_mb <= 11 * short_run.disk_mb,
    )


def judging(source_run: Run, operations: int, folder: Path) -> Iterator[Row]:
    """Judge the start of a run's history with this version and with 0.2.0, and then with a memory limit."""
    file = folder / "history.edn"
    old_checkout = folder / "earlier"
    with (source_run.path / "history.jsonl").open() as lines, file.open("w") as edn:
        # Each operation has two lines: its invocation and its completion.
        edn.writelines(map(as_edn, islice(lines, 2 * operations)))
    subprocess.run(["git", "archive", "-o", folder / "earlier.tar", EARLIER], check=True)
    shutil.unpack_archive(folder / "earlier.tar", old_checkout)

    command = ["crosswind", "judge", str(file), "--model=cas-register", "--budget=10m"]
    # Python imports from the working directory first, so the folder selects the version. The old version runs once
    # beforehand, because its first run includes compiling.
    measure(command, old_checkout)
    current = measure(command, folder)
    old = measure(command, old_checkout)
    if current.code or old.code:
        sys.exit(f"crosswind judge did not say yes:\n{current.output}{old.output}")
    cpu_ratio = current.cpu_s / old.cpu_s
    memory_ratio = current.peak_mb / old.peak_mb
    yield (
        f"`crosswind judge`, {operations:,} operations of EDN, beside version 0.2.0",
        (
            f"{cpu_ratio:.2f} of the CPU time ({current.cpu_s:.1f} of {old.cpu_s:.1f} s),"
            f" {memory_ratio:.2f} of the memory ({current.peak_mb:,.0f} of {old.peak_mb:,.0f} MB)"
        ),
        "a third of both",
        max(cpu_ratio, memory_ratio) <= 1 / 3,
    )

    limited = measure([*command, f"--memory={LIMIT_MB}MB"], folder)
    yield (
        f"the same with `--memory={LIMIT_MB}MB`",
        f"{limited.peak_mb:.0f} MB, {limited.output.split()[1]}",
        "the limit holds",
        limited.peak_mb <= LIMIT_MB,
    )


def as_edn(line: str) -> str:
    op = json.loads(line)
    value = json.dumps(op["value"], separators=(" ", " ")).replace("null", "nil")
    return (
        f"{{:index {op['index']}, :time {op['time_ns']}, :type :{op['type']},"
        f" :process {op['process']}, :f :{op['f']}, :value {value}}}\n"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="share of the operations, for a quick look")
    scale = parser.parse_args().scale
    with TemporaryDirectory() as scratch:
        table = list(rows(scale, Path(scratch)))
    print_head("", "measured", "target", "met")
    for *cells, met in table:
        print_row(*cells, "yes" if met else "no")
    return int(not all(met for *_, met in table))


if __name__ == "__main__":
    sys.exit(main())
