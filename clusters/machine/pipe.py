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
from crosswind.clusters.errors import ClusterError, HelperFailed, RequestTimedOut

LINE_BYTES = 2**22
# The harness sends this as its last line when it ends cleanly.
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
        self._request_count = 0
        self._last_stray_line = ""
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._listening = asyncio.create_task(self._listen())

    async def ask(self, verb: str, *, timeout_s: float = 10.0, **arguments: Any) -> Any:
        """Call the handler named `verb` in the other process with these arguments, and return its result.

        Raises ClusterError if the other process refuses, has ended, or does not answer in time.
        """
        if self._listening.done():
            raise self._exit_error()
        assert self._process.stdin is not None
        self._request_count += 1
        request_id = self._request_count
        answer = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = answer
        request = {"id": request_id, "verb": verb, **arguments}
        if "argv" in arguments:  # Every request that starts a process has its command line there.
            log_command(arguments.get("name", self._who), arguments["argv"])
        try:
            self._process.stdin.write(json.dumps(request).encode() + b"\n")
            async with asyncio.timeout(timeout_s):
                return await answer
        except TimeoutError:
            raise RequestTimedOut(f"{self._who} did not answer `{verb}` within {timeout_s:g} s") from None
        finally:
            del self._waiting[request_id]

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
        """Pass on the process' answers and notifications. When it has exited, fail the requests that still wait."""
        assert self._process.stdout is not None
        while line := await self._process.stdout.readline():
            try:
                message = json.loads(line)
            except ValueError:
                message = None
            # Other text may come from the command that starts the process, such as an error of `docker exec`.
            # Keep it for the error that reports the exit.
            if not isinstance(message, dict):
                self._last_stray_line = line.decode("utf-8", "replace").strip()
                continue
            if "id" not in message:
                self._news(message)
                continue
            answer = self._waiting.get(message["id"])
            if answer is None or answer.done():  # Nobody waits for this answer, for example after a timeout.
                continue
            if "error" in message:
                answer.set_exception(_error(message["error"], message.get("traceback", "")))
            else:
                answer.set_result(message["ok"])

        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(self._exit_error())
        self._ended(self._exit_error())

    def _exit_error(self) -> ClusterError:
        stray_line = f": {self._last_stray_line}" if self._last_stray_line else ""
        if crash := self._crash():
            # The exception is the first line after the heading that is not indented.
            message = next((line for line in crash.splitlines()[1:] if line[:1].strip()), "")
            return _error(f"{self._who} has failed: {message}", crash)
        return ClusterError(f"{self._who} (pid {self.pid}) has ended{stray_line}{self._last_words()}")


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

    `tell` sends an answer. Each request runs in its own task, so that a slow request does not delay the others.
    Return when there are no more requests: True if the sender sent GOODBYE, False if the pipe closed without it.
    """
    answering: dict[asyncio.Task[None], None] = {}  # The running tasks, as an ordered set.
    try:
        while True:
            line = await requests.readline()
            if line == GOODBYE:
                return True
            if not line.endswith(b"\n"):  # the pipe has closed. A killed harness may leave an incomplete line
                return False
            arguments = json.loads(line)
            request_id = arguments.pop("id")
            handler = getattr(verbs, arguments.pop("verb"))
            task = asyncio.create_task(_answer(request_id, handler(**arguments), tell))
            answering[task] = None
            task.add_done_callback(answering.pop)
    finally:
        for task in list(answering):
            task.cancel()


async def _answer(request_id: int, work: Awaitable[Any], tell: Tell) -> None:
    try:
        tell({"id": request_id, "ok": await work})
    except (ClusterError, OSError) as error:
        tell({"id": request_id, "error": str(error)})
    except Exception as error:  # without an answer, the caller would learn only of a timeout
        traceback.print_exc()
        tell(
            {
                "id": request_id,
                "error": f"{type(error).__name__}: {error}",
                "traceback": traceback.format_exc(),
            }
        )


def cancel_on_error(serving: asyncio.Task[Any]) -> None:
    """Cancel the task `serving`, and print the traceback, when a callback or another task raises an unexpected error.

    By default, asyncio only logs such an error. A link whose callback has failed forwards no more data, so the caller
    on that link would hang.
    """

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception")
        is_from_task = "future" in context  # asyncio adds this key only if the error comes from a task.
        # Expected errors are only printed. A task that watches a process may outlive that process, and then fails with
        # OSError or ClusterError. In a callback, only a broken connection is expected.
        expected = (OSError, ClusterError) if is_from_task else ConnectionError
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
