"""Starts a warden (warden.py), and runs programs under it."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path

from crosswind.applications.sandbox.confinement import copies, enter, warden
from crosswind.applications.sandbox.confinement.connections import Policy
from crosswind.applications.sandbox.confinement.view import TREE, View
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.supervisor_client import python_env

_NO_MOVES = (
    "On this kernel, confined programs cannot rename or link a file into another folder (EXDEV, Invalid"
    " cross-device link). If yours must, use Linux 5.19 or later, or allow user namespaces."
)


class Sandbox:
    """One view and its warden, which last at most as long as this process. Raises ClusterError.

    projects:  the folders that hold the application. Programs change only a private version of them
    others:    more folders of which programs get a private version
    may_write: the folders that programs may really change
    sockets:   the Unix sockets that programs may call
    log:       gets a line of JSON for each outside server that a program calls
    write_log: gets a line of JSON for each write that only the confinement has prevented
    strangers: children of this process that are not ours, as after `redis-server & exec crosswind`

    lacks: {"overlay", "landlock" or "seccomp": why this machine does not offer it}
    users: the path of the view's user namespace, if it has one
    """

    def __init__(
        self,
        projects: Sequence[Path],
        others: Sequence[Path] = (),
        may_write: Sequence[Path] = (),
        log: Path = Path(os.devnull),
        strangers: Collection[int] = (),
        *,
        sockets: Sequence[Path] = (),
        write_log: Path = Path(os.devnull),
    ) -> None:
        plan = {
            "folders": [projects, others, may_write, sockets],
            "log": log,
            "write_log": write_log,
            "strangers": list(strangers),
        }
        self._process = subprocess.Popen(
            [sys.executable, "-m", warden.__name__, json.dumps(plan, default=str)],
            env=python_env(os.environ),
            cwd="/",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )

        # The warden prints one line when the view is ready.
        assert self._process.stdout
        line = self._process.stdout.readline()
        if not line:
            raise ClusterError(
                f"no private view of {projects[0]} can be made ({self.close()}); set TMPDIR to a folder"
                " with room for a copy of it"
            )
        self._written = set[Path]()
        self._read_bytes = 0
        self.lacks: dict[str, str]
        self._directory, root, self.users, self.lacks = json.loads(line)
        project_paths = [str(project) for project in projects if project.name]  # Only / has no name.
        self.view = View(Path(self._directory, TREE), Path(root), project_paths)

    def unprotected(self) -> list[str]:
        """Return a phrase for each thing that this machine cannot confine."""
        phrases = {
            "seccomp": "programs can reach any server (seccomp: {seccomp})",
            "landlock": "programs run in a copy of the project, but can change your files outside it"
            " (overlay: {overlay}; Landlock: {landlock})",
        }
        return [text.format_map(self.lacks) for name, text in phrases.items() if name in self.lacks]

    def limits(self) -> list[str]:
        """Return a sentence for each ordinary thing that confined programs cannot do on this machine."""
        if self.view.is_copy and "landlock" not in self.lacks and copies.landlock_version() == 1:
            return [_NO_MOVES]
        return []

    def command(self, command: Sequence[object], policy: Policy) -> list[str]:
        """Return a command line that runs `command` confined. `command` must begin by changing its directory."""
        launcher = [sys.executable, "-I", "-S", enter.__file__, self._directory, json.dumps(asdict(policy))]
        return [
            *launcher,
            *(self.view.text(str(argument)) if policy.has_view else str(argument) for argument in command),
        ]

    def run(
        self,
        command: Sequence[str],
        policy: Policy,
        env: Mapping[str, str],
        directory: Path,
        streams: Sequence[int],
        timeout_s: float | None = None,
    ) -> int | None:
        """Run a command, then kill the processes that it started. Return its exit code, or None after a timeout.

        directory: a path as confined programs see it. streams: its standard input, output and error
        """
        request = {
            "command": list(map(self.view.text, command)),
            "policy": json.dumps(asdict(policy)),
            "env": self.view.environment(env),
            "directory": str(directory),
        }
        try:
            with enter.dial(self._directory) as connection:
                socket.send_fds(connection, [json.dumps(request).encode()], streams)
                connection.settimeout(timeout_s)
                with contextlib.suppress(TimeoutError):
                    return int(connection.recv(16))  # the exit code
                # The time is up. Closing our side tells the warden to kill the command.
                connection.shutdown(socket.SHUT_WR)
                connection.settimeout(None)
                connection.recv(16)  # the warden hangs up when it has killed the command
                return None
        except (OSError, ValueError) as error:
            # A warden that has ended sends nothing, and `int` then raises ValueError.
            reason = self.close()
            if not reason:
                reason = str(error) if isinstance(error, OSError) else "it was killed"
            raise ClusterError(f"the process that confines the programs has ended: {reason}") from None

    def written(self) -> set[Path]:
        """Return the files and folders that programs with `notes_writes` have written, named or removed."""
        with contextlib.suppress(FileNotFoundError), Path(self._directory, warden.WRITTEN).open("rb") as log:
            log.seek(self._read_bytes)
            for path in log.read().split(b"\0")[:-1]:
                self._read_bytes += len(path) + 1
                self._written.add(Path(os.fsdecode(path)))
        return self._written

    def close(self) -> str:
        """End the programs, and remove the view. Return the last line of the warden's errors."""
        errors = b""
        if self._process.returncode is None:
            _, errors = self._process.communicate(b".")  # Any input ends the warden.
        return errors.decode(errors="replace").strip().rpartition("\n")[2]
