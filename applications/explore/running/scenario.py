"""Calls the user's scenario within a time limit, and tells what kind of error it raised."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import re
import signal
import threading
import uuid
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from crosswind.harness.errors import PlanError

# Client libraries share no base class for these errors, but they agree on the names.
_CONNECTION = re.compile(
    r"Connect(ion)?(Error|Failure|Closed|Lost|DoesNotExist)|Disconnect|IncompleteRead|ProtocolError"
    r"|NetworkError|ClientPayloadError|ChunkedEncodingError|EOFError"
)
_DATABASE_CONNECTION = re.compile(r"connect|socket|gone away", re.IGNORECASE)
_NUMBERS = itertools.count()


def new_key() -> str:
    """Return a key that no run has used, not even with the same seed, since a server may outlive the test.

    `explore` gives its scenario such a key. Use this to call the same scenario in a scripted test.

        with crosswind.start(Shop) as app, app.fault("lose-reply", "api", "db", at="COMMIT"):
            order(app, crosswind.new_key())
    """
    return f"k{next(_NUMBERS) % 10_000:04}{uuid.uuid4().hex[:8]}"


class Stuck(BaseException):
    """The scenario did not return in time. An `except Exception` in the scenario does not catch this."""


class Scenario:
    """A user's scenario function. Sync functions run in the caller's thread. Async runs all share one event loop."""

    def __init__(
        self, function: Callable[..., object], timeout_s: float, check: Callable[..., object] | None = None
    ) -> None:
        expect_function("scenario", function, "two", "app", "key")
        if check is not None:
            expect_function("check", check, "three", "app", "key", "finished")
        self.function = function
        self._check = check
        self._timeout_s = timeout_s
        # The caller's thread may be running a loop already.
        self._thread = ThreadPoolExecutor(1, "scenario")
        self._loop = asyncio.Runner()

    def run(self, app: object, unblock: Callable[[], object] = bool, *, key: str = "") -> None:
        """Run the scenario, by default with a new key. At the time limit, call `unblock` and interrupt it."""
        self._call("scenario", partial(self.function, app, key or new_key()), unblock)

    def check(self, app: object, key: str, finished: bool) -> None:
        """Run the check that follows a crash."""
        assert self._check
        self._call("check", partial(self._check, app, key, finished), bool)

    def _call(self, name: str, function: Callable[[], object], unblock: Callable[[], object]) -> None:
        self._timeout_message = f"the {name} did not return within {self._timeout_s:g} s (timeout_s)"
        with self._time_limit(unblock):
            returned = function()
            if inspect.iscoroutine(returned):
                returned = self._await(returned)
        if returned is False:
            raise AssertionError(f"the {name} returned False")

    def close(self) -> None:
        try:
            self._thread.submit(self._loop.close)
        finally:
            # After a Ctrl-C within `submit`, Python would wait for the new thread for ever as it exits.
            self._thread.shutdown(wait=False)

    def _await(self, work: Coroutine[Any, Any, object]) -> object:
        loop = self._thread.submit(self._loop.get_loop).result()
        task = loop.create_task(work)
        try:
            self._thread.submit(self._loop.run, asyncio.wait([task], timeout=self._timeout_s)).result()
            if not task.done():
                raise Stuck(self._timeout_message)
            return task.result()
        finally:
            loop.call_soon_threadsafe(task.cancel)

    @contextlib.contextmanager
    def _time_limit(self, unblock: Callable[[], object]) -> Iterator[None]:
        """Enforce the scenario's time limit on a `with` block: at the limit, call `unblock` and raise Stuck.

        Only the main thread can be interrupted, since that takes a signal. SIGALRM is left free for pytest-timeout.
        """
        thread = threading.current_thread()
        is_running = True
        expired = threading.Event()
        is_main = thread is threading.main_thread()

        def interrupt(*_: object) -> None:
            if is_running:
                raise Stuck(self._timeout_message)

        def expire() -> None:
            expired.set()
            if is_main and thread.ident:
                signal.pthread_kill(thread.ident, signal.SIGUSR2)
            unblock()

        previous_handler = signal.signal(signal.SIGUSR2, interrupt) if is_main else None
        timer = threading.Timer(self._timeout_s, expire)
        timer.start()
        try:
            yield
        except Exception:
            # After the limit, the error is probably caused by `unblock`. Stuck is raised below in its place.
            if not expired.is_set():
                raise
        finally:
            is_running = False
            timer.cancel()
            timer.join()
            if is_main:
                signal.signal(signal.SIGUSR2, previous_handler or signal.SIG_DFL)
        if expired.is_set():
            raise Stuck(self._timeout_message)


def expect_function(name: str, function: Callable[..., object], count: str, *arguments: str) -> None:
    try:
        inspect.signature(function).bind(*arguments)
    except TypeError:
        raise PlanError(
            f"the {name} must be a function of {count} arguments: def {name}({', '.join(arguments)})"
        ) from None
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise PlanError(f"the {name} is a generator, so its checks would never run; remove its `yield`")


def is_connection_error(error: BaseException, *, or_timeout: bool, depth: int = 5) -> bool:
    """Tell whether a client library raised this error, or one of its causes, because its connection broke.

    or_timeout: whether a timeout counts too
    depth:      how many levels of causes to look at
    """
    if isinstance(error, AssertionError) or not isinstance(error, Exception) or not depth:
        return False
    class_names = " ".join(kind.__name__ for kind in type(error).__mro__)
    if _CONNECTION.search(class_names) or (or_timeout and "Timeout" in class_names):
        return True
    if "RpcError" in class_names:  # gRPC has one class for all its codes
        code = re.search(r"StatusCode\.(\w+)", str(error))
        return code is not None and (
            code[1] == "UNAVAILABLE" or (or_timeout and code[1] == "DEADLINE_EXCEEDED")
        )
    # DB-API drivers raise this class also for errors that the server sent, which have a code.
    if "OperationalError" in class_names and _DATABASE_CONNECTION.search(str(error)):
        return not (getattr(error, "sqlstate", None) or getattr(error, "pgcode", None))
    causes = (cause for cause in (error.__cause__, *error.args) if isinstance(cause, BaseException))
    return any(is_connection_error(cause, or_timeout=or_timeout, depth=depth - 1) for cause in causes)
