"""The clock of a cluster: this host's, or a simulated one."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from typing import Any

from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.loop import VirtualLoop


class HostClock:
    """This host's CLOCK_MONOTONIC."""

    virtual = False

    def now_ns(self) -> int:
        return time.monotonic_ns()

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run the coroutine to its end, in a thread with a loop of its own.

        So the caller may be an async test, and what a signal handler raises (Ctrl-C, pytest-timeout) never lands in
        the middle of the coroutine. It is cancelled instead, and the exception follows when it has cleaned up. A
        second Ctrl-C ends this process at once.
        """
        cancel: Future[Callable[[], object]] = Future()

        async def cancellable() -> None:
            task = asyncio.ensure_future(coroutine)
            cancel.set_result(partial(task.get_loop().call_soon_threadsafe, task.cancel))
            await task

        with ThreadPoolExecutor(1, "crosswind-run") as thread:
            done = thread.submit(asyncio.run, cancellable())
            try:
                while (
                    not done.done()
                ):  # a signal that reaches another thread is handled only when this one wakes
                    wait([done], timeout=0.2)
            except BaseException as error:
                if isinstance(error, KeyboardInterrupt):
                    signal.signal(signal.SIGINT, scratch.leave)
                with contextlib.suppress(RuntimeError):  # it has just ended
                    cancel.result()()
                raise
        done.result()


class VirtualClock:
    """A simulated cluster's own time."""

    virtual = True

    def __init__(self) -> None:
        self.loop = VirtualLoop()

    def now_ns(self) -> int:
        return self.loop.now_ns

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self.loop.run_until_complete(coroutine)
