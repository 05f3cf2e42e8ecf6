"""Runs a command as a user types it, and measures it from outside."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec
import psutil

SEED = 1
MB = 1e6
SAMPLE_S = 1.0


@dataclass(frozen=True)
class Command:
    """A command that has ended.

    memory: (time_ns, MB) of all its Python processes together; pages that they share count once
    largest_mb: the peak resident size of its largest process, which no sample can miss
    """

    code: int
    output: str
    ended_ns: int
    cpu_s: float
    memory: Sequence[tuple[int, float]]
    largest_mb: float

    @property
    def peak_mb(self) -> float:
        return max([self.largest_mb, *(mb for _, mb in self.memory)])


@dataclass(frozen=True)
class Run:
    """A run of pytest, with the directory that it wrote."""

    command: Command
    path: Path

    @cached_property
    def phases(self) -> dict[str, int]:
        return dict(self._read("run.json")["facts"]["phases"])

    @cached_property
    def operations(self) -> int:
        """Count the operations that clients invoked during the load."""
        begin_ns = self.phases["load"]
        end_ns = self.phases["heal"]
        with (self.path / "history.jsonl").open("rb") as file:
            ops = (msgspec.json.decode(line) for line in file if b'"invoke"' in line)
            return sum(op["process"] != "nemesis" and begin_ns <= op["time_ns"] <= end_ns for op in ops)

    @property
    def rate(self) -> float:
        return self.operations * 1e9 / (self.phases["heal"] - self.phases["load"])

    @property
    def after_load_s(self) -> float:
        """Return the time from the end of the load to the end of the command."""
        return (self.command.ended_ns - self.phases["heal"]) / 1e9

    @property
    def disk_mb(self) -> float:
        return sum(file.stat().st_size for file in self.path.rglob("*") if file.is_file()) / MB

    @property
    def verdict(self) -> str:
        return str(self._read("results.json")["valid"])

    def _read(self, name: str) -> Any:
        return json.loads((self.path / name).read_bytes())


def measure(arguments: Sequence[str], folder: Path) -> Command:
    """Run `python -m` with these arguments in a folder, and sample its memory until it ends."""
    folder.mkdir(parents=True, exist_ok=True)
    log = folder / "output.txt"
    memory = []
    with log.open("wb") as output:
        child = subprocess.Popen([sys.executable, "-m", *arguments], cwd=folder, stdout=output, stderr=output)

    # The descriptor becomes readable when the process ends.
    pidfd = os.pidfd_open(child.pid)
    while not select.select([pidfd], [], [], SAMPLE_S)[0]:
        memory.append((time.monotonic_ns(), _memory_mb(psutil.Process(child.pid))))
    os.close(pidfd)

    _, status, usage = os.wait4(child.pid, 0)
    child.returncode = os.waitstatus_to_exitcode(status)
    cpu_s = usage.ru_utime + usage.ru_stime
    largest_mb = usage.ru_maxrss * 1024 / MB
    return Command(child.returncode, log.read_text(), time.monotonic_ns(), cpu_s, memory, largest_mb)


def run(flags: str, folder: Path) -> Run:
    """Run pytest with these flags. Exit if it leaves no report."""
    print(f"pytest {flags} --seed={SEED}", file=sys.stderr, flush=True)
    command = measure(["pytest", *flags.split(), f"--seed={SEED}"], folder)
    path = (folder / "reports/runs/latest").resolve()
    if not (path / "report.html").exists():
        sys.exit(f"pytest {flags} left no report:\n{command.output}")
    return Run(command, path)


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def print_head(*cells: str) -> None:
    print_row(*cells)
    print("|---" * len(cells) + "|")


def _memory_mb(root: psutil.Process) -> float:
    """Add up private memory; of the files that each process maps, take the largest share."""
    private_kb = 0
    mapped_kb = 0
    for process in (root, *root.children(recursive=True)):
        with suppress(psutil.Error, OSError, KeyError):  # it has just ended
            if Path(process.exe()).name.startswith("python"):
                lines = Path(f"/proc/{process.pid}/smaps_rollup").read_text().splitlines()[1:]
                kb = {name: int(size) for name, size, _ in map(str.split, lines)}
                private_kb += kb["Pss_Anon:"] + kb["SwapPss:"]
                mapped_kb = max(mapped_kb, kb["Rss:"] - kb["Anonymous:"])
    return (private_kb + mapped_kb) * 1024 / MB
