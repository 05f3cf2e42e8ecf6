"""Runs a share of the tests marked `long`. The commit's hash chooses them, so none stays unseen for long."""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence

PYTEST = (sys.executable, "-m", "pytest", "-q", "-n0", "-m", "long")
# An interrupted test may have to remove containers.
CLEAN_UP_S = 30.0


def shuffled(tests: Iterable[str], commit: str) -> list[str]:
    """Return the tests in the order of this commit."""
    return sorted(tests, key=lambda test: hashlib.sha256(f"{commit} {test}".encode()).digest())


def run(test: str, within_s: float) -> int | None:
    """Run one test, and return pytest's exit code, or None if the time ended first."""
    with subprocess.Popen([*PYTEST, "-rfEsx", test], stdin=subprocess.DEVNULL, process_group=0) as process:
        try:
            return process.wait(within_s)
        except subprocess.TimeoutExpired:
            return None
        finally:
            for signal_number in (signal.SIGINT, signal.SIGKILL):
                if process.poll() is None:
                    os.killpg(process.pid, signal_number)
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.wait(CLEAN_UP_S)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run long tests in an order that the commit decides, until the time is up. Return 1 if one fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("--start-s", type=float, default=30, help="start no further test after this time")
    parser.add_argument("--end-s", type=float, default=120, help="interrupt the last test at this time")
    options = parser.parse_args(arguments)
    # A shell's background jobs ignore SIGINT, and the tests would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    collection = subprocess.run([*PYTEST, "--collect-only"], stdout=subprocess.PIPE, text=True, check=False)
    # pytest lists the tests' ids first. A blank line separates them from its summary.
    listing, _, _ = collection.stdout.partition("\n\n")
    tests = [line for line in listing.splitlines() if "::" in line]
    if collection.returncode or not tests:
        print(f"{collection.stdout}the long tests could not be listed")
        return 1

    started_s = time.monotonic()
    has_failed = False
    for number, test in enumerate(shuffled(tests, options.commit), 1):
        print(f"long test {number} of {len(tests)} for {options.commit}: {test}", flush=True)
        exit_code = run(test, started_s + options.end_s - time.monotonic())
        has_failed |= bool(exit_code)
        if exit_code is None:
            print(f"NOT JUDGED, since the share's {options.end_s:g} s are over: {test}")
        if exit_code is None or time.monotonic() - started_s >= options.start_s:
            break
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
