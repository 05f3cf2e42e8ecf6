"""Compare `crosswind judge` with Porcupine: whole commands, from the same file to the verdict.

Needs Linux and Go, and Redis and etcd to record histories that are not in the cache. The exit code is 1 if verdicts
contradict each other.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from datetime import UTC, datetime
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from benchmarks.checkers.commands import Measured, build_porcupine, crosswind, porcupine
from benchmarks.checkers.recording import SOURCES, VALUES, Source, history, with_few_values

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "benchmarks" / "checkers" / "README.md"
HEAD = (
    "history",
    "faults",
    "clients",
    "operations",
    "valid",
    "Crosswind",
    "with `compiled`",
    "Porcupine",
    "our speed",
)
ROUNDS = 5
# A command that takes longer runs only once.
LONG_S = 5.0


def main() -> int:
    """Time our checker, with and without numba, and Porcupine on each history. Return 1 if their verdicts differ."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.checkers", description=__doc__)
    parser.add_argument(
        "--cache", type=Path, default=ROOT / "build" / "histories", help="folder of the histories"
    )
    parser.add_argument(
        "--up-to", type=int, default=1_000_000, metavar="N", help="skip histories of more operations"
    )
    parser.add_argument(
        "--write", type=Path, nargs="?", const=PAGE, metavar="PAGE", help="replace the page's table"
    )
    options = parser.parse_args()
    if not (shutil.which("go") and find_spec("numba")):
        raise RuntimeError("this benchmark needs Go and numba; install both")
    load = os.getloadavg()[0]
    rows = _histories(options.up_to, options.cache)
    program = build_porcupine(options.cache)

    lines = [_line(HEAD), _line(["---"] * len(HEAD))]
    verdicts_differ = False
    print(*lines, sep="\n")
    for source, size, remark, path in rows:
        results = _medians(
            [
                partial(crosswind, source.model, path, compiled=False),
                partial(crosswind, source.model, path, compiled=True),
                partial(porcupine, program, source.model, path),
            ]
        )
        our_result, _, porcupine_result = results
        verdicts = sorted({result.verdict for result in results if result.decided})
        verdicts_differ |= len(verdicts) > 1
        labels = (f"{source.system}, {source.workload}{remark}", source.nemesis, source.clients, f"{size:,}")
        lines.append(_line([*labels, " and ".join(verdicts), *results, speed(our_result, porcupine_result)]))
        print(lines[-1], flush=True)

    go_version = subprocess.check_output(["go", "env", "GOVERSION"], text=True).strip()
    machine = (
        f"{platform.machine()}, {os.cpu_count()} processors, Python {platform.python_version()}, {go_version}"
    )
    lines.append(f"\nMeasured on {datetime.now(UTC):%Y-%m-%d}: {machine}; load {load:.1f} at the start.")
    print(lines[-1])
    if options.write:
        # Replace the page's old table, from its header to the end of the sentence about the machine.
        page = re.sub(
            r"(?s)\| history \|.*? at the start\.", "\n".join(lines), PAGE.read_text("utf-8"), count=1
        )
        options.write.write_text(page, "utf-8")
    return int(verdicts_differ)


def _histories(max_operations: int, cache: Path) -> list[tuple[Source, int, str, Path]]:
    """Return the source, the size, a remark for the table and the file of each history. Record missing ones."""
    histories = []
    # Record in another process, so that this one stays small. The peak memory that is measured for a command starts at
    # that of its parent, which is this process.
    with ProcessPoolExecutor(1) as recorder:
        for source in SOURCES:
            for size in source.sizes:
                if size <= max_operations:
                    path = recorder.submit(history, source, size, cache).result()
                    histories.append((source, size, "", path))
        # A history in which values repeat is harder to judge. So add such a copy of each history of the first source.
        for source, size, _, path in list(histories):
            if source == SOURCES[0]:
                copy = recorder.submit(with_few_values, path).result()
                histories.append((source, size, f", {VALUES} values", copy))
    return histories


def speed(ours: Measured, theirs: Measured) -> str:
    """Return Porcupine's wall time divided by ours, in bold where we lose."""
    if not ours.decided:
        return "**no verdict**"
    ratio = theirs.wall_s / ours.wall_s
    if not theirs.decided:
        return f"over {ratio:.1f} ×"
    return f"{ratio:.2f} ×" if ratio >= 1 else f"**{ratio:.2f} ×**"


def _medians(commands: Sequence[Callable[[], Measured]]) -> list[Measured]:
    """Run the commands in turn. For each command, return the execution with the median wall time."""
    runs_by_command = [[command()] for command in commands]
    for _ in range(ROUNDS - 1):
        for command, runs in zip(commands, runs_by_command, strict=True):
            if runs[0].wall_s < LONG_S:
                runs.append(command())
    return [sorted(runs, key=lambda run: run.wall_s)[len(runs) // 2] for runs in runs_by_command]


def _line(cells: Sequence[object]) -> str:
    return f"| {' | '.join(map(str, cells))} |"


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (RuntimeError, subprocess.CalledProcessError) as error:
        sys.exit(str(error))
