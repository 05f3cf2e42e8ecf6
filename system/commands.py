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
        last_lines = "; ".join(str(self.stderr).strip().splitlines()[-3:])
        message = f"`{self.cmd}` on {self.node} ended with code {self.returncode}"
        return f"{message}: {last_lines}" if last_lines else message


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
        # A pickled shell becomes None, because a copy of a node, as in a client's process, has no cluster.
        return type(None), ()

    def run(
        self, command: str | Sequence[object], stdin: str, check: bool, timeout_s: float
    ) -> subprocess.CompletedProcess[str]:
        argv = ["sh", "-c", command] if isinstance(command, str) else list(map(str, command))
        result = self._execute(argv, stdin.encode(), timeout_s)
        if check:
            self._check(command if isinstance(command, str) else " ".join(argv), result)
        arguments = command if isinstance(command, str) else argv
        return subprocess.CompletedProcess(
            arguments, result.returncode, _text(result.stdout), _text(result.stderr)
        )

    def upload(self, source: Path, target: str) -> None:
        """Copy a local file or directory to the path `target` on the node."""
        if source.is_dir():
            buffer = io.BytesIO()
            with tarfile.open(fileobj=buffer, mode="w") as archive:
                archive.add(source.resolve(), ".")
            # The scripts get the target as $1, and the data on their standard input.
            script = 'mkdir -p -- "$1" && tar -xof - -C "$1"'
            data = buffer.getvalue()
        else:
            mode = source.stat().st_mode & 0o777
            data = source.read_bytes()
            # The file of a running program cannot be overwritten, so the script removes the old file first.
            script = (
                f'mkdir -p -- "$(dirname -- "$1")" && rm -f -- "$1" && cat >"$1" && chmod {mode:o} -- "$1"'
            )
        result = self._execute(["sh", "-c", script, "sh", target], data, COPIED_WITHIN_S)
        self._check(f"upload {target}", result)

    def download(self, source: str, target: Path) -> None:
        """Copy a file or directory from the node to the local path `target`."""
        # The script prints "d" and a tar archive for a directory, or "f" and the content for a file.
        script = 'if [ -d "$1" ]; then printf d && tar -cf - -C "$1" .; else printf f && cat -- "$1"; fi'
        result = self._execute(["sh", "-c", script, "sh", source], b"", COPIED_WITHIN_S)
        kind = result.stdout[:1]
        content = result.stdout[1:]
        # tar exits with 1 if a file grew while it was being read, which is not an error here.
        has_file_grown = kind == b"d" and result.returncode == 1
        if not has_file_grown:
            self._check(f"download {source}", result)
        if kind == b"f":
            _write(target, content)
            return

        with tarfile.open(fileobj=io.BytesIO(content)) as archive:
            target.mkdir(parents=True, exist_ok=True)
            for entry in archive:
                name = PurePosixPath(entry.name)
                # Extract only files, and only those that stay inside the target, whatever the node has sent.
                is_inside = not name.is_absolute() and ".." not in name.parts
                if not (is_inside and (entry.isfile() or entry.islnk())):
                    continue
                if file := archive.extractfile(entry):
                    _write(target / name, file.read())

    def _check(self, command: str, result: subprocess.CompletedProcess[bytes]) -> None:
        if result.returncode:
            error = CommandFailed(result.returncode, command, _text(result.stdout), _text(result.stderr))
            error.node = self._node
            raise error


def _text(output: bytes) -> str:
    return output.decode(errors="replace")


def _write(file: Path, data: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data)
