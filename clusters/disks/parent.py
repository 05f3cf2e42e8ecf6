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
# As a shell's for a command that it cannot execute.
_CANNOT_RUN = 126


def _kill_all() -> None:
    """Kill all descendants. They get SIGSTOP first, so that none of them reacts to the exit of another."""
    stopped: Tree = {}
    while new := {pid: of for pid, of in descendants(os.getpid()).items() if pid not in stopped}:
        send(new, signal.SIGSTOP)
        stopped |= new
    send(stopped, signal.SIGKILL)


def _reap(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ChildProcessError):
        while True:
            pid, status = os.wait()
            if pid == process.pid and process.returncode is None:
                process.returncode = os.waitstatus_to_exitcode(status)
            if (
                process.returncode is not None
                and os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None
            ):
                _kill_all()
    _say(process.returncode)


def _say(code: int) -> None:
    with contextlib.suppress(BrokenPipeError):
        os.write(1, b"%d" % code)


def _start(command: list[str], env: dict[str, str], directory: Path) -> None:
    stdin, stdout, stderr = (directory / name for name in STREAMS)
    with stdin.open("rb") as given, stdout.open("wb") as out, stderr.open("wb") as err:
        try:
            process = subprocess.Popen(command, stdin=given, stdout=out, stderr=err, env=env, process_group=0)
        except (OSError, ValueError) as error:
            err.write(str(error).encode())
            err.flush()
            _say(_CANNOT_RUN)
        else:
            threading.Thread(target=_reap, args=[process]).start()


def main(directory: Path, test: int) -> None:
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit())
    try:
        for command in map(json.loads, sys.stdin):
            if command == LEAVE:
                return
            _kill_all() if command == KILL else _start(command[0], command[1], directory)
    finally:
        _kill_all()
    scratch.clear(scratch.UNMOUNTED_WITHIN_S, test)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
