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
    done = run(flags, folder)
    if done.command.code:
        sys.exit(f"pytest {flags} did not pass:\n{done.command.output}")
    return done


def registers(length_s: float, folder: Path) -> Run:
    return passing(f"--workload=register --rate=max --time-limit={math.ceil(length_s)}", folder)


def rows(scale: float, folder: Path) -> Iterator[Row]:
    # The three take turns, since a shared machine changes its speed from minute to minute.
    turns = [
        (registers(12, folder).rate, bare.rate(4, folder), bare.rate(4, folder, pinned=True))
        for _ in range(math.ceil(ROUNDS * scale))
    ]
    rate, bare_rate, pinned_rate = map(mean, zip(*turns, strict=True))
    yield (
        f"operations a second, beside a bare loop with the same client and {bare.THREADS} threads",
        (
            f"{rate / bare_rate:.2f} ({rate:,.0f} of {bare_rate:,.0f});"
            f" {rate / pinned_rate:.2f} if the loop is pinned to one core too"
        ),
        "0.5",
        rate >= 0.5 * bare_rate,
    )
    middle = registers(400_000 * scale * SPARE / rate, folder)
    yield (
        "from the end of the load to verdict and report",
        f"{middle.after_load_s:.1f} s at {middle.operations:,} operations",
        "5 s at 400,000",
        middle.after_load_s <= 5 and middle.operations >= 400_000,
    )
    yield client_processes(folder)
    yield sets(folder)
    long = registers(5_000_000 * scale * SPARE / min(rate, middle.rate), folder)
    yield (
        "memory of a `register` run",
        f"{long.command.peak_mb:.0f} MB at {long.operations:,} operations (verdict after {long.after_load_s:.0f} s)",
        "under 400 MB at 5 million",
        long.command.peak_mb < 400 and long.operations >= 5_000_000,
    )
    yield from judging(long, round(1_000_000 * scale), folder)


def client_processes(folder: Path) -> Row:
    flags = "--workload=register --rate=max"
    system = f"{costly.__file__}:Costly"
    one, two = (passing(flags + more, folder, system).rate for more in ("", " --client-processes=2"))
    return (
        "a client that computes for about 1 ms, with `--client-processes=2`",
        f"{two / one:.1f} times the rate ({two:,.0f} and {one:,.0f})",
        "faster than without",
        two > one,
    )


def sets(folder: Path) -> Row:
    short, long = (passing(f"--workload=set --rate=400 --time-limit={s}", folder) for s in (6, 60))
    return (
        "`--workload=set --rate=400`, 6 s and 60 s",
        (
            f"{short.rate:.0f} and {long.rate:.0f} a second; {short.command.peak_mb:.0f} and"
            f" {long.command.peak_mb:.0f} MB; {short.disk_mb:.1f} and {long.disk_mb:.1f} MB on disk"
        ),
        "the rate holds; under 300 MB; disk grows in step",
        long.rate >= 390 and long.command.peak_mb < 300 and long.disk_mb <= 11 * short.disk_mb,
    )


def judging(done: Run, operations: int, folder: Path) -> Iterator[Row]:
    file = folder / "history.edn"
    earlier = folder / "earlier"
    with (done.path / "history.jsonl").open() as lines, file.open("w") as edn:
        edn.writelines(map(as_edn, islice(lines, 2 * operations)))
    subprocess.run(["git", "archive", "-o", folder / "earlier.tar", EARLIER], check=True)
    shutil.unpack_archive(folder / "earlier.tar", earlier)
    words = ["crosswind", "judge", str(file), "--model=cas-register", "--budget=10m"]
    measure(words, earlier)  # its first use compiles
    # Python imports from its folder first
    now = measure(words, folder)
    then = measure(words, earlier)
    if now.code or then.code:
        sys.exit(f"crosswind judge did not say yes:\n{now.output}{then.output}")
    cpu = now.cpu_s / then.cpu_s
    memory = now.peak_mb / then.peak_mb
    yield (
        f"`crosswind judge`, {operations:,} operations of EDN, beside version 0.2.0",
        (
            f"{cpu:.2f} of the CPU time ({now.cpu_s:.1f} of {then.cpu_s:.1f} s),"
            f" {memory:.2f} of the memory ({now.peak_mb:,.0f} of {then.peak_mb:,.0f} MB)"
        ),
        "a third of both",
        max(cpu, memory) <= 1 / 3,
    )
    limited = measure([*words, f"--memory={LIMIT_MB}MB"], folder)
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
