"""A helper process that reads a run's history while it is written, and checks it for violations.

The process also saves a summary (digest) and a columnar copy of the history. When the history is complete, the harness
writes a line to the process's stdin. If stdin closes, the harness has exited. If the plan sets `fail_fast`, the
process writes a line to its stdout at the first violation.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import select
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path

from crosswind.checkers.history import HistoryError
from crosswind.checkers.online.scan import BLOCK_BYTES, Scan
from crosswind.checkers.verdict import Validity
from crosswind.reports.stored.record import HISTORY, RecordError, RunDirectory, is_keyed, is_long, load

POLL_S = 0.1
# Workloads without keys, and several in one run, are judged from their beginning each time: for this share of the
# time, and up to this size.
_SHARE = 0.04
MOST_JUDGED_AGAIN_BYTES = 20_000_000
# A follower that takes longer to finish is stuck.
_FINISH_S = 120
_LEAST_BYTES_A_SECOND = 500_000


class Follower:
    """The harness' handle on the follower process. The process starts only for fail_fast, or for a long history."""

    def __init__(self, path: Path, *, fail_fast: bool) -> None:
        self._path = path
        self._fail_fast = fail_fast
        self._process: subprocess.Popen[bytes] | None = None

    def poll(self) -> bool:
        """Start the follower process if it is now needed. Return whether it found a violation since the last call."""
        if self._process is None and (self._fail_fast or is_long(self._path)):
            with contextlib.suppress(OSError):  # then the run is judged afterwards
                self._process = subprocess.Popen(
                    [sys.executable, "-P", "-m", __name__, self._path, *["fail-fast"] * self._fail_fast],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    bufsize=0,
                    env=os.environ | {"OPENBLAS_NUM_THREADS": "1"},
                    start_new_session=True,  # after Ctrl-C the run is still judged
                )
                assert self._process.stdout is not None
                os.set_blocking(self._process.stdout.fileno(), False)
        return bool(self._process and self._process.stdout and self._process.stdout.read(1))

    def finish(self) -> bool:
        """Wait for the digest and the columns of a long history, and return whether they were written."""
        process = self._process
        if process is None or process.stdin is None or not is_long(self._path):
            return False
        try:
            process.stdin.write(b"\n")
            return (
                process.wait(_FINISH_S + (self._path / HISTORY).stat().st_size / _LEAST_BYTES_A_SECOND) == 0
            )
        except (BrokenPipeError, subprocess.TimeoutExpired):
            return False

    def close(self) -> None:
        """Kill the follower process, and delete its incomplete output files."""
        if self._process is not None:
            with self._process as process:
                process.kill()
            _remove_parts(self._path, process.pid)
            self._process = None


def _remove_parts(path: Path, pid: int) -> None:
    for part in path.glob(f".*.{pid}.part"):
        shutil.rmtree(part, ignore_errors=True)


def _listen(path: Path, complete: threading.Event) -> None:
    """Note when the history is complete, and end this process when the harness has ended."""
    parent = os.getppid()  # a process that the harness has forked may keep the pipe open
    while os.getppid() == parent:
        if select.select([0], [], [], 1.0)[0]:
            if not os.read(0, 1):
                break
            complete.set()
    for _ in range(3):  # the main thread may add a file meanwhile
        _remove_parts(path, os.getpid())
    os._exit(1)


def _is_violated(path: Path) -> bool:
    """Return whether the history written so far shows a violation. It is judged as an unfinished run."""
    from crosswind.harness.judging.judge import data_verdicts, parts_of

    run = load(path)
    parts = parts_of(run).values()
    if parts and "load" not in run.history.facts["phases"]:  # they may yet turn out to share data
        return False
    return any(verdict.valid is Validity.NO for part in parts or [run] for verdict in data_verdicts(part))


def _follow(path: Path, *, fail_fast: bool) -> None:
    complete = threading.Event()
    threading.Thread(target=_listen, args=(path, complete), daemon=True).start()

    def until_complete(scan: Scan) -> None:
        looking = fail_fast
        keyed = is_keyed(path)
        due_s = 0.0
        if looking and not keyed:  # or the first look would seem dear, and the second come late
            importlib.import_module("crosswind.harness.judging.judge")
        while not complete.is_set():
            if not scan.advance() or scan.bytes + BLOCK_BYTES > (path / HISTORY).stat().st_size:
                complete.wait(POLL_S)
            if looking and time.monotonic() >= due_s:
                began_s = time.process_time()
                if (
                    scan.is_violated()
                    if keyed
                    else scan.bytes < MOST_JUDGED_AGAIN_BYTES and _is_violated(path)
                ):
                    os.write(1, b"\n")
                    looking = False
                due_s = time.monotonic() + (time.process_time() - began_s) / _SHARE

    RunDirectory(path).write_digest(until_complete)


if __name__ == "__main__":
    try:
        _follow(Path(sys.argv[1]), fail_fast="fail-fast" in sys.argv[2:])
    except (RecordError, HistoryError) as error:
        sys.exit(
            "crosswind: cannot judge the run while it is in progress, so it will be judged when it has ended:"
            f" {error}"
        )
