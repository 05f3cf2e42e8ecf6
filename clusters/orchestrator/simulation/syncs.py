"""Records the syncs of the real log code, to detect a missing fsync without simulating a power failure."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from crosswind.system.orchestrator.control_plane.wal import REPLACING

# One write in so many takes only half of the data, as the kernel may do.
SHORT_EVERY = 4


class Syncs:
    """Tracks calls of fsync and fdatasync, to tell which data of a node's files a power failure would lose.

    log:      the log's file
    promised: returns how many bytes of the log the node considers durable, or REPLACING
    """

    def __init__(self, log: Path, promised: Callable[[], int]) -> None:
        self._log = log
        self._promised = promised
        # {inode of a file: its length when it was last synced}
        self._synced_lengths: dict[int, int] = {}
        # {inode of a directory: {name: inode} when it was last synced}
        self._synced_names: dict[int, dict[str, int]] = {}
        # {name of a file: what was done to it too early}
        self._violations: dict[str, str] = {}
        self._write_count = 0

    @contextlib.contextmanager
    def noted(self) -> Iterator[None]:
        """Intercept sync, rename and write calls within a `with` block.

        Syncs are only recorded. The files are in memory, so they need no real sync. Renames are checked. Some writes
        take only half of their data, as the kernel may do, to test that the log code writes the rest.
        """
        originals = os.fsync, os.fdatasync, os.rename, os.write
        real_rename = os.rename
        real_write = os.write

        def rename(old: Any, new: Any) -> None:
            self._check_rename(Path(old), Path(new))
            real_rename(old, new)

        def write(fd: int, data: Any) -> int:
            self._write_count += 1
            if self._write_count % SHORT_EVERY == 0:
                data = data[: (len(data) + 1) // 2]
            return real_write(fd, data)

        os.fsync = os.fdatasync = self._sync  # type: ignore[assignment]
        os.rename = rename  # type: ignore[assignment]
        os.write = write
        try:
            yield
        finally:
            os.fsync, os.fdatasync, os.rename, os.write = originals

    def missing(self, path: Path) -> str:
        """Return the reason why a file might not survive a power failure, or "" if the file is fully durable."""
        if path.name in self._violations:
            return self._violations.pop(path.name)
        if unsynced_bytes := self._unsynced_bytes(path):
            return f"takes {path.name} for durable, of which it has not synced {unsynced_bytes} bytes"
        synced_names = self._synced_names.get(path.parent.stat().st_ino, {})
        if synced_names.get(path.name) != path.stat().st_ino:
            return f"did not sync the directory after it created or replaced {path.name}"
        return ""

    def _check_rename(self, old: Path, new: Path) -> None:
        if self._unsynced_bytes(old):
            self._violations[new.name] = f"gave {new.name} its name before its content was synced"
        elif new == self._log and new.exists() and self._promised() != REPLACING:
            self._violations[new.name] = (
                f"does not start any more if it is killed while it replaces {new.name}"
            )

    def _sync(self, fd: int) -> None:
        """Record what a sync of this file or directory makes durable."""
        status = os.fstat(fd)
        if stat.S_ISDIR(status.st_mode):
            with os.scandir(fd) as entries:
                self._synced_names[status.st_ino] = {entry.name: entry.inode() for entry in entries}
            return

        is_log = self._log.exists() and self._log.stat().st_ino == status.st_ino
        if is_log:
            # The node must not count bytes as durable before this sync has covered them. While it replaces the log,
            # it reports REPLACING instead of a number of bytes.
            promised_bytes = self._promised()
            if promised_bytes != REPLACING and promised_bytes > self._synced_lengths.get(status.st_ino, 0):
                message = f"took {promised_bytes} bytes of {self._log.name} for durable before it synced them"
                self._violations[self._log.name] = message
        self._synced_lengths[status.st_ino] = status.st_size

    def _unsynced_bytes(self, path: Path) -> int:
        status = path.stat()
        return max(0, status.st_size - self._synced_lengths.get(status.st_ino, 0))
