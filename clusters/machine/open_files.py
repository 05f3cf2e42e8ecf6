"""Finds the files that a process and its descendants hold open for writing. It finds none without Linux's /proc."""

from __future__ import annotations

import contextlib
import stat
from collections.abc import Iterator
from pathlib import Path

from crosswind.clusters.machine.process_tree import descendants
from crosswind.clusters.machine.scratch import own_directory

_KERNEL_FOLDERS = (Path("/proc"), Path("/sys"))


def written_outside(pid: int, directory: Path) -> list[str]:
    """Return the files outside a directory that a process or its descendants hold open for writing."""
    # Each node inherits a lock on its addresses, whose file is in Crosswind's own directory.
    skipped_folders = (directory.resolve(), own_directory().resolve(), *_KERNEL_FOLDERS)
    files: set[Path] = set()
    for process in (pid, *descendants(pid)):
        with contextlib.suppress(OSError):  # The process has ended, or belongs to another user.
            files.update(_written_files(process))
    return sorted(str(file) for file in files if not any(map(file.is_relative_to, skipped_folders)))


def _written_files(pid: int) -> Iterator[Path]:
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            # The permissions of the link show how the file was opened.
            is_writable = descriptor.lstat().st_mode & stat.S_IWUSR
            file = descriptor.readlink()
            # Each JVM has a file of statistics, which would only distract.
            if not is_writable or file.parent.name.startswith("hsperfdata_"):
                continue
            # A file that we cannot see was deleted, or is in a node's private /tmp. Neither outlasts the run.
            if file.is_file() and file.samefile(descriptor):
                yield file
