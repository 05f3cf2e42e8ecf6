"""Runs a program repeatedly as the child of one parent process, so that none of its processes outlives the test."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from crosswind.clusters.disks import parent, syncs
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.supervisor_client import python_env

_ENDS_WITHIN_S = 30.0


class Launcher:
    """The harness' handle on the parent process (disks/parent.py) that runs one command at a time.

    stdin, stdout, stderr: the files of the last command
    """

    def __init__(self, disk: Path, scratch: Path) -> None:
        self.stdin, self.stdout, self.stderr = (scratch / name for name in parent.STREAMS)
        # The exit code of the last command, or None while it runs. It starts as 0, since no command runs yet.
        self._code: int | None = 0
        self._process = subprocess.Popen(
            [*syncs.command(disk), sys.executable, "-m", parent.__name__, str(scratch), str(os.getpid())],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=python_env(os.environ),
            cwd="/",
            start_new_session=True,
        )
        assert self._process.stdin
        assert self._process.stdout
        self._commands = self._process.stdin
        self._codes = self._process.stdout

    def start(self, command: Sequence[str], env: Mapping[str, str], stdin: str) -> None:
        self.stdin.write_bytes(stdin.encode())
        self._code = None
        self._send([command, env])

    def wait(self, timeout_s: float) -> int | None:
        """Wait until the command and its descendants have ended. Return its exit code, or None after the timeout."""
        if self._code is None:
            poll = select.poll()
            poll.register(self._codes, select.POLLIN)
            if poll.poll(timeout_s * 1000):
                reply = self._codes.read(16)
                if not reply:
                    raise ClusterError("the launcher process, which starts the program, ended unexpectedly")
                self._code = int(reply)
        return self._code

    def end(self) -> int:
        """Kill what still runs, and return the exit code. Raises ClusterError."""
        if self._code is None:
            self._send(parent.KILL)
        code = self.wait(_ENDS_WITHIN_S)
        if code is None:
            raise ClusterError(
                "a process is still running after SIGKILL; run the program as the same user as Crosswind"
            )
        return code

    def close(self) -> None:
        with self._process:
            if self._process.poll() is None:
                self._send(parent.LEAVE)

    def _send(self, command: object) -> None:
        unsent = memoryview(json.dumps(command).encode() + b"\n")
        while unsent:
            unsent = unsent[self._commands.write(unsent) :]
