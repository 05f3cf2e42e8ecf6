"""Records the operations of clients in a project's own tests, and judges them."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.op import NamedProcess
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.harness.clients.recorder import Recorder
from crosswind.system.interface import Fail


@dataclass(slots=True)
class Answer:
    """Holds the result of an operation. Assign the result to `value`, which starts as the operation's argument."""

    value: Any


class Recording:
    """The operations of clients in any number of threads and asyncio tasks.

        recording = Recording()
        with recording("write", ["seat 1", 5]):
            client.write("seat 1", 5)
        with recording("read", ["seat 1", None]) as answer:
            answer.value = ["seat 1", client.read("seat 1")]
        recording.check("register")

    An operation that raises may have happened or not; if it raises crosswind.Fail, it did not. A read of None means
    that nothing was there.
    """

    def __init__(self) -> None:
        self._recorder = Recorder()
        self._process_numbers = count()
        self._process_of_client: dict[object, int] = {}

    @contextmanager
    def __call__(self, f: str, value: Any = None) -> Iterator[Answer]:
        """Record the `with` block as one operation of this thread or task.

        f, value: the operation's name and argument, in the form that the model expects (see docs/reference/judging.md)
        """
        client = _client()
        answer = Answer(value)
        if client not in self._process_of_client:
            self._process_of_client[client] = next(self._process_numbers)
        process = self._process_of_client[client]
        self._recorder.invoke(process, f, value, None)

        try:
            yield answer
        except Fail as error:
            self._recorder.complete(process, "fail", f, value, None, error=str(error))
            raise
        except BaseException as error:
            self._recorder.complete(process, "info", f, value, None, error=repr(error))
            # The outcome is unknown, so the client's next operation may overlap with this one. It therefore gets a
            # new process number. The name of that process says that it continues the same session.
            self._process_of_client[client] = NamedProcess(next(self._process_numbers), str(process))
            raise
        self._recorder.complete(process, "ok", f, answer.value, None)

    def check(self, model: str, **options: Any) -> Verdict:
        """Judge the history. Raises AssertionError, which shows why, unless the verdict is yes.

        model: as in `crosswind judge --model`; options: those of crosswind.checkers.judging.judge
        """
        __tracebackhide__ = True
        from crosswind.checkers.cli import explanation
        from crosswind.checkers.judging import judge

        history = History(ops=tuple(self._recorder.ops))
        verdict = judge(history, model, **options)
        if verdict.valid is not Validity.YES:
            raise AssertionError("\n".join([verdict.valid.value, *explanation(verdict, history)]))
        return verdict


def _client() -> object:
    """Return the identity of the current client: the running task, or else the thread."""
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return task or threading.current_thread()
