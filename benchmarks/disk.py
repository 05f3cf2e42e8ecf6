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
        began = time.perf_counter()
        count = 0
        while (now := time.perf_counter()) < began + SECONDS:
            work(file, count)
            count += 1
        return count / (now - began)
    finally:
        os.close(file)
        path.unlink()


def figures(rates: list[float]) -> str:
    return f"{statistics.median(rates):,.0f} ({min(rates):,.0f}–{max(rates):,.0f})"


def main() -> None:
    with tempfile.TemporaryDirectory(dir=next(iter(sys.argv[1:]), None)) as scratch:
        real = Path(scratch, "real")
        ours = Path(scratch, "ours")
        real.mkdir()
        ours.mkdir()
        print(f"{REPEATS} repeats of {SECONDS:g} s; load average {os.getloadavg()[0]:.1f}\n")
        print("| a second | real disk | disk that can lose power | ratio |\n| --- | --- | --- | --- |")
        with Disk(ours):
            for name, work in WORK.items():
                pairs = [(rate(real, work), rate(ours, work)) for _ in range(REPEATS)]
                on_real, on_ours = ([pair[which] for pair in pairs] for which in (0, 1))
                ratio = statistics.median(on_ours) / statistics.median(on_real)
                print(f"| {name} | {figures(on_real)} | {figures(on_ours)} | {ratio:.2f} |")


if __name__ == "__main__":
    main()
