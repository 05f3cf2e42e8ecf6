"""Starts the supervisor and sends it requests."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from crosswind._log import log_command
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import crashes
from crosswind.clusters.machine.pipe import LINE_BYTES, Pipe

ENDED_WITHIN_S = 15.0


class Supervision:
    """A running supervisor process. It exits when `close` is called or when this process exits.

    on_exit(facts): called with {"node", "time_ns", "code"} when a supervised process exits unexpectedly
    on_end(error):  called when the supervisor itself has exited, even after `close`
    on_news(news):  called with every other notification from the supervisor
    """

    def __init__(
        self,
        process: asyncio.subprocess.Process,
        log: Path,
        on_exit: Callable[[dict[str, Any]], None],
        on_end: Callable[[ClusterError], None],
        on_news: Callable[[dict[str, Any]], None] = lambda news: None,
    ) -> None:
        self.pid = process.pid
        self._pipe = Pipe(
            process,
            "the supervisor",
            news=lambda message: on_exit(message["exit"]) if "exit" in message else on_news(message),
            last_words=lambda: last_lines(log),
            crash=lambda: _last_traceback(log),
            ended=on_end,
        )
        self.notify = self._pipe.notify

    @classmethod
    async def start(
        cls,
        log: Path,
        on_exit: Callable[[dict[str, Any]], None],
        *,
        project: str | None = None,
        keep_fds: Sequence[int] = (),
        on_end: Callable[[ClusterError], None] = lambda error: None,
    ) -> Supervision:
        """Start a supervisor.

        log:      the file for the supervisor's stderr
        on_exit:  called with {"node", "time_ns", "code"} when a supervised process exits unexpectedly
        project:  a Docker Compose project that the supervisor removes if this process exits without calling `close`
        keep_fds: file descriptors that stay open as long as the supervisor runs, such as the lock of a lease
        on_end:   called when the supervisor itself has exited
        """
        command = [sys.executable, "-m", "crosswind.clusters.supervisor"]
        if project is not None:
            command += ["--project", project]
        with log.open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                *command,
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
                pass_fds=keep_fds,
                limit=LINE_BYTES,
                env=python_env(os.environ),
                cwd=log.parent,
            )
        log_command("supervisor", command)
        return cls(process, log, on_exit, on_end)

    async def ask(self, verb: str, *, timeout_s: float = 10.0, **arguments: Any) -> Any:
        """Send a request. Raises ClusterError if the supervisor refuses, has ended, or does not answer in
        time."""
        return await self._pipe.ask(verb, timeout_s=timeout_s, **arguments)

    async def close(self) -> None:
        """End the supervisor and all its children."""
        await self._pipe.close(ENDED_WITHIN_S)


def _last_traceback(log: Path) -> str:
    """Return the last traceback in a log and all text after it, or "" if the log has no traceback."""
    with contextlib.suppress(OSError):
        _, heading, rest = log.read_text(errors="replace").rpartition("Traceback (most recent call last):")
        if heading:
            return heading + rest.rstrip()
    return ""


def python_env(env: Mapping[str, str]) -> dict[str, str]:
    """Return an environment in which `python -m crosswind…` works from any directory."""
    root = str(Path(__file__).parents[3])
    paths = [root, *filter(None, env.get("PYTHONPATH", "").split(os.pathsep))]
    return {**env, "PYTHONPATH": os.pathsep.join(paths)}


def last_lines(*logs: Path, count: int = 5) -> str:
    """Return the last lines of some logs, to append to an error message, or "" if they are empty."""
    lines: list[str] = []
    for log in logs:
        with contextlib.suppress(OSError), log.open("rb") as file:
            file.seek(max(0, log.stat().st_size - crashes.TAIL_BYTES))
            lines += crashes.excerpt(file.read(), count)
    if not lines:
        return ""
    return "; its last lines:\n" + "\n".join(f"  {crashes.quoted(line)}" for line in lines)
