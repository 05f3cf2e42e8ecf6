"""Measure what the disk that can lose power costs, beside the real disk.

    python benchmarks/disk.py [DIRECTORY]        (below which both are; default: the temporary directory)

Prints operations per second: the median of the repeats, which take turns, and their range.
"""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from crosswind import Disk  # noqa: E402

REPEATS = 5
SECONDS = 0.5


def append_and_sync(file: int, count: int) -> None:
    os.write(file, b"x" * 200)
    os.fdatasync(file)


def write_page(file: int, count: int) -> None:
    os.pwrite(file, b"x" * 4096, count % 10_000 * 4096)


def write_megabyte(file: int, count: int) -> None:
    os.pwrite(file, b"x" * 2**20, count % 100 * 2**20)


def read_page(file: int, count: int) -> None:
    os.pread(file, 4096, count % 100 * 4096)


WORK: dict[str, Callable[[int, int], None]] = {
    "append 200 bytes and sync": append_and_sync,
    "write 4 KiB": write_page,
    "write 1 MiB": write_megabyte,
    "read 4 KiB": read_page,
}


def rate(folder: Path, work: Callable[[int, int], None]) -> float:
    """Return how often a second the work is done on a new file."""
    path = folder / "file"
    file = os.open(path, os.O_CREAT | os.O_RDWR)
    try:
        os.write(file, bytes(100 * 4096))
        os.fsync(file)
        started_s = time.perf_counter()
        count = 0
        while (now_s := time.perf_counter()) < started_s + SECONDS:
            work(file, count)
            count += 1
        return count / (now_s - started_s)
    finally:
        os.close(file)
        path.unlink()


def figures(rates: list[float]) -> str:
    return f"{statistics.median(rates):,.0f} ({min(rates):,.0f}–{max(rates):,.0f})"


def main() -> None:
    parent = sys.argv[1] if len(sys.argv) > 1 else None
    with tempfile.TemporaryDirectory(dir=parent) as scratch:
        real = Path(scratch, "real")
        ours = Path(scratch, "ours")
        real.mkdir()
        ours.mkdir()
        print(f"{REPEATS} repeats of {SECONDS:g} s; load average {os.getloadavg()[0]:.1f}\n")
        print("| a second | real disk | disk that can lose power | ratio |\n| --- | --- | --- | --- |")
        with Disk(ours):
            for name, work in WORK.items():
                real_rates = []
                our_rates = []
                for _ in range(REPEATS):
                    real_rates.append(rate(real, work))
                    our_rates.append(rate(ours, work))
                ratio = statistics.median(our_rates) / statistics.median(real_rates)
                print(f"| {name} | {figures(real_rates)} | {figures(our_rates)} | {ratio:.2f} |")


if __name__ == "__main__":
    main()
