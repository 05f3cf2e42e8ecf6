"""Times `crosswind.explore` here, and in another checkout if given. Exits with 1 if a bug is missed or a twin fails."""

from __future__ import annotations

import argparse
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path

# The twins that take longest come last, since the time limit may leave those out.
PROGRAMS = ("counter", "transfer", "shop", "lock", "queue", "cache", "payments", "outbox")
FAILURE = re.compile(r"\[\d+/\d+\] +FAIL")
TRIAL = re.compile(r"^\[(\d+)/\d+\]", re.MULTILINE)


def explore(python: Path, name: str, mode: str, until_s: float) -> tuple[float | None, str]:
    """Explore a program, and return its time and its output. Raises TimeoutError at `until_s`.

    In the mode "bug", the time runs until the first failure. In the mode "twin", the program's correct version is
    explored, and the time runs until it has passed. The time is None if that did not happen.

    until_s: the deadline, on the clock time.monotonic
    """
    with tempfile.TemporaryDirectory() as directory:
        # Run in a folder that holds only a link to the benchmarks. Python imports from the working directory first, so
        # in this repository's root, even the Python of an older checkout would import this checkout's crosswind.
        Path(directory, "benchmarks").symlink_to(Path(__file__).resolve().parents[1])
        command = [str(python), "-m", "benchmarks.first_failure.programs", name, mode]
        began_s = time.monotonic()
        first_failure_s = None
        output = ""
        with subprocess.Popen(
            command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as process:
            assert process.stdout
            deadline_timer = threading.Timer(until_s - began_s, process.send_signal, [signal.SIGINT])
            deadline_timer.daemon = True
            deadline_timer.start()
            kill_timer = threading.Timer(10, process.kill)  # an older release may hang after Ctrl-C
            for line in process.stdout:
                output += line
                if mode == "bug" and first_failure_s is None and FAILURE.match(line):
                    first_failure_s = time.monotonic() - began_s
                    process.send_signal(signal.SIGINT)
                    kill_timer.start()
            deadline_timer.cancel()
            kill_timer.cancel()
    if time.monotonic() > until_s:
        raise TimeoutError
    if mode == "twin" and process.returncode == 0:
        return time.monotonic() - began_s, output
    return first_failure_s, output


def compare(pythons: Sequence[Path], names: Sequence[str], mode: str, until_s: float) -> tuple[str, bool]:
    """Print a row for each program. Return the table cells with the total times, and whether all results were right."""
    totals_s = [0.0] * len(pythons)
    counted_programs = 0
    all_right = True
    for name in names:
        try:
            results = [explore(python, name, mode, until_s) for python in pythons]
        except TimeoutError:
            print(f"{mode:4} {name:9} left out by --time-limit-s", flush=True)
            continue

        times_s = []
        cells = []
        for python, (seconds, output) in zip(pythons, results, strict=True):
            trials = max(map(int, TRIAL.findall(output)), default=0)
            if seconds is None:
                all_right = False
                print(f"WRONG RESULT of {name} ({mode}) with {python}:\n{output[-1500:]}", file=sys.stderr)
                cells.append(f"wrong ({trials:2} trials)")
            else:
                times_s.append(seconds)
                cells.append(f"{seconds:5.1f} s ({trials:2} trials)")
        print(f"{mode:4} {name:9}", *cells, sep="   ", flush=True)

        # A program counts only if every checkout got it right, so that the totals are comparable.
        if len(times_s) == len(pythons):
            totals_s = [total_s + time_s for total_s, time_s in zip(totals_s, times_s, strict=True)]
            counted_programs += 1
    total_cells = [f"{total_s:.1f} s" for total_s in totals_s]
    return " | ".join([f"{counted_programs} programs", *total_cells]), all_right


def wait_s(python: Path) -> float:
    """Return the median time from a failed run to the next trial, on a fresh cluster with PostgreSQL."""
    _, output = explore(python, "transfer", "wait", time.monotonic() + 600)
    waits = re.findall(r"^waited (\S+)", output, re.MULTILINE)
    if not waits:
        sys.exit(f"no trial got a fresh cluster with {python}:\n{output[-1500:]}")
    print(f"wait {python}: {', '.join(waits)} s", flush=True)
    return statistics.median(map(float, waits))


def main() -> int:
    """Time explorations with this checkout, and perhaps an older one. Return 1 if any result was wrong."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("older", type=Path, nargs="?", help="a checkout with a .venv, to compare with")
    parser.add_argument("--only", nargs="+", choices=PROGRAMS, default=PROGRAMS)
    parser.add_argument("--rows", nargs="+", choices=("wait", "bug", "twin"), default=("wait", "bug", "twin"))
    parser.add_argument("--time-limit-s", type=float, default=3600, help="leave out what takes longer")
    options = parser.parse_args()
    # Background processes of a shell ignore SIGINT, and so would the explorations that this one has to end.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    pythons = [Path(sys.executable)]
    if options.older:
        pythons.insert(0, options.older.absolute() / ".venv/bin/python")
    if not pythons[0].exists():
        parser.error(f"{pythons[0]} is missing; run `make setup` in that checkout")

    print(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}", flush=True)
    until_s = time.monotonic() + options.time_limit_s
    rows = []
    all_right = True
    if "wait" in options.rows:
        wait_cells = [f"{wait_s(python):.2f} s" for python in pythons]
        rows.append(" | ".join(["a fresh cluster with PostgreSQL", *wait_cells]))
    for mode, title in (
        ("bug", "the first confirmed failure"),
        ("twin", "a whole exploration of correct twins"),
    ):
        if mode in options.rows:
            cells, is_right = compare(pythons, options.only, mode, until_s)
            rows.append(f"{title}, {cells}")
            all_right &= is_right
    head = "| | older | this |\n|---|---|---|" if options.older else "| | time |\n|---|---|"
    print("", head, *(f"| {row} |" for row in rows), sep="\n")
    return int(not all_right)


if __name__ == "__main__":
    sys.exit(main())
