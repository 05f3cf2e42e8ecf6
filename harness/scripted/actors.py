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

from crosswind.clusters.proxies.threads import Threads
from crosswind.harness.scripted.loop import Loop

Function = Callable[[], object]


class Actors:
    """The threads that run the functions of `together`, one for each argument position.

    The threads and their thread-local connections live as long as the system runs. All async functions share one event
    loop. This is the caller's loop, if the caller has one. Otherwise it is a loop that lives as long as the system.
    """

    def __init__(self) -> None:
        self._threads: dict[int, tuple[Thread, SimpleQueue[Callable[[], None] | None]]] = {}
        self._loop = Loop(lambda: asyncio.sleep(0))

    def start(self, place: int, function: Function, loop: asyncio.AbstractEventLoop | None) -> Future[object]:
        future: Future[object] = Future()

        def run() -> None:
            try:
                result = function()
                if inspect.isawaitable(result):
                    work = _awaited(result)
                    result = (
                        asyncio.run_coroutine_threadsafe(work, loop).result() if loop else self._loop.do(work)
                    )
                future.set_result(result)
            except BaseException as error:
                future.set_exception(error)

        if place not in self._threads:
            calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
            self._threads[place] = Thread(target=_serve, args=(calls,), name="actor", daemon=True), calls
            self._threads[place][0].start()
        self._threads[place][1].put(run)
        return future

    def is_in_sleep(self, place: int) -> bool:
        """Return whether the sync function at position `place` is in `time.sleep`, and so will continue by itself."""
        try:
            return (
                "nanosleep" in Path(f"/proc/self/task/{self._threads[place][0].native_id}/wchan").read_text()
            )
        except OSError:
            return False

    def computes(self, place: int) -> bool:
        """Return whether the function at position `place`, or a child process of it, is busy. False without /proc."""
        task = Path(f"/proc/self/task/{self._threads[place][0].native_id}")
        try:
            state, children = (
                (task / "stat").read_bytes().rpartition(b") ")[2],
                (task / "children").read_text(),
            )
        except OSError:
            return False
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
