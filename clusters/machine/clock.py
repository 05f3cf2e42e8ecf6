"""The clock of a cluster: this host's, or a simulated one."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Coroutine
from concurrent.futures import Future, wait
from threading import Thread
from typing import Any

from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.loop import VirtualLoop


class HostClock:
    """This host's CLOCK_MONOTONIC."""

    virtual = False

    def now_ns(self) -> int:
        return time.monotonic_ns()

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run the coroutine to completion, in a new thread with its own event loop.

        The thread allows the caller to be an async test. It also keeps exceptions from signal handlers (Ctrl-C,
        pytest-timeout) out of the coroutine: the coroutine is cancelled, and the exception is raised after its
        cleanup. A second Ctrl-C ends this process at once.
        """
        cancel_request: Future[None] = Future()
        done: Future[None] = Future()

        async def cancellable() -> None:
            task = asyncio.ensure_future(coroutine)
            asyncio.wrap_future(cancel_request).add_done_callback(lambda _: task.cancel())
            await task

        def run_in_thread() -> None:
            if done.set_running_or_notify_cancel():
                try:
                    done.set_result(asyncio.run(cancellable()))
                except BaseException as error:
                    done.set_exception(error)

        try:
            Thread(target=run_in_thread, name="crosswind-run").start()
            _wait(done)
        except BaseException as error:
            if isinstance(error, KeyboardInterrupt):
                # With this handler, a second Ctrl-C ends the process, and another process removes its files.
                signal.signal(signal.SIGINT, scratch.leave)
            # `cancel` succeeds only if the thread has not started the coroutine yet.
            is_running = not done.cancel() and not done.done()
            if is_running:
                cancel_request.set_result(None)
                _wait(done)
            raise
        done.result()


def _wait(done: Future[None]) -> None:
    while not done.done():  # a signal that reaches another thread is handled only when this one wakes
        wait([done], timeout=0.2)


class VirtualClock:
    """The virtual clock of a simulated cluster."""

    virtual = True

    def __init__(self) -> None:
        self.loop = VirtualLoop()

    def now_ns(self) -> int:
        return self.loop.now_ns

    def run(self, coroutine: Coroutine[Any, Any, None]) -> None:
        self.loop.run_until_complete(coroutine)
