"""Virtual time: an event loop whose clock jumps from one event to the next."""

from __future__ import annotations

import asyncio
from asyncio import events
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from heapq import heappop, heappush
from typing import Any, TypeVar

T = TypeVar("T")


class StandstillError(Exception):
    """Raised if the run has not ended, but no more events are scheduled."""


class RestlessError(Exception):
    """Raised if events keep running while the simulated time does not advance."""


class StormError(Exception):
    """Raised if one simulated second has far more events than the load can explain."""


# Many times more events than a second can have. A whole run has some thousand.
MOST_EVENTS = 200_000
# How often a task is cancelled at the end of a run, if it goes on waiting.
MOST_CANCELS = 100
# Not zero, which code may take for a missing time.
START_NS = 1_000_000_000


class Handle:
    """The handle of a scheduled callback.

    It is smaller than asyncio.Handle, because a run creates thousands. It has no context variables, because
    simulations do not use them.
    """

    __slots__ = ("args", "callback", "is_cancelled")

    def __init__(self, callback: Callable[..., Any], args: tuple[Any, ...]) -> None:
        self.callback = callback
        self.args = args
        self.is_cancelled = False

    def cancel(self) -> None:
        """Cancel the callback. The event of a cancelled timer stays, and does nothing when it is due."""
        self.is_cancelled = True

    def cancelled(self) -> bool:
        return self.is_cancelled

    def run(self) -> None:
        if not self.is_cancelled:
            self.callback(*self.args)


class HaltedError(Exception):
    """Raised by `run_until_complete` after `halt` was called."""


class VirtualLoop:
    """A discrete-event loop for asyncio's tasks, futures and timers.

    It has no sockets or threads. Code that asks for them gets an AttributeError.

    now_ns:      the current time
    is_halted:   whether `halt` was called to end the run early
    most_events: the limit of events per simulated second. Exceeding it twice in a row ends the run with an error

    Nodes, network and disks use `at` directly, without a handle, which keeps the simulator fast. Events due
    at the same time run in the order in which they were scheduled.
    """

    def __init__(self) -> None:
        self.now_ns = START_NS
        self.most_events = MOST_EVENTS
        self.is_halted = False
        self._loop: Any = self  # asyncio takes it for a loop
        # A heap of (time in ns, sequence number, callback, arguments).
        self._events: list[tuple[int, int, Callable[..., Any], tuple[Any, ...]]] = []
        self._scheduled_count = 0
        self._ready: deque[Handle] = deque()
        self._error: BaseException | None = None

    def at(self, time_ns: int, callback: Callable[..., Any], *args: Any) -> None:
        """Schedule callback(*args) to run at `time_ns`, or at the current time if `time_ns` is in the past."""
        self._scheduled_count += 1
        now_ns = self.now_ns
        heappush(
            self._events, (time_ns if time_ns > now_ns else now_ns, self._scheduled_count, callback, args)
        )

    def run_until_complete(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to its end. Raises StandstillError, RestlessError, StormError, and the exceptions of
        events."""
        previous_loop = events._get_running_loop()
        events._set_running_loop(self._loop)
        task = self.create_task(coroutine)
        try:
            self._run(task)
            result: T = task.result()
            return result
        finally:
            if not task.done():
                self._end_tasks()
            events._set_running_loop(previous_loop)

    def _run(self, task: asyncio.Task[Any]) -> None:
        """Run events until the task is done.

        Raises RestlessError if the simulated time stops advancing, and StormError if it advances too slowly.
        """
        # Each round runs at most `most_events` events. A round is slow if the simulated time advances by less than a
        # second during it. One slow round is tolerated, but two in a row are an error. A round in which the time
        # advances by less than a millisecond is an error at once.
        was_slow = False
        while not task.done():
            since_ns = self.now_ns
            self._advance(task)
            passed_ns = self.now_ns - since_ns
            if passed_ns >= 1_000_000_000 or task.done():
                was_slow = False
                continue
            stands_still = passed_ns < 1_000_000
            if stands_still or was_slow:
                at_s = self.now_ns / 1e9
                passed_s = passed_ns / 1e9
                summary = f"{self.most_events:,} events within {passed_s:.3f} s, at {at_s:.3f} s"
                if stands_still:
                    raise RestlessError(f"{summary}: the simulation is stuck in a loop")
                raise StormError(summary)
            was_slow = True

    def _advance(self, task: asyncio.Task[Any]) -> None:
        """Run events until the task is done, or until `most_events` events have run.

        Callbacks that are ready now run before the clock jumps to the next event. An error that no task has handled,
        or that `halt` has stored, is raised here.
        """
        ready = self._ready
        pending = self._events
        for _ in range(self.most_events):
            if ready:
                self._drain()
            if self._error is not None and not task.done():
                error = self._error
                self._error = None
                raise error
            if task.done():
                return
            if not pending:
                raise StandstillError("no event is left, but the run has not ended")
            self.now_ns, _, callback, args = heappop(pending)
            callback(*args)

    def _end_tasks(self) -> None:
        """Cancel all tasks repeatedly until they have ended.

        One cancellation is not enough, because the cleanup of a task may wait for events that no longer come.
        """
        for _ in range(MOST_CANCELS):
            tasks = asyncio.all_tasks(self._loop)
            if not tasks:
                return
            for task in tasks:
                task.cancel()
            self._drain()

    def _drain(self) -> None:
        """Run all callbacks that are ready now."""
        ready = self._ready
        for _ in range(MOST_EVENTS):
            if not ready:
                return
            handle = ready.popleft()
            if not handle.is_cancelled:
                handle.callback(*handle.args)
        if ready:
            ready.clear()
            raise RestlessError(f"at {self.now_ns / 1e9:.3f} s tasks wake each other again and again")

    def halt(self) -> None:
        """Make run_until_complete cancel its coroutine before the next event, and raise HaltedError."""
        self.is_halted = True
        if self._error is None:
            self._error = HaltedError()

    def close(self) -> None:
        """Drop all events, and with them the tasks that wait for them."""
        self._events.clear()
        self._ready.clear()

    # The methods that asyncio calls.

    def time(self) -> float:
        return self.now_ns / 1e9

    def call_soon(self, callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Handle:
        handle = Handle(callback, args)
        self._ready.append(handle)
        return handle

    def call_soon_threadsafe(
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        return self.call_soon(callback, *args)

    def call_later(
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        handle = Handle(callback, args)
        self.at(self.now_ns + round(delay * 1e9), handle.run)
        return handle

    def call_at(
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Handle:
        handle = Handle(callback, args)
        self.at(round(when * 1e9), handle.run)
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self._loop)

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[Any]:
        return asyncio.Task(coro, loop=self._loop, name=name, context=context)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """End the run with an exception that no task has handled."""
        error = context.get("exception")
        if isinstance(error, BaseException) and self._error is None:
            self._error = error

    # asyncio calls this for every new future.
    get_debug = staticmethod(bool)

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False
