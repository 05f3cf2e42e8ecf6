"""Tells Crosswind which code waits for a socket. It runs in the user's Python, 3.8 or later.

A question is a line of numbers: a thread's id or 0, and the socket's descriptor. The answer has a line for each frame.
The imports are those that gevent leaves alone.
"""

from __future__ import annotations

import contextlib
import gc
import os
import sys
from _socket import AF_UNIX, socket
from _thread import start_new_thread
from collections.abc import Iterator
from types import FrameType
from typing import Any

# How many of the innermost frames may have the socket, and how many attributes may lead to it.
_FRAMES = 3
_STEPS = 3


def listen() -> None:
    """Answer questions in a thread, unless this process does so already."""
    listener = socket(AF_UNIX)
    try:
        listener.bind(f"\0crosswind-stacks-{os.getpid()}".ljust(108, "-"))
        listener.listen()
        listener.settimeout(None)
        start_new_thread(_serve, (listener,))
    except (OSError, RuntimeError):
        listener.close()


def _serve(listener: Any) -> None:
    while True:
        caller = socket(fileno=listener._accept()[0])
        with contextlib.closing(caller), contextlib.suppress(Exception):
            thread, descriptor = map(int, caller.recv(256).split()[:2])
            for frame in _sender(thread, descriptor) if descriptor else ():
                code = frame.f_code
                file = code.co_filename if "<" in code.co_filename else os.path.realpath(code.co_filename)
                caller.sendall(os.fsencode(f"{file}\t{frame.f_lineno or 0}\t{code.co_name}\n"))


def _sender(thread: int, descriptor: int) -> list[FrameType]:
    """Return the frames of the thread, or else of the task or greenlet whose innermost call has the socket."""
    import threading

    running = sys._current_frames()
    threads = {it.native_id: it.ident for it in threading.enumerate()}
    threads[os.getpid()] = threading.main_thread().ident  # after a fork, it still reports its parent's id
    if waiting := running.get(threads.get(thread) or 0):
        return _callers(waiting)
    kinds = {"asyncio": "Task", "greenlet": "greenlet"}
    task, greenlet = (getattr(sys.modules.get(module), name, ()) for module, name in kinds.items())
    units = [it for it in gc.get_objects() if issubclass(type(it), (task, greenlet))]
    stacks = {
        unit: _awaits(unit.get_coro()) if isinstance(unit, task) else _callers(unit.gr_frame)
        for unit in units
    }
    # A thread counts only within the modules that block on a socket. Elsewhere it may just have the connection.
    blocking = ("socket", "ssl", "redis", "psycopg")
    for ident, frame in running.items():
        if frame.f_globals.get("__name__", "").partition(".")[0] in blocking:
            stacks[ident] = _callers(frame)
    distances = {unit: near for unit, frames in stacks.items() if (near := _distance(frames, descriptor))}
    found = [it for it in distances if distances[it] == min(distances.values())]
    frames = []
    while len(found) == 1:  # `wait_for` and `gather` run a call in a task of its own
        frames += stacks.pop(found[0])
        found = [it for it in stacks if isinstance(it, task) and _waits_for(it, stacks[it], found[0])]
    return frames


def _callers(frame: FrameType | None) -> list[FrameType]:
    frames = []
    while frame:
        frames.append(frame)
        frame = frame.f_back
    return frames


def _awaits(step: Any) -> list[FrameType]:
    """Return the frames of a suspended coroutine, the innermost first."""
    if type(step).__name__ in ("coroutine_wrapper", "async_generator_asend", "async_generator_athrow"):
        step = gc.get_referents(step)[0]
    for kind, awaited in (("cr", "cr_await"), ("ag", "ag_await"), ("gi", "gi_yieldfrom")):
        inner = getattr(step, awaited, None)
        if inner is not None:
            frame = getattr(step, f"{kind}_frame")
            return [*_awaits(inner), frame] if frame and frame.f_lasti > 0 else _awaits(inner)
    return []


def _waits_for(task: Any, frames: list[FrameType], child: object) -> bool:
    awaited = [task._fut_waiter, *getattr(task._fut_waiter, "_children", ())]
    awaited += [frame.f_locals.get("fut") for frame in frames[:1] if frame.f_code.co_name == "wait_for"]
    return any(it is child for it in awaited)


def _distance(frames: list[FrameType], descriptor: int) -> int:
    """Return how many frames and attributes lie between a wait and the socket, or 0 if it is not near."""
    if frames and frames[0].f_code.co_name in ("sleep", "acquire"):
        return 0
    values: list[Any] = []
    for distance in range(_FRAMES + _STEPS - 1):
        values = list(_attributes(values))
        for frame in frames[:_FRAMES][distance : distance + 1]:
            values += [frame.f_locals.get(name) for name in ("self", "sock")]
            if frame.f_locals.get("fileno") == descriptor:
                return distance + 1
        if any(_descriptor(it) == descriptor for it in values):
            return distance + 1
    return 0


def _attributes(owners: list[Any]) -> Iterator[object]:
    for owner in owners:
        for name in ("_sock", "_transport", "_connection", "pgconn") if owner is not None else ():
            with contextlib.suppress(Exception):
                yield object.__getattribute__(owner, name)


def _descriptor(value: Any) -> object:
    with contextlib.suppress(Exception):  # it is closed
        if issubclass(type(value), socket):
            return value.fileno()
        if hasattr(type(value), "get_extra_info"):
            return value.get_extra_info("socket").fileno()
        if type(value).__name__ == "PGconn":
            return value.socket
    return None


if __name__ == "sitecustomize":
    listen()
    os.register_at_fork(after_in_child=listen)
    # This file hides the user's own of the same name.
    sys.path[:] = [it for it in sys.path if it != __file__.rpartition("/")[0]]
    _own = sys.modules.pop(__name__)
    with contextlib.suppress(ImportError):
        __import__(__name__)
    sys.modules.setdefault(__name__, _own)
