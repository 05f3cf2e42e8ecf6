"""The parent process of the programs on a disk: `python -m crosswind.clusters.disks.parent SCRATCH TEST_PID`.

Each input line is JSON: [command, environment], KILL or LEAVE. This process adopts the orphans of each command. When
the command exits, it kills them and prints the exit code. The end of the input means that the test was killed.
This process then kills all its descendants, and removes the test's temporary directories.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.process_tree import Tree, descendants, send

KILL = "kill"
LEAVE = "leave"
STREAMS = ("stdin", "stdout", "stderr")
_PR_SET_CHILD_SUBREAPER = 36
# The exit code of a shell for a command that it cannot execute.
_CANNOT_RUN = 126


def _kill_all() -> None:
    """Kill all descendants. They get SIGSTOP first, so that none of them reacts to the exit of another."""
    stopped: Tree = {}
    while True:
        processes = descendants(os.getpid())
        new_processes = {pid: processes[pid] for pid in processes if pid not in stopped}
        if not new_processes:
            break
        send(new_processes, signal.SIGSTOP)
        stopped |= new_processes
    send(stopped, signal.SIGKILL)


def _reap(process: subprocess.Popen[bytes]) -> None:
    """Reap children until none is left, and then report the exit code of `process`.

    Once `process` has exited, all other descendants are killed.
    """
    with contextlib.suppress(ChildProcessError):  # No child is left.
        while True:
            pid, status = os.wait()
            if pid == process.pid and process.returncode is None:
                process.returncode = os.waitstatus_to_exitcode(status)
            if process.returncode is None:
                continue
            exited_child = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if exited_child is None:  # All the remaining children are still running.
                _kill_all()
    _report_exit_code(process.returncode)


def _report_exit_code(code: int) -> None:
    with contextlib.suppress(BrokenPipeError):
        os.write(1, b"%d" % code)


def _start(command: list[str], env: dict[str, str], directory: Path) -> None:
    stdin, stdout, stderr = (directory / name for name in STREAMS)
    with stdin.open("rb") as input_file, stdout.open("wb") as output_file, stderr.open("wb") as error_file:
        try:
            process = subprocess.Popen(
                command, stdin=input_file, stdout=output_file, stderr=error_file, env=env, process_group=0
            )
        except (OSError, ValueError) as error:
            error_file.write(str(error).encode())
            error_file.flush()
            _report_exit_code(_CANNOT_RUN)
        else:
            threading.Thread(target=_reap, args=[process]).start()


def main(directory: Path, test: int) -> None:
    """Run the commands from stdin. `directory` holds their standard streams, and `test` is the pid of the test."""
    # The orphans of the commands become children of this process, so that it can kill them.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    for signal_number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, lambda *_: sys.exit())
    try:
        for message in map(json.loads, sys.stdin):
            if message == LEAVE:
                return
            if message == KILL:
                _kill_all()
            else:
                command, env = message
                _start(command, env, directory)
    finally:
        _kill_all()
    # The input has ended without LEAVE. So the test was killed, and cannot remove its directories itself.
    scratch.clear(scratch.UNMOUNTED_WITHIN_S, test)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
