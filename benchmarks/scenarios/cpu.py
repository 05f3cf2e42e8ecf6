"""Measures the CPU seconds of one scenario on the fixed tutorial store, by process. Linux only.

python -m benchmarks.scenarios.cpu --against ../another-checkout
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import psutil

from benchmarks.scenarios.bugs import build

_CHECKOUT = Path(__file__).parents[2]
# What a process uses after its last sample counts as "other", like the reapers.
_SAMPLE_S = 0.1
# {the end of an argument: the kind of process}
_KINDS = {".supervisor": "supervisor", ".ticker": "ticker", ".disks.daemon": "disks", "/minikv": "nodes"}
_OURS = ("run", "supervisor", "ticker", "disks", "other")
_COMMAND = "from crosswind.harness.cli import main; raise SystemExit(main())"
# Like a worker of pytest, this makes one run after another. It stops itself after each, to be measured.
_WORKER = """\
import contextlib, itertools, signal, sys, crosswind
for seed in itertools.count():
    with contextlib.redirect_stderr(sys.stdout):
        crosswind.run("minikv.py", nemesis=sys.argv[1], seed=seed)
    signal.raise_signal(signal.SIGSTOP)
"""


@dataclass(frozen=True)
class Cost:
    """The resource usage of one run. `memory_mb` is the peak resident memory of all its processes together."""

    cpu_s: dict[str, float]
    wall_s: float
    memory_mb: float

    @property
    def ours_s(self) -> float:
        return sum(self.cpu_s[kind] for kind in _OURS)


def measure(run: psutil.Popen) -> Cost:
    """Let a process go on, and follow it until it stops or ends."""
    started_s = time.monotonic()
    before = run.cpu_times()
    run.resume()
    last_samples: dict[int, tuple[str, float]] = {}
    max_bytes = 0
    while run.status() not in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE):
        resident_bytes = run.memory_info().rss
        for process in run.children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess):
                resident_bytes += process.memory_info().rss
                if arguments := process.cmdline():
                    times = process.cpu_times()
                    last_samples[process.pid] = (_kind(arguments), times.user + times.system)
        max_bytes = max(max_bytes, resident_bytes)
        time.sleep(_SAMPLE_S)

    after = run.cpu_times()
    cpu_s = dict.fromkeys([*_OURS, "nodes"], 0.0)
    for kind, spent_s in last_samples.values():
        cpu_s[kind] += spent_s
    children_s = after.children_user + after.children_system - before.children_user - before.children_system
    cpu_s["other"] += children_s - sum(cpu_s.values())
    cpu_s["run"] = after.user + after.system - before.user - before.system
    if run.poll():
        sys.exit("a run did not pass, so its cost says nothing")
    return Cost(cpu_s, time.monotonic() - started_s, max_bytes / 1e6)


def _kind(arguments: list[str]) -> str:
    for ending, kind in _KINDS.items():
        if any(argument.endswith(ending) for argument in arguments):
            return kind
    return "other"


def _start(checkout: Path, store: Path, program: str, *arguments: str) -> psutil.Popen:
    env = os.environ | {"PYTHONPATH": str(checkout.resolve())}
    return psutil.Popen(
        [sys.executable, "-c", program, *arguments], cwd=store, env=env, stdout=subprocess.DEVNULL
    )


def further_runs(checkout: Path, store: Path, nemesis: str) -> Generator[Cost, None, None]:
    worker = _start(checkout, store, _WORKER, nemesis)
    try:
        measure(worker)  # The first run also pays for the imports.
        while True:
            yield measure(worker)
    finally:
        with contextlib.suppress(psutil.NoSuchProcess):
            worker.kill()
        worker.wait()


def whole_commands(checkout: Path, store: Path, nemesis: str) -> Generator[Cost, None, None]:
    arguments = ["run", "--system=minikv.py", f"--nemesis={nemesis}"]
    for seed in itertools.count(1):
        yield measure(_start(checkout, store, _COMMAND, *arguments, f"--seed={seed}"))


def _print_row(title: str, costs: list[Cost]) -> None:
    seconds = [median(cost.cpu_s[kind] for cost in costs) for kind in _OURS]
    seconds.append(median(cost.ours_s for cost in costs))
    seconds.append(median(cost.cpu_s["nodes"] for cost in costs))
    cells = " | ".join(f"{value:.2f}" for value in seconds)
    wall_s = median(cost.wall_s for cost in costs)
    memory_mb = max(cost.memory_mb for cost in costs)
    print(f"| {title} | {cells} | {wall_s:.1f} s | {memory_mb:.0f} MB |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", type=Path, help="another checkout of Crosswind, to compare with")
    parser.add_argument("--nemesis", default="raft-shorter-log")
    parser.add_argument("--runs", type=int, default=3, help="the table has the medians of so many")
    parser.add_argument(
        "--command", action="store_true", help="measure all of `crosswind run`, not a further run"
    )
    flags = parser.parse_args()
    if flags.against and not (flags.against / "crosswind/__init__.py").is_file():
        parser.error(f"--against={flags.against}: expected the root of a checkout of Crosswind")
    costs_of = whole_commands if flags.command else further_runs

    checkouts = {"this one": _CHECKOUT}
    if flags.against:
        checkouts["the other"] = flags.against
    costs: dict[str, list[Cost]] = {title: [] for title in checkouts}
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        store = build(Path(folder, "store"), []).parent
        runs = {
            title: stack.enter_context(contextlib.closing(costs_of(checkout, store, flags.nemesis)))
            for title, checkout in checkouts.items()
        }
        # The checkouts take turns, so that a change in the machine's load hits both alike.
        for _ in range(flags.runs):
            for title in checkouts:
                costs[title].append(next(runs[title]))

    headings = ["checkout", *_OURS, "all ours", "nodes", "wall time", "memory"]
    print(f"| {' | '.join(headings)} |\n{'|---' * len(headings)}|")
    for title in checkouts:
        _print_row(title, costs[title])
    if flags.against:
        ratios = [this.ours_s / other.ours_s for this, other in zip(*costs.values(), strict=True)]
        print(f"\nratio: {median(ratios):.2f} in the median, from {min(ratios):.2f} to {max(ratios):.2f}")


if __name__ == "__main__":
    main()
