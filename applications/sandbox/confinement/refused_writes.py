"""Notes the writes that Landlock refuses. A program may report them without their path, or not at all."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import sys
from pathlib import Path

from crosswind.applications.sandbox.confinement.calls import BIND, MKDIRS, WRITES, HeldCall
from crosswind.applications.sandbox.confinement.folders import Folders

# {a system call that writes: the index of its flags, if it has any}
WATCHED = {BIND: None} | {number: indices.flags for number, indices in (WRITES | MKDIRS).items()}


class RefusedWrites:
    """Appends [program, path] to a log, as a line of JSON, for each write that only confinement prevents."""

    def __init__(self, folders: Folders, log: Path) -> None:
        self._folders = folders
        self._log = log
        self._noted: set[Path] = set()

    def inspect(self, call: HeldCall, program: str) -> None:
        """Note one of the `WATCHED` calls if Landlock will refuse it."""
        with contextlib.suppress(OSError):  # the call fails for another reason
            path = _target(call)
            # A refused write to __pycache__ does no harm, because Python also runs without cached bytecode.
            if not path or "__pycache__" in path.parts or self._folders.is_writable(path):
                return
            if call.number in MKDIRS and path.exists():
                return
            if path.exists() and not (path.is_file() or path.is_dir() or path.is_socket()):
                return
            self.note(path, program)

    def note(self, path: Path, program: str) -> None:
        """Note a refused change, unless the user could not have made it either. Raises OSError."""
        if path not in self._noted and os.access(path if path.exists() else path.parent, os.W_OK):
            self._noted.add(path)
            with self._log.open("a") as log:
                log.write(json.dumps([program, str(path)]) + "\n")


def _target(call: HeldCall) -> Path | None:
    """Return the real path that a call writes, or None if it binds a socket that has no file."""
    if call.number == BIND:
        address = call.socket_address()
        family = int.from_bytes(address[:2], sys.byteorder)
        name = address[2:].partition(b"\0")[0]
        if family != socket.AF_UNIX or not name:
            return None
        path = call.absolute(os.fsdecode(name))
        return call.resolve(path.parent) / path.name
    indices = MKDIRS.get(call.number) or WRITES[call.number]
    path = call.file(indices, follows=False)
    is_open = indices.flags is not None  # Of these calls, only `open` has flags, and only it follows a link.
    return call.resolve(path) if is_open and path.is_symlink() else path
