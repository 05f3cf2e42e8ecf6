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
# A history without keys, or with several workloads, must be judged from its beginning each time. The follower spends
# at most `_JUDGING_SHARE` of its time on judging, and stops judging such a history at MOST_JUDGED_AGAIN_BYTES.
_JUDGING_SHARE = 0.04
MOST_JUDGED_AGAIN_BYTES = 20_000_000
# A follower is stuck if it takes longer to finish than this time, plus the time to read the history at this speed.
_FINISH_TIMEOUT_S = 120
_MIN_BYTES_PER_SECOND = 500_000
_STDIN = 0
_STDOUT = 1


class Follower:
    """The harness' handle on the follower process. The process starts only for fail_fast, or for a long history."""

    def __init__(self, path: Path, *, fail_fast: bool) -> None:
        self._path = path
        self._fail_fast = fail_fast
        self._process: subprocess.Popen[bytes] | None = None

    def poll(self) -> bool:
        """Start the follower process if it is now needed. Return whether it found a violation since the last call."""
        if self._process is None and (self._fail_fast or is_long(self._path)):
            with contextlib.suppress(OSError):  # Without a follower, the run is judged afterwards.
                self._start()
        if self._process is None or self._process.stdout is None:
            return False
        return bool(self._process.stdout.read(1))

    def _start(self) -> None:
        command: list[str | Path] = [sys.executable, "-P", "-m", __name__, self._path]
        if self._fail_fast:
            command.append("fail-fast")
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=os.environ | {"OPENBLAS_NUM_THREADS": "1"},
            start_new_session=True,  # Ctrl-C must not end the follower, because the run is still judged.
        )
        assert self._process.stdout is not None
        os.set_blocking(self._process.stdout.fileno(), False)

    def finish(self) -> bool:
        """Wait for the digest and the columns of a long history, and return whether they were written."""
        process = self._process
        if process is None or process.stdin is None or not is_long(self._path):
            return False
        try:
            process.stdin.write(b"\n")
            history_bytes = (self._path / HISTORY).stat().st_size
            exit_code = process.wait(_FINISH_TIMEOUT_S + history_bytes / _MIN_BYTES_PER_SECOND)
            return exit_code == 0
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
    # The end of stdin is not enough, because a process that the harness has forked may keep the pipe open.
    harness_pid = os.getppid()
    while os.getppid() == harness_pid:
        readable, _, _ = select.select([_STDIN], [], [], 1.0)
        if readable:
            if not os.read(_STDIN, 1):
                break
            complete.set()

    for _ in range(3):  # The main thread may add a file meanwhile.
        _remove_parts(path, os.getpid())
    os._exit(1)


def _is_violated(path: Path) -> bool:
    """Return whether the history written so far shows a violation. It is judged as an unfinished run."""
    from crosswind.harness.judging.judge import data_verdicts, parts_of

    run = load(path)
    parts = list(parts_of(run).values())
    # Before the load begins, several workloads may still turn out to share data, which would look like a violation.
    if parts and "load" not in run.history.facts["phases"]:
        return False
    verdicts = (verdict for part in parts or [run] for verdict in data_verdicts(part))
    return any(verdict.valid is Validity.NO for verdict in verdicts)


def _follow(path: Path, *, fail_fast: bool) -> None:
    """Run as the follower process: scan the history as it grows, and write its digest when it is complete."""
    complete = threading.Event()
    threading.Thread(target=_listen, args=(path, complete), daemon=True).start()

    def until_complete(scan: Scan) -> None:
        """Scan until the history is complete. With `fail_fast`, also report the first violation on stdout."""
        is_judging = fail_fast
        has_keys = is_keyed(path)
        if is_judging and not has_keys:
            # Import the judge now. Otherwise the import would count as the cost of the first check, and so would
            # delay the second.
            importlib.import_module("crosswind.harness.judging.judge")

        def finds_violation() -> bool:
            # The scan judges a history of independent keys as it goes. Any other history must be judged again from
            # its start, which is done only while it is small.
            if has_keys:
                return scan.is_violated()
            return scan.bytes < MOST_JUDGED_AGAIN_BYTES and _is_violated(path)

        next_check_s = 0.0
        while not complete.is_set():
            # Read the next block. If there was none, or less than a block is left, give the history time to grow.
            has_advanced = scan.advance()
            if not has_advanced or scan.bytes + BLOCK_BYTES > (path / HISTORY).stat().st_size:
                complete.wait(POLL_S)

            if is_judging and time.monotonic() >= next_check_s:
                cpu_before_s = time.process_time()
                if finds_violation():
                    os.write(_STDOUT, b"\n")
                    is_judging = False
                # Wait in proportion to the cost of this check, so that checks take only a fixed share of the time.
                cost_s = time.process_time() - cpu_before_s
                next_check_s = time.monotonic() + cost_s / _JUDGING_SHARE

    RunDirectory(path).write_digest(until_complete)


if __name__ == "__main__":
    try:
        _follow(Path(sys.argv[1]), fail_fast="fail-fast" in sys.argv[2:])
    except (RecordError, HistoryError) as error:
        sys.exit(
            "crosswind: cannot judge the run while it is in progress, so it will be judged when it has ended:"
            f" {error}"
        )
