"""Records the syncs of the real log code, to detect a missing fsync without simulating a power failure."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from crosswind.system.orchestrator.control_plane.wal import REPLACING

# Every so many writes takes only half of the data, as the kernel may do.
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
        self._lengths: dict[int, int] = {}
        # {inode of a directory: {name: inode} when it was last synced}
        self._names: dict[int, dict[str, int]] = {}
        # {name of a file: what was done to it too early}
        self._hasty: dict[str, str] = {}
        self._writes = 0

    @contextlib.contextmanager
    def noted(self) -> Iterator[None]:
        """Intercept sync, rename and write calls within a `with` block.

        Syncs are only recorded. The files are in memory, so they need no real sync.
        """
        before = os.fsync, os.fdatasync, os.rename, os.write
        _, _, rename, write = before

        def renamed(old: Any, new: Any) -> None:
            self._check_rename(Path(old), Path(new))
            rename(old, new)

        def written(fd: int, data: Any) -> int:
            self._writes += 1
            return write(fd, data if self._writes % SHORT_EVERY else data[: (len(data) + 1) // 2])

        os.fsync, os.fdatasync, os.rename, os.write = self._sync, self._sync, renamed, written  # type: ignore[assignment]
        try:
            yield
        finally:
            os.fsync, os.fdatasync, os.rename, os.write = before

    def missing(self, path: Path) -> str:
        """Return the reason why a file might not survive a power failure, or "" if the file is fully durable."""
        if path.name in self._hasty:
            return self._hasty.pop(path.name)
        if unsynced_bytes := self._unsynced_bytes(path):
            return f"takes {path.name} for durable, of which it has not synced {unsynced_bytes} bytes"
        if self._names.get(path.parent.stat().st_ino, {}).get(path.name) != path.stat().st_ino:
            return f"did not sync the directory after it created or replaced {path.name}"
        return ""

    def _check_rename(self, old: Path, new: Path) -> None:
        if self._unsynced_bytes(old):
            self._hasty[new.name] = f"gave {new.name} its name before its content was synced"
        elif new == self._log and new.exists() and self._promised() != REPLACING:
            self._hasty[new.name] = f"does not start any more if it is killed while it replaces {new.name}"

    def _sync(self, fd: int) -> None:
        of = os.fstat(fd)
        if stat.S_ISDIR(of.st_mode):
            with os.scandir(fd) as entries:
                self._names[of.st_ino] = {entry.name: entry.inode() for entry in entries}
            return
        if self._log.exists() and self._log.stat().st_ino == of.st_ino:
            promised_bytes = self._promised()
            if self._lengths.get(of.st_ino, 0) < promised_bytes != REPLACING:
                said = f"took {promised_bytes} bytes of {self._log.name} for durable before it synced them"
                self._hasty[self._log.name] = said
        self._lengths[of.st_ino] = of.st_size

    def _unsynced_bytes(self, path: Path) -> int:
        of = path.stat()
        return max(0, of.st_size - self._lengths.get(of.st_ino, 0))
