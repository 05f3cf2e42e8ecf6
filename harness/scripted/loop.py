"""Runs an event loop in a separate thread, so that a cluster keeps running while the test is blocked or debugged."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Future
from threading import Thread
from typing import Any, TypeVar

from crosswind.clusters.errors import ClusterError
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.errors import Crashed, NoEffect
from crosswind.reports.secrets import hide_in

T = TypeVar("T")
# The messages of these errors say everything. A traceback through the loop would only hide them.
_SELF_EXPLANATORY_ERRORS = (ClusterError, PlanError, Crashed, NoEffect)


class Loop:
    """An event loop that runs coroutines for other threads until it is closed.

    last: an async function that the loop runs when it closes, after all other tasks are cancelled
    """

    def __init__(self, last: Callable[[], Awaitable[None]]) -> None:
        self._loop = asyncio.new_event_loop()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing = asyncio.Event()
        self._closed: Future[None] = Future()
        self.is_open = True
        Thread(target=self._run, args=(last,), name="crosswind", daemon=True).start()

    def do(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the loop, and block until it ends."""
        __tracebackhide__ = True
        if not self.is_open:
            work.close()
            raise PlanError("the system has been stopped; use it only within `with crosswind.start(…)`")

        async def tracked() -> T:
            return await self.spawn(work)

        try:
            return asyncio.run_coroutine_threadsafe(tracked(), self._loop).result()
        except _SELF_EXPLANATORY_ERRORS as error:
            hide_in(error)
            raise error.with_traceback(None) from None

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that `close` will cancel. Call this method only from the loop's thread."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def close(self) -> None:
        """Stop the loop, and block until it has ended. The loop shuts down cleanly even if this call is interrupted."""
        if self.is_open:
            self.is_open = False
            self._loop.call_soon_threadsafe(self._closing.set)
        self._closed.result()

    def _run(self, on_close: Callable[[], Awaitable[None]]) -> None:
        """Run the loop in this thread until it is closed. Then cancel the remaining tasks, and await `on_close`."""

        async def serve() -> None:
            await self._closing.wait()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await on_close()

        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(serve())
        except BaseException as error:
            self._closed.set_exception(error)
        else:
            self._closed.set_result(None)
