"""One object of a user's Client, and the thread that it lives in.

Many drivers tie a lock, a transaction or a socket to the calling thread. So the constructor of a Client, all its
operations and its `close` run in the same thread.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from crosswind.clusters.user.clients.threads import IN_THREAD, Blocking, Overdue

# The load waits this long for `close`. A slower one keeps its thread, and the load goes on in a new thread.
CLOSE_WAIT_S = 0.02


class Connection(ABC):
    """Calls one Client in its thread. After a call has timed out, only `close` may follow.

    client: the user's object, or None until its constructor has returned
    """

    client: Any = None

    @abstractmethod
    async def call(self, timeout_s: float, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a function in the client's thread. Raises Overdue after the timeout."""

    @abstractmethod
    async def close(self) -> None:
        """Have the client closed, but not before its last call has returned.

        If its descriptor were closed earlier, another connection could get the number that this call still uses.
        """

    def _close_client(self) -> Any:
        """Call the client's `close`, at most once. It need not have one, and it may fail on a broken connection."""
        client = self.client
        self.client = None
        with contextlib.suppress(Exception):
            return client.close()
        return None


def new_connection(*, is_async: bool) -> Connection:
    """Return a connection that the calling coroutine can use. is_async: whether the Client has async methods"""
    if is_async:
        return _OnEventLoop()
    return _InCallersThread() if IN_THREAD.get() else _InOwnThread()


class _OnEventLoop(Connection):
    """The connection of an async client."""

    async def call(self, timeout_s: float, function: Callable[..., Any], *arguments: Any) -> Any:
        return await _within(timeout_s, _awaited(function, *arguments))

    async def close(self) -> None:
        with contextlib.suppress(Exception):
            await _awaited(self._close_client)


class _InOwnThread(Connection):
    """The connection of a blocking client whose caller runs on the event loop."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "user-client")

    async def call(self, timeout_s: float, function: Callable[..., Any], *arguments: Any) -> Any:
        context = contextvars.copy_context()
        result = self._thread.submit(context.run, call_for_future, function, *arguments)
        return await _within(timeout_s, asyncio.wrap_future(result))

    async def close(self) -> None:
        with contextlib.suppress(RuntimeError):  # Python is shutting down.
            self._thread.submit(contextvars.copy_context().run, self._close_client)
        self._thread.shutdown(wait=False)


class _InCallersThread(Connection):
    """The connection of a blocking client whose caller has a thread of its own (threads.py)."""

    _last_call: Blocking | None = None

    async def call(self, timeout_s: float, function: Callable[..., Any], *arguments: Any) -> Any:
        self._last_call = Blocking(function, arguments, time.monotonic() + timeout_s, self._close_client)
        return await self._last_call

    async def close(self) -> None:
        if self.client is None or self._is_abandoned():
            return
        try:
            with contextlib.suppress(Overdue):
                await self.call(CLOSE_WAIT_S, self._close_client)
        finally:
            # A load that is being cancelled makes no more calls. Closing in the wrong thread is better than a leak.
            if self.client is not None and not self._is_abandoned():
                substitute = _InOwnThread()
                substitute.client = self.client
                await substitute.close()

    def _is_abandoned(self) -> bool:
        """Return whether the client's thread was left behind in a call. That thread closes the client afterwards."""
        return self._last_call is not None and self._last_call.is_abandoned


def call_for_future(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a function, and replace StopIteration: a future cannot carry it, and would never be done."""
    try:
        return function(*arguments)
    except StopIteration as error:
        raise RuntimeError("StopIteration").with_traceback(error.__traceback__) from None


async def _awaited(function: Callable[..., Any], *arguments: Any) -> Any:
    result = function(*arguments)
    return await result if inspect.isawaitable(result) else result


async def _within(timeout_s: float, result: Awaitable[Any]) -> Any:
    try:
        async with asyncio.timeout(timeout_s) as limit:
            return await result
    except TimeoutError:
        if limit.expired():
            raise Overdue from None
        raise
