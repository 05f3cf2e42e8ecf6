"""Repeated checks: wait until a condition becomes true, or verify that it stays true for some time."""

from __future__ import annotations

import asyncio
import inspect
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from crosswind._log import waiting_for
from crosswind.clusters.user.clients.client import describe
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.errors import Crashed, NoEffect, NotInTime, seconds
from crosswind.harness.scripted.session import Session

Check = Callable[[], Any]
SHORTEST_PAUSE_S = 0.005
LONGEST_PAUSE_S = 0.05


class Waiting:
    """A check that is repeated until a time limit.

    The limit is extended while a node restarts or waits for a delayed reply. The extension is at most the system's
    `start_s`.
    stays: whether the check must be true all the time. Otherwise it must be true only once
    """

    def __init__(self, check: Check, limit_s: float, session: Session | None, *, stays: bool) -> None:
        if not callable(check):
            raise PlanError(f"the check is {check!r:.40}; expected a function, such as `lambda: …`")
        self._check = check
        self._limit_s = limit_s
        self._session = session
        self._stays = stays
        self._began_s = time.monotonic()
        self._check_called_s = self._began_s
        self._session_polled_s = self._began_s
        self._extension_s = 0.0
        # The caller of `eventually`. It is noted now, since an async check runs on another stack.
        caller = sys._getframe(2)
        self._location = f"{Path(caller.f_code.co_filename).name}:{caller.f_lineno}"

    def run(self) -> Any:
        """Repeat the check, and return its last result. For an async check, return an awaitable instead."""
        __tracebackhide__ = True
        with waiting_for(f"the check at {self._location}"):
            result = self._call_check()
            while not inspect.isawaitable(result):
                if self._is_over(result):
                    return result
                time.sleep(self._pause_s())
                result = self._call_check()
        if self._session:
            self._session.unused[self] = "an async check never ran; write `await` before eventually or stays"
        return self._run_async(result)

    async def _run_async(self, result: Any) -> Any:
        __tracebackhide__ = True
        if self._session:
            del self._session.unused[self]
        with waiting_for(f"the check at {self._location}"):
            while True:
                if inspect.isawaitable(result):
                    result = await self._awaited(result)
                if self._is_over(result):
                    return result
                await asyncio.sleep(self._pause_s())
                result = self._call_check()

    def _call_check(self) -> Any:
        """Return the check's result, or the exception that it raised."""
        __tracebackhide__ = True
        self._check_called_s = time.monotonic()
        try:
            return self._check()
        except Exception as error:
            return error

    async def _awaited(self, result: Awaitable[Any]) -> Any:
        try:
            return await asyncio.wait_for(result, max(self._limit_s, 10.0))
        except Exception as error:
            return error

    def _pause_s(self) -> float:
        return min(LONGEST_PAUSE_S, max(SHORTEST_PAUSE_S, (time.monotonic() - self._began_s) / 10))

    def _is_over(self, result: Any) -> bool:
        """Return whether the wait has succeeded; raise if it has failed.

        result: what the check has returned, or the exception that it has raised
        If `_stays` is set, the check must stay true until the limit. Otherwise it must become true before the limit.
        """
        __tracebackhide__ = True
        error = result if isinstance(result, Exception) else None
        # `stays` normally fails at the first error. It tolerates one that a deliberate restart has caused.
        if error and self._stays and self._met_restart(error):
            self._elapsed_s()  # This extends the limit while the server restarts.
            return False
        # Waiting does not cure these errors. TypeError and AttributeError are not among them, because a check may
        # meet `int(None)` before the value is there.
        is_fatal = isinstance(error, (NameError, ImportError, PlanError, Crashed, NoEffect))
        if error and (self._stays or is_fatal):
            raise error

        elapsed_s = self._elapsed_s()
        holds = error is None and bool(result)
        if holds:
            return not self._stays or elapsed_s >= self._limit_s
        if not self._stays and elapsed_s < self._limit_s:
            return False

        outcome = f"raises {describe(error)}" if error else f"returns {result!r:.200}"
        if self._stays:
            failure = AssertionError(
                f"the check did not stay true for {self._limit_s:g} s: after {max(0, elapsed_s):.2f} s the check"
                f" {outcome}"
            )
        else:
            failure = NotInTime(
                f"not within {self._limit_s:g} s: the check still {outcome} (eventually at {self._location})"
            )
        if self._session:
            self._session.explain(failure)
        raise failure from error

    def _is_delayed(self, session: Session) -> bool:
        """Tell whether a reply that the fault `late-reply` holds back is delaying the work.

        The reply counts as long as it is held, since a caller with many threads may only seem to have given up.
        """
        if self._stays or not session.holding:
            return bool(session.delaying)
        return session.loop.do(session.holds_a_reply())

    def _met_restart(self, error: Exception) -> bool:
        """Tell whether the check raised only because the fault `restart` had killed a server."""
        if self._session is None or isinstance(error, AssertionError):
            return False
        # The check may have noticed the kill before the session did, so let the session catch up.
        self._session.loop.do(self._session.hear_exits())
        return self._session.restarted_s > self._check_called_s

    def _elapsed_s(self) -> float:
        """Return the seconds from the start to the latest check, minus the time for restarts and delayed replies.

        If a restart or a delayed reply is under way, first add the time since the previous call to the extension.
        """
        __tracebackhide__ = True
        session = self._session
        if session and (session.loop.do(session.starting()) or self._is_delayed(session)):
            self._extension_s = min(
                session.start_s, self._extension_s + time.monotonic() - self._session_polled_s
            )
        self._session_polled_s = time.monotonic()
        return self._check_called_s - self._began_s - self._extension_s


def eventually(check: Check, within_s: float = 10.0) -> Any:
    """Repeat a check until it returns something true, and return that value.

    An exception in the check counts as false. After `within_s` this raises `NotInTime`. In a scripted test prefer
    `App.eventually`, which also notices a crashed node, and does not count the time of a restart.

        crosswind.eventually(lambda: outbox.count() == 0, within_s=5)
    """
    __tracebackhide__ = True
    return Waiting(check, seconds("within_s", within_s), None, stays=False).run()
