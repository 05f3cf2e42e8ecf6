"""Ends the processes that a task has started, also those that have left its session or lost their parent.

On Linux, the launcher adopts a task's orphans, and the worker adopts those of the launcher. A task stays in the
worker's process group, so that a signal to that group reaches it. Other systems have no adoption, so there a task gets
a process group of its own.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from pathlib import Path

_CAN_ADOPT = sys.platform == "linux"
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent ends."""
    if _CAN_ADOPT:
        _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def become_task() -> None:
    """Prepare a new child for a task: its standard input is empty, and it does not outlive the launcher."""
    with Path(os.devnull).open("rb") as empty:
        os.dup2(empty.fileno(), 0)
    if _CAN_ADOPT:
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    else:
        os.setpgid(0, 0)


def reap_orphans(task_pid: int) -> None:
    """Free the process ids of the adopted processes that have ended while a task runs."""
    while _CAN_ADOPT:
        ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        if ended is None or ended.si_pid == task_pid:
            return
        os.waitpid(ended.si_pid, 0)


def end_leftovers(task_pid: int) -> None:
    """Kill what a task has left behind. Its own process has ended."""
    if _CAN_ADOPT:
        end_children()
    else:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(task_pid, signal.SIGKILL)


def end_children() -> None:
    """Kill all children of this process. Their children are then adopted, and are killed in the next round."""
    while killed_pids := [pid for pid in _children() if _kill(pid)]:
        for pid in killed_pids:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, 0)


def _kill(pid: int) -> bool:
    try:
        os.kill(pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):  # A command such as sudo runs as another user.
        return False
    return True


def _children() -> list[int]:
    if not _CAN_ADOPT:
        return []
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return []  # This is the usual case, and it needs no search.
    pids = []
    for directory in Path("/proc").iterdir():
        if directory.name.isdigit():
            with contextlib.suppress(OSError):
                _state, parent_pid, *_ = (directory / "stat").read_bytes().rpartition(b")")[2].split()
                if int(parent_pid) == os.getpid():
                    pids.append(int(directory.name))
    return pids


def _prctl(option: int, value: int) -> None:
    import ctypes

    ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))
