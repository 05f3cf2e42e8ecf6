"""Answers a signal with the stacks of all threads and tasks. It runs in the user's Python, 3.8 or later.

The answer is a line of JSON in a deleted file, which Crosswind finds among the process's descriptors.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from types import FrameType

# A real-time signal that no common runtime uses.
SIGNAL = 57
ANSWER = "/dev/shm/crosswind-threads-"

_plain_pause = signal.pause
_answer_count = 0


def _pause() -> None:
    """Wait for a signal other than ours. Many servers end when `signal.pause` returns, and Python does not retry it."""
    while True:
        earlier_count = _answer_count
        _plain_pause()
        if _answer_count == earlier_count:
            return


def _answer(_signal: int, interrupted: FrameType | None) -> None:
    global _answer_count  # noqa: PLW0603
    _answer_count += 1
    if interrupted and interrupted.f_code is _pause.__code__:
        interrupted = interrupted.f_back
    with contextlib.suppress(Exception):  # The interrupted code would get it.
        import json
        import tempfile

        stacks = [(name, list(map(_row, frames))) for name, frames in [*_threads(interrupted), *_tasks()]]
        folder, _, prefix = ANSWER.rpartition("/")
        descriptor, path = tempfile.mkstemp(prefix=prefix, dir=folder)
        os.unlink(path)  # noqa: PTH108
        os.write(descriptor, json.dumps(stacks).encode() + b"\n")


def _row(frame: FrameType) -> tuple[str, int, str]:
    file = frame.f_code.co_filename
    return file if "<" in file else os.path.realpath(file), frame.f_lineno or 0, frame.f_code.co_name


def _threads(interrupted: FrameType | None) -> list[tuple[str, list[FrameType]]]:
    import threading
    import traceback

    innermost = {**sys._current_frames(), threading.get_ident(): interrupted}
    return [
        (f"thread {ident}", [caller for caller, _ in traceback.walk_stack(frame)])
        for ident, frame in innermost.items()
    ]


def _tasks() -> list[tuple[str, list[FrameType]]]:
    """Return the suspended tasks of all event loops. One that runs is on the stack of its thread."""
    import gc

    asyncio = sys.modules.get("asyncio")
    if asyncio is None:
        return []
    stacks = []
    for task in gc.get_objects():
        if not issubclass(type(task), asyncio.Task):
            continue
        frames: list[FrameType] = []
        coroutine = task.get_coro()
        while getattr(coroutine, "cr_frame", None) and not coroutine.cr_running:
            frames.insert(0, coroutine.cr_frame)
            coroutine = coroutine.cr_await
        if frames:
            stacks.append((task.get_name(), frames))
    return stacks


if __name__ == "sitecustomize":
    with contextlib.suppress(ValueError, OSError):  # An embedded interpreter may not handle signals.
        signal.signal(SIGNAL, _answer)
        signal.pause = _pause
    # This file hides the user's own of the same name, so import that one now.
    sys.path[:] = [folder for folder in sys.path if folder != __file__.rpartition("/")[0]]
    _this_module = sys.modules.pop(__name__)
    with contextlib.suppress(ImportError):
        __import__(__name__)
    sys.modules.setdefault(__name__, _this_module)
