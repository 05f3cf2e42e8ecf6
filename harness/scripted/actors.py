"""Runs the functions of `together`."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import NamedTuple

from crosswind.clusters.proxies.threads import Threads
from crosswind.harness.scripted.loop import Loop

Function = Callable[[], object]


class _ActorThread(NamedTuple):
    """A thread, and the queue of the calls that it runs. None in the queue ends the thread."""

    thread: Thread
    calls: SimpleQueue[Callable[[], None] | None]


class Actors:
    """The threads that run the functions of `together`, one for each argument position.

    The threads and their thread-local connections live as long as the system runs. All async functions share one event
    loop. This is the caller's loop, if the caller has one. Otherwise it is a loop that lives as long as the system.
    """

    def __init__(self) -> None:
        self._threads: dict[int, _ActorThread] = {}
        self._loop = Loop(lambda: asyncio.sleep(0))

    def start(self, place: int, function: Function, loop: asyncio.AbstractEventLoop | None) -> Future[object]:
        """Run a function in the thread for argument position `place`, and return the future of its result.

        loop: the event loop in which an async function runs. If it is None, this object's own loop is used
        """
        future: Future[object] = Future()

        def run() -> None:
            try:
                result = function()
                if inspect.isawaitable(result):
                    coroutine = _awaited(result)
                    if loop:
                        result = asyncio.run_coroutine_threadsafe(coroutine, loop).result()
                    else:
                        result = self._loop.do(coroutine)
                future.set_result(result)
            except BaseException as error:
                future.set_exception(error)

        if place not in self._threads:
            calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
            thread = Thread(target=_serve, args=(calls,), name="actor", daemon=True)
            self._threads[place] = _ActorThread(thread, calls)
            thread.start()
        self._threads[place].calls.put(run)
        return future

    def is_in_sleep(self, place: int) -> bool:
        """Return whether the sync function at position `place` is in `time.sleep`, and so will continue by itself."""
        task = Path(f"/proc/self/task/{self._threads[place].thread.native_id}")
        try:
            return "nanosleep" in (task / "wchan").read_text()
        except OSError:
            return False

    def computes(self, place: int) -> bool:
        """Return whether the function at position `place`, or a child process of it, is busy. False without /proc."""
        task = Path(f"/proc/self/task/{self._threads[place].thread.native_id}")
        try:
            # The state follows the thread's name, which is in parentheses. R is running, and D waits for a disk.
            _, _, state = (task / "stat").read_bytes().rpartition(b") ")
            children = (task / "children").read_text()
        except OSError:
            return False
        # `activity` returns None if a thread of the child processes is not asleep.
        with contextlib.closing(Threads(*map(int, children.split()))) as programs:
            return state.startswith((b"R", b"D")) or programs.activity(()) is None

    def close(self) -> None:
        for _, calls in self._threads.values():
            calls.put(None)
        self._loop.close()


def _serve(calls: SimpleQueue[Callable[[], None] | None]) -> None:
    while call := calls.get():
        call()


async def _awaited(work: Awaitable[object]) -> object:
    return await work
