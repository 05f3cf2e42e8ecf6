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
_ATTRIBUTE_HOPS = 3
# The event loops that the last scan of the heap has found.
_loops: set[Any] = set()


def listen() -> None:
    """Answer questions in a thread, unless this process does so already."""
    listener = socket(AF_UNIX)
    try:
        # The name fills the whole address of a Unix socket.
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
            if not descriptor:
                continue
            for frame in _sender(thread, descriptor):
                code = frame.f_code
                file = code.co_filename if "<" in code.co_filename else os.path.realpath(code.co_filename)
                caller.sendall(os.fsencode(f"{file}\t{frame.f_lineno or 0}\t{code.co_name}\n"))


def _sender(thread: int, descriptor: int) -> list[FrameType]:
    """Return the stack of the code that waits for the socket `descriptor`, innermost frame first; [] if it is unknown.

    thread: the kernel's id of the thread that waits for the socket. If it is 0, search all tasks and greenlets
    """
    import threading

    thread_frames = sys._current_frames()
    idents = {each.native_id: each.ident for each in threading.enumerate()}
    idents[os.getpid()] = threading.main_thread().ident  # after a fork, it still reports its parent's id
    if waiting_frame := thread_frames.get(idents.get(thread) or 0):
        return _callers(waiting_frame)

    # A scan of a large heap takes so long that an application's timers send statements faster than they can pass.
    # So the event loops that an earlier scan has found are asked first.
    known_tasks = [task for loop in _loops for task in sys.modules["asyncio"].all_tasks(loop)]
    if known_tasks and (frames := _sender_among(known_tasks, thread_frames, descriptor)):
        return frames
    return _sender_among(_scan_heap(), thread_frames, descriptor)


def _class_of(module: str, name: str) -> Any:
    """Return a class without importing its module. The empty tuple stands for one of which nothing is an instance."""
    return getattr(sys.modules.get(module), name, ())


def _scan_heap() -> list[Any]:
    """Return all tasks and greenlets, and remember the event loops of the tasks."""
    task_class = _class_of("asyncio", "Task")
    waiter_classes = task_class, _class_of("greenlet", "greenlet")
    waiters = [value for value in gc.get_objects() if issubclass(type(value), waiter_classes)]
    _loops.clear()
    _loops.update(waiter.get_loop() for waiter in waiters if isinstance(waiter, task_class))
    return waiters


def _sender_among(
    waiters: list[Any], thread_frames: dict[int, FrameType], descriptor: int
) -> list[FrameType]:
    """Return the stack of the task, greenlet or thread that waits for a socket, or []."""
    task_class = _class_of("asyncio", "Task")
    stacks = {}
    for waiter in waiters:
        if isinstance(waiter, task_class):
            stacks[waiter] = _awaiting_frames(waiter.get_coro())
        else:
            stacks[waiter] = _callers(waiter.gr_frame)
    # Add the threads that are inside a package that blocks on sockets. Another thread may refer to the socket without
    # waiting for it.
    blocking_packages = ("socket", "ssl", "redis", "psycopg")
    for ident, frame in thread_frames.items():
        if frame.f_globals.get("__name__", "").partition(".")[0] in blocking_packages:
            stacks[ident] = _callers(frame)

    # The sender is the one that is nearest to the socket. If several are equally near, the answer is empty.
    distances = {waiter: _distance(stack, descriptor) for waiter, stack in stacks.items()}
    nearest = min((distance for distance in distances.values() if distance), default=None)
    candidates = [waiter for waiter, distance in distances.items() if distance == nearest]

    # Start with the sender's frames. `wait_for` and `gather` run a call in a task of its own, so continue with the
    # task that waits for the sender, and so on, as long as there is exactly one such task.
    frames = []
    while len(candidates) == 1:
        child = candidates[0]
        frames += stacks.pop(child)
        candidates = [
            waiter
            for waiter, stack in stacks.items()
            if isinstance(waiter, task_class) and _waits_for(waiter, stack, child)
        ]
    return frames


def _callers(frame: FrameType | None) -> list[FrameType]:
    frames = []
    while frame:
        frames.append(frame)
        frame = frame.f_back
    return frames


def _awaiting_frames(step: Any) -> list[FrameType]:
    """Return the frames of a suspended coroutine, the innermost first."""
    if type(step).__name__ in ("coroutine_wrapper", "async_generator_asend", "async_generator_athrow"):
        step = gc.get_referents(step)[0]
    # A coroutine, an async generator and a generator have different names for their frame and for what they await.
    for kind, awaited in (("cr", "cr_await"), ("ag", "ag_await"), ("gi", "gi_yieldfrom")):
        inner = getattr(step, awaited, None)
        if inner is not None:
            frame = getattr(step, f"{kind}_frame")
            if frame and frame.f_lasti > 0:
                return [*_awaiting_frames(inner), frame]
            return _awaiting_frames(inner)
    return []


def _waits_for(task: Any, frames: list[FrameType], child: object) -> bool:
    awaited = [task._fut_waiter, *getattr(task._fut_waiter, "_children", ())]
    awaited += [frame.f_locals.get("fut") for frame in frames[:1] if frame.f_code.co_name == "wait_for"]
    return any(future is child for future in awaited)


def _distance(frames: list[FrameType], descriptor: int) -> int:
    """Return how near the socket is to the innermost frame of a stack, or 0 if the stack does not refer to it.

    The distance is 1 if the innermost frame has the socket in a variable. Each step to an outer frame adds 1, and so
    does each attribute that must be followed, as in `self._sock`.
    """
    # Code that sleeps or waits for a lock is not waiting for the socket, even if it has it.
    if frames and frames[0].f_code.co_name in ("sleep", "acquire"):
        return 0
    # Each round follows one more attribute from the objects so far, and adds the objects of the next outer frame.
    objects: list[Any] = []
    near_frames = frames[:_FRAMES]
    for distance in range(1, _FRAMES + _ATTRIBUTE_HOPS):
        objects = list(_attributes(objects))
        if distance <= len(near_frames):
            variables = near_frames[distance - 1].f_locals
            objects += [variables.get("self"), variables.get("sock")]
            if variables.get("fileno") == descriptor:
                return distance
        if any(_descriptor(value) == descriptor for value in objects):
            return distance
    return 0


def _attributes(owners: list[Any]) -> Iterator[object]:
    """Yield those attributes of the objects that may lead to a socket."""
    for owner in owners:
        if owner is None:
            continue
        for name in ("_sock", "_transport", "_connection", "pgconn"):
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
    # This file hides the user's own of the same name, so import that one now.
    sys.path[:] = [folder for folder in sys.path if folder != __file__.rpartition("/")[0]]
    _own = sys.modules.pop(__name__)
    with contextlib.suppress(ImportError):
        __import__(__name__)
    sys.modules.setdefault(__name__, _own)
