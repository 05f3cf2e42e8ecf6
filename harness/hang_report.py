"""Answers SIGQUIT (Ctrl-\\) with what this process is waiting for, and with its stacks. The process goes on."""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import CoroutineType, FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio

_STDERR_FD = 2
# Where the report goes. pytest captures stderr, so its plugin names a copy of the original here.
_output_fd = _STDERR_FD
# The child processes that carry out runs for this one.
_child_pids: set[int] = set()


@contextmanager
def answering_sigquit(output_fd: int | None = None) -> Iterator[None]:
    """Print the report at each SIGQUIT during the block, unless the program has a handler of its own.

    output_fd: the file descriptor to print to, if it is not stderr
    """
    global _output_fd  # noqa: PLW0603 - a signal's handler belongs to the whole process
    is_main_thread = threading.current_thread() is threading.main_thread()
    if not is_main_thread or signal.getsignal(signal.SIGQUIT) not in (signal.SIG_DFL, signal.SIG_IGN):
        yield
        return
    _output_fd = _STDERR_FD if output_fd is None else output_fd
    previous_handler = signal.signal(signal.SIGQUIT, _print_report)
    try:
        yield
    finally:
        signal.signal(signal.SIGQUIT, previous_handler)
        _output_fd = _STDERR_FD


@contextmanager
def output_for_child() -> Iterator[int]:
    """Yield a file descriptor that a child process inherits, and gives to its `answering_sigquit`."""
    try:
        copy_fd = os.dup(_output_fd)
    except OSError:  # The program has closed its stderr.
        copy_fd = os.open(os.devnull, os.O_WRONLY)
    try:
        yield copy_fd
    finally:
        os.close(copy_fd)


@contextmanager
def passing_sigquit_to(child_pid: int) -> Iterator[None]:
    """Make a child print its report too. It has a session of its own, so the terminal's signal misses it."""
    _child_pids.add(child_pid)
    try:
        yield
    finally:
        _child_pids.discard(child_pid)


def report(interrupted_frame: FrameType | None = None) -> str:
    """Return the stack of each task and thread, followed by what the process is waiting for.

    The waits are those that `waiting_for` has named. They come last, so that they stay on the screen.

    interrupted_frame: where this thread was when the signal came
    """
    # Every command installs the handler, and few ever call it, so these imports wait until now.
    import asyncio
    import traceback

    from crosswind._log import open_waits, without_secrets

    waits = open_waits()
    lines = [f"\ncrosswind: stacks of process {os.getpid()}"]
    # A run's event loop has a thread of its own, so it is found through the tasks that wait in it.
    for loop in {wait.loop for wait in waits if wait.loop is not None}:
        for task in asyncio.all_tasks(loop):
            lines.append(f"task {task.get_name()}:")
            lines += _formatted(_frames_of_task(task))

    innermost_frames = sys._current_frames()
    if interrupted_frame is not None:
        innermost_frames[threading.get_ident()] = interrupted_frame
    for thread in threading.enumerate():
        if thread.ident in innermost_frames:
            lines.append(f"thread {thread.name}:")
            frames = [frame for frame, _ in traceback.walk_stack(innermost_frames[thread.ident])]
            lines += _formatted(frames[::-1])

    if not waits:
        lines.append(f"crosswind: process {os.getpid()} is in no wait that has a name; see its stacks above")
    for wait in waits:
        waited_s = time.monotonic() - wait.started_s
        lines.append(f"crosswind: process {os.getpid()} has waited {waited_s:.1f} s for {wait.what}")
    return without_secrets("\n".join(lines)) + "\n"


def _frames_of_task(task: asyncio.Task[object]) -> list[FrameType]:
    """Follow a task's chain of awaits. `Task.get_stack` gives only its outermost frame."""
    frames = []
    coroutine: object = task.get_coro()
    while isinstance(coroutine, CoroutineType) and coroutine.cr_frame is not None:
        frames.append(coroutine.cr_frame)
        coroutine = coroutine.cr_await
    return frames


def _formatted(frames: list[FrameType]) -> list[str]:
    return [f"  {frame.f_code.co_filename}:{frame.f_lineno} in {frame.f_code.co_name}" for frame in frames]


def _print_report(signal_number: int, frame: FrameType | None) -> None:
    # The signal may have interrupted a write to sys.stderr, whose buffer must not be entered twice.
    with suppress(OSError):
        os.write(_output_fd, report(frame).encode(errors="backslashreplace"))
    for child_pid in _child_pids.copy():
        with suppress(OSError):
            if _catches_sigquit(child_pid):
                os.kill(child_pid, signal.SIGQUIT)


def _catches_sigquit(pid: int) -> bool:
    """Return whether a process has a handler for SIGQUIT. One that is still starting would die of the signal."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        name, _, value = line.partition(":")
        if name == "SigCgt":
            # The mask has one bit for each signal, and signal 1 has the lowest.
            return bool(int(value, 16) & (1 << (signal.SIGQUIT - 1)))
    return False
