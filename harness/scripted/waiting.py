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
        self._began_s = self._asked_s = self._looked_s = time.monotonic()
        self._excused_s = 0.0
        # The caller of `eventually`. It is noted now, since an async check runs on another stack.
        caller = sys._getframe(2)
        self._place = f"{Path(caller.f_code.co_filename).name}:{caller.f_lineno}"

    def run(self) -> Any:
        """Repeat the check, and return its last result. For an async check, return an awaitable instead."""
        __tracebackhide__ = True
        with waiting_for(f"the check at {self._place}"):
            while not inspect.isawaitable(answer := self._ask()):
                if self._is_over(answer):
                    return answer
                time.sleep(self._pause_s())
        if self._session:
            self._session.unused[self] = "an async check never ran; write `await` before eventually or stays"
        return self._run_async(answer)

    async def _run_async(self, answer: Any) -> Any:
        __tracebackhide__ = True
        if self._session:
            del self._session.unused[self]
        with waiting_for(f"the check at {self._place}"):
            while True:
                if inspect.isawaitable(answer):
                    answer = await self._awaited(answer)
                if self._is_over(answer):
                    return answer
                await asyncio.sleep(self._pause_s())
                answer = self._ask()

    def _ask(self) -> Any:
        __tracebackhide__ = True
        self._asked_s = time.monotonic()
        try:
            return self._check()
        except Exception as error:
            return error

    async def _awaited(self, answer: Awaitable[Any]) -> Any:
        try:
            return await asyncio.wait_for(answer, max(self._limit_s, 10.0))
        except Exception as error:
            return error

    def _pause_s(self) -> float:
        return min(LONGEST_PAUSE_S, max(SHORTEST_PAUSE_S, (time.monotonic() - self._began_s) / 10))

    def _is_over(self, answer: Any) -> bool:
        """Return whether the wait has succeeded; raise if it has failed."""
        __tracebackhide__ = True
        error = answer if isinstance(answer, Exception) else None
        if error and self._stays and self._met_restart(error):
            self._passed_s()
            return False
        # Not TypeError or AttributeError: `int(None)` is what a check meets before the value is there.
        if error and (
            self._stays or isinstance(error, (NameError, ImportError, PlanError, Crashed, NoEffect))
        ):
            raise error
        passed_s = self._passed_s()
        holds = error is None and bool(answer)
        if holds:
            return not self._stays or passed_s >= self._limit_s
        if not self._stays and passed_s < self._limit_s:
            return False
        said = f"raises {describe(error)}" if error else f"returns {answer!r:.200}"
        failure = (
            AssertionError(
                f"the check did not stay true for {self._limit_s:g} s: after {max(0, passed_s):.2f} s the check"
                f" {said}"
            )
            if self._stays
            else NotInTime(
                f"not within {self._limit_s:g} s: the check still {said} (eventually at {self._place})"
            )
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
        # The check may have heard of the kill before the session.
        self._session.loop.do(self._session.hear_exits())
        return self._session.restarted_s > self._asked_s

    def _passed_s(self) -> float:
        """Return the seconds from the start to the latest check, minus the time for restarts and delayed replies."""
        __tracebackhide__ = True
        session = self._session
        if session and (session.loop.do(session.starting()) or self._is_delayed(session)):
            self._excused_s = min(session.start_s, self._excused_s + time.monotonic() - self._looked_s)
        self._looked_s = time.monotonic()
        return self._asked_s - self._began_s - self._excused_s


def eventually(check: Check, within_s: float = 10.0) -> Any:
    """Repeat a check until it returns something true, and return that value.

    An exception in the check counts as false. After `within_s` this raises `NotInTime`. In a scripted test prefer
    `App.eventually`, which also notices a crashed node, and does not count the time of a restart.

        crosswind.eventually(lambda: outbox.count() == 0, within_s=5)
    """
    __tracebackhide__ = True
    return Waiting(check, seconds("within_s", within_s), None, stays=False).run()
