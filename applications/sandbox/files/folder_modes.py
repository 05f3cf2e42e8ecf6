"""The modes of a tree's folders."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Sequence


class FolderModes:
    """Tracks the modes of folders. A reset leaves a new folder in place, and has no earlier mode to give it.

    changed: {path: its mode now} of the folders whose mode is not the first one
    new:     {path: its mode now} of the folders that were not there at the start
    """

    def __init__(self) -> None:
        self._first: dict[str, int | None] = {}
        self.changed: dict[str, int] = {}
        self.new: dict[str, int] = {}

    def begin(self, path: str, upper: str) -> None:
        """Record a folder that is there at the start."""
        self._first[path] = _mode(upper + path)
        self.changed.pop(path, None)

    def first(self, path: str) -> int | None:
        return self._first.get(path)

    def look(self, path: str, upper: str, lowers: Sequence[str]) -> None:
        """Read a path's mode again, if it is a folder."""
        self.changed.pop(path, None)
        self.new.pop(path, None)
        current_mode = _mode(upper + path)
        if current_mode is None:
            return
        if path not in self._first:
            modes = (_mode(lower + path) for lower in lowers)
            self._first[path] = next((mode for mode in modes if mode is not None), None)
        if self._first[path] is None:
            self.new[path] = current_mode
        elif self._first[path] != current_mode:
            self.changed[path] = current_mode


def _mode(path: str) -> int | None:
    with contextlib.suppress(OSError):
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            return stat.S_IMODE(status.st_mode)
    return None
