"""A worker's end of mapreduce/launcher.py, which runs each attempt in a child process."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import sys
from collections.abc import Callable
from typing import Any, ClassVar, Literal

from google.protobuf.json_format import MessageToDict, ParseDict

from crosswind.system.orchestrator.pb import jobs_pb2 as pb

MAX_REPLY_BYTES = 64 * 1024 * 1024
CLOSE_TIMEOUT_S = 10.0
# A kill from outside may be bad luck. From this attempt of a task on, it counts as the program's own error, so that a
# task that always runs out of memory soon fails its job.
FIRST_BLAMED_ATTEMPT = 4


class Children:
    """Runs one child at a time. The launcher is started when it is needed.

    after_launcher: is called whenever a launcher has ended
    """

    launcher_command: ClassVar[tuple[str, ...]] = (
        sys.executable,
        "-m",
        "crosswind.system.orchestrator.mapreduce.launcher",
    )

    def __init__(self, store_endpoint: str, after_launcher: Callable[[], None] = lambda: None) -> None:
        self._after_launcher = after_launcher
        self._store_endpoint = store_endpoint
        self._launcher: asyncio.subprocess.Process | None = None
        self._has_child = False

    async def run(self, assignment: pb.Assignment) -> pb.Result | pb.Failure:
        """Start an attempt, and return its outcome as soon as the child reports it."""
        await self._start_child("run", assignment)
        match await self._next_reply():
            case {"result": fields}:
                return ParseDict(fields, pb.Result())
            case {"failure": fields}:
                return ParseDict(fields, pb.Failure())
            case {"exit": code}:
                return _ended_early(code, assignment.attempt.number)
        return pb.Failure(message="the worker's launcher of tasks has ended; see the worker's stderr")

    async def discard(self, assignment: pb.Assignment) -> None:
        """Remove the objects of a lost attempt, if the store allows."""
        await self._start_child("discard", assignment)
        await self.wait()

    async def wait(self) -> None:
        """Wait until the child has exited, if there is one."""
        while self._has_child:
            await self._next_reply()

    async def kill(self) -> None:
        """Kill the child, if there is one."""
        if self._has_child:
            await self.close()

    async def close(self) -> None:
        """End the launcher, and its child with it."""
        launcher = self._launcher
        self._launcher = None
        self._has_child = False
        if launcher is not None:
            assert launcher.stdin is not None
            launcher.stdin.close()
            # The wait needs a timeout, because `wait` also waits until the launcher's stdout is closed. A process that
            # the job's program has forked may hold that pipe open.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(launcher.wait(), CLOSE_TIMEOUT_S)
            self._after_launcher()

    async def _start_child(self, verb: Literal["run", "discard"], assignment: pb.Assignment) -> None:
        await self.kill()
        if self._launcher is None or self._launcher.returncode is not None:
            self._launcher = await asyncio.create_subprocess_exec(
                *self.launcher_command,
                self._store_endpoint,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                limit=MAX_REPLY_BYTES,
            )
        assert self._launcher.stdin is not None
        self._has_child = True
        self._launcher.stdin.write(json.dumps({verb: MessageToDict(assignment)}).encode() + b"\n")

    async def _next_reply(self) -> dict[str, Any]:
        """Return the next complete reply, or {} if the launcher has ended."""
        assert self._launcher is not None
        assert self._launcher.stdout is not None
        while line := await self._launcher.stdout.readline():
            with contextlib.suppress(ValueError):
                reply: dict[str, Any] = json.loads(line)
                self._has_child = "exit" not in reply
                return reply
        await self.close()
        return {}


def _ended_early(code: int, attempt_number: int) -> pb.Failure:
    """Return the failure of a child that ended without a report."""
    if code >= 0:
        message = f"the task's process exited with code {code} before it was done; see the worker's stderr"
        return pb.Failure(message=message, is_user_error=True)
    message = f"the task's process was ended by signal {-code} ({signal.strsignal(-code)})"
    if -code == signal.SIGKILL:
        message += "; the worker may have run out of memory"
    # SIGKILL and SIGTERM are sent from outside. Any other signal, such as SIGSEGV, counts as the program's own error.
    is_from_outside = -code in (signal.SIGKILL, signal.SIGTERM)
    is_user_error = not is_from_outside or attempt_number >= FIRST_BLAMED_ATTEMPT
    return pb.Failure(message=message, is_user_error=is_user_error)
