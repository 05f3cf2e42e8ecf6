"""Runs commands and copies files on a node. Both use a single `execute` function that the node's cluster provides."""

from __future__ import annotations

import io
import subprocess
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath

COPIED_WITHIN_S = 600.0


class CommandFailed(subprocess.CalledProcessError):
    """A command on a node has exited with a non-zero code."""

    node = ""

    def __str__(self) -> str:
        said = "; ".join(str(self.stderr).strip().splitlines()[-3:])
        return f"`{self.cmd}` on {self.node} ended with code {self.returncode}{said and ': '}{said}"


class Shell:
    """Runs commands and copies files on one node.

    execute(argv, stdin, timeout_s): runs a command in the node's directory, and waits for it
    """

    def __init__(
        self, node: str, execute: Callable[[Sequence[str], bytes, float], subprocess.CompletedProcess[bytes]]
    ) -> None:
        self._node = node
        self._execute = execute

    def __reduce__(self) -> tuple[object, ...]:
        return type(None), ()  # a copy of a node, as in a client's process, has no cluster

    def run(
        self, command: str | Sequence[object], stdin: str, check: bool, timeout_s: float
    ) -> subprocess.CompletedProcess[str]:
        argv = ["sh", "-c", command] if isinstance(command, str) else list(map(str, command))
        done = self._execute(argv, stdin.encode(), timeout_s)
        if check:
            self._check(command if isinstance(command, str) else " ".join(argv), done)
        given = command if isinstance(command, str) else argv
        return subprocess.CompletedProcess(given, done.returncode, _text(done.stdout), _text(done.stderr))

    def upload(self, source: Path, target: str) -> None:
        if source.is_dir():
            packed = io.BytesIO()
            with tarfile.open(fileobj=packed, mode="w") as archive:
                archive.add(source.resolve(), ".")
            script = 'mkdir -p -- "$1" && tar -xof - -C "$1"'
            data = packed.getvalue()
        else:
            mode = source.stat().st_mode & 0o777
            data = source.read_bytes()
            # A program that runs cannot be overwritten, but it can be replaced.
            script = (
                f'mkdir -p -- "$(dirname -- "$1")" && rm -f -- "$1" && cat >"$1" && chmod {mode:o} -- "$1"'
            )
        self._check(
            f"upload {target}", self._execute(["sh", "-c", script, "sh", target], data, COPIED_WITHIN_S)
        )

    def download(self, source: str, target: Path) -> None:
        script = 'if [ -d "$1" ]; then printf d && tar -cf - -C "$1" .; else printf f && cat -- "$1"; fi'
        done = self._execute(["sh", "-c", script, "sh", source], b"", COPIED_WITHIN_S)
        if (done.stdout[:1], done.returncode) != (b"d", 1):  # tar says 1 if a file grew meanwhile
            self._check(f"download {source}", done)
        if done.stdout[:1] == b"f":
            _write(target, done.stdout[1:])
            return
        with tarfile.open(fileobj=io.BytesIO(done.stdout[1:])) as archive:
            target.mkdir(parents=True, exist_ok=True)
            for entry in archive:
                name = PurePosixPath(entry.name)
                is_inside = not name.is_absolute() and ".." not in name.parts
                if is_inside and (entry.isfile() or entry.islnk()) and (file := archive.extractfile(entry)):
                    _write(target / name, file.read())

    def _check(self, command: str, done: subprocess.CompletedProcess[bytes]) -> None:
        if done.returncode:
            error = CommandFailed(done.returncode, command, _text(done.stdout), _text(done.stderr))
            error.node = self._node
            raise error


def _text(output: bytes) -> str:
    return output.decode(errors="replace")


def _write(file: Path, data: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data)
