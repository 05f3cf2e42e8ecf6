"""Requests from one process to another over its stdin and stdout: JSON lines, answered in any order.

A request {"id", "verb", arguments…} is answered by {"id", "ok": result} or {"id", "error": one line}. A
line without an id is a notification. After an unexpected error, the answer also has its "traceback".
"""

from __future__ import annotations

import asyncio
import json
import sys
import traceback
from collections.abc import Awaitable, Callable
from typing import Any

from crosswind._log import log_command
from crosswind.clusters.errors import ClusterError, HelperFailed

LINE_BYTES = 2**22
# The last line of a harness that ends in order.
GOODBYE = b"goodbye\n"

Message = dict[str, Any]
Tell = Callable[[Message], None]


class Pipe:
    """Sends requests to a child process. Its stdin and stdout must be pipes with the buffer limit LINE_BYTES.

    who:           the name of the process in error messages
    news(message): called with each message that is not an answer to a request
    last_words():  returns text to append to the error that reports the exit of the process
    crash():       returns the traceback if the process has crashed
    ended(error):  called when the process has exited, even after `close`
    """

    def __init__(
        self,
        process: asyncio.subprocess.Process,
        who: str,
        *,
        news: Tell = lambda message: None,
        last_words: Callable[[], str] = lambda: "",
        crash: Callable[[], str] = lambda: "",
        ended: Callable[[ClusterError], None] = lambda error: None,
    ) -> None:
        self.pid = process.pid
        self._process = process
        self._who = who
        self._news = news
        self._last_words = last_words
        self._crash = crash
        self._ended = ended
        self._asked = 0
        self._noise = ""
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._listening = asyncio.create_task(self._listen())

    async def ask(self, verb: str, *, timeout_s: float = 10.0, **arguments: Any) -> Any:
        """Send a request. Raises ClusterError if the other end refuses, has ended, or does not answer in
        time."""
        if self._listening.done():
            raise self._gone()
        assert self._process.stdin is not None
        self._asked += 1
        number = self._asked
        answer = self._waiting[number] = asyncio.get_running_loop().create_future()
        request = {"id": number, "verb": verb, **arguments}
        if "argv" in arguments:  # Every request that starts a process has its command line there.
            log_command(arguments.get("name", self._who), arguments["argv"])
        try:
            self._process.stdin.write(json.dumps(request).encode() + b"\n")
            async with asyncio.timeout(timeout_s):
                return await answer
        except TimeoutError:
            raise ClusterError(f"{self._who} did not answer `{verb}` within {timeout_s:g} s") from None
        finally:
            del self._waiting[number]

    def notify(self, verb: str, **arguments: Any) -> None:
        """Send a request without waiting for its answer."""
        assert self._process.stdin is not None
        if not self._process.stdin.is_closing():
            self._process.stdin.write(json.dumps({"id": 0, "verb": verb, **arguments}).encode() + b"\n")

    async def close(self, ended_within_s: float) -> None:
        """Ask the process to exit, and kill it if it is still running after `ended_within_s`."""
        assert self._process.stdin is not None
        self._process.stdin.write(GOODBYE)
        self._process.stdin.close()
        try:
            async with asyncio.timeout(ended_within_s):
                await self._process.wait()
        except TimeoutError:
            self._process.kill()
            await self._process.wait()
        await self._listening

    async def _listen(self) -> None:
        assert self._process.stdout is not None
        while line := await self._process.stdout.readline():
            try:
                message = json.loads(line)
            except ValueError:
                message = None
            if not isinstance(message, dict):  # such as an error of `docker exec`, which was to start it
                self._noise = line.decode("utf-8", "replace").strip()
                continue
            if "id" not in message:
                self._news(message)
                continue
            waiting = self._waiting.get(message["id"])
            if waiting is None or waiting.done():
                continue
            if "error" in message:
                waiting.set_exception(_error(message["error"], message.get("traceback", "")))
            else:
                waiting.set_result(message["ok"])
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(self._gone())
        self._ended(self._gone())

    def _gone(self) -> ClusterError:
        said = f": {self._noise}" if self._noise else ""
        if crash := self._crash():
            message = next((line for line in crash.splitlines()[1:] if line[:1].strip()), "")
            return _error(f"{self._who} has failed: {message}", crash)
        return ClusterError(f"{self._who} (pid {self.pid}) has ended{said}{self._last_words()}")


def _error(message: str, crash: str) -> ClusterError:
    """Return the exception for an error that the other process has reported.

    crash: the traceback if the error was unexpected, or else ""
    """
    if not crash:
        return ClusterError(message)
    error = HelperFailed(message)
    error.__notes__ = [crash]  # Python 3.9 has no add_note
    return error


async def serve(requests: asyncio.StreamReader, verbs: object, tell: Tell) -> bool:
    """Answer each request by calling the async method of `verbs` that the request names.

    Return when there are no more requests: True if the sender sent GOODBYE, False if the pipe closed without it.
    """
    answering: dict[asyncio.Task[None], None] = {}
    try:
        # A killed harness may leave an incomplete line.
        while (line := await requests.readline()).endswith(b"\n") and line != GOODBYE:
            request = json.loads(line)
            number, verb = request.pop("id"), getattr(verbs, request.pop("verb"))
            task = asyncio.create_task(_answer(number, verb(**request), tell))
            answering[task] = None
            task.add_done_callback(answering.pop)
        return line == GOODBYE
    finally:
        for task in list(answering):
            task.cancel()


async def _answer(number: int, work: Awaitable[Any], tell: Tell) -> None:
    try:
        tell({"id": number, "ok": await work})
    except (ClusterError, OSError) as error:
        tell({"id": number, "error": str(error)})
    except Exception as error:  # without an answer, the caller would learn only of a timeout
        traceback.print_exc()
        tell({"id": number, "error": f"{type(error).__name__}: {error}", "traceback": traceback.format_exc()})


def cancel_on_error(serving: asyncio.Task[Any]) -> None:
    """Cancel the task `serving`, and print the traceback, when a callback or another task raises an unexpected error.

    By default, asyncio only logs such an error. A link whose callback has failed forwards no more data, so the caller
    on that link would hang.
    """

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        # A task that watches a process may outlive it, and then meets such an error.
        expected = (OSError, ClusterError) if "future" in context else ConnectionError
        if isinstance(error, Exception) and not isinstance(error, expected):
            traceback.print_exception(type(error), error, error.__traceback__)
            serving.cancel()
        else:
            print(context["message"], repr(error), file=sys.stderr)

    serving.get_loop().set_exception_handler(handle)


async def standard_streams() -> tuple[asyncio.StreamReader, Tell]:
    """Return this process' stdin, and a function that writes a message to its stdout."""
    loop = asyncio.get_running_loop()
    requests = asyncio.StreamReader(limit=LINE_BYTES)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin.buffer)
    answers, _ = await loop.connect_write_pipe(asyncio.BaseProtocol, sys.stdout.buffer)
    return requests, lambda message: answers.write(json.dumps(message).encode() + b"\n")
