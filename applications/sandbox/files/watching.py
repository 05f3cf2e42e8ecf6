"""Tells which paths below a folder may have changed, at a cost that follows the changes (man 7 inotify)."""

from __future__ import annotations

import contextlib
import os
import struct
from collections.abc import Iterator
from pathlib import Path

from crosswind.applications.sandbox.confinement.enter import libc
from crosswind.applications.sandbox.confinement.folders import entries

# Modified, changed in its attributes, closed after writing, moved, created or deleted; and lost events.
_EVENTS = 0x3CE
_OVERFLOW = 0x4000
# watch, mask, cookie, length of the name; the name follows
_EVENT = struct.Struct("iIII")
# A folder with fewer entries than this is searched each time, which also finds writes through mmap.
_FEW_ENTRIES = 200


class Watcher:
    """Watches one folder. Paths are relative to it, and begin with a slash."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self._folders_by_watch = dict[int, str]()
        self._entry_count = 0
        self._inotify_fd = -1
        self._is_blind = False  # whether some folder could not be watched
        with contextlib.suppress(OSError):
            self._inotify_fd = libc("inotify_init1", os.O_NONBLOCK)

    def changed(self, *, thoroughly: bool) -> tuple[set[str], bool]:
        """Return (the paths that may have changed, whether these are all paths that exist below the folder).

        thoroughly: whether to list all paths. That is also done if events may be missing, or if the folder is small
        """
        paths = set()
        for watch, mask, name in self._read():
            if mask & _OVERFLOW:
                thoroughly = True
            if name and watch in self._folders_by_watch:
                paths.add(f"{self._folders_by_watch[watch]}/{name}")
        if thoroughly or self._is_blind or self._entry_count < _FEW_ENTRIES:
            paths = set(self._search(""))
            self._entry_count = len(paths)
            return paths, True

        # A new folder has no watch yet, so its content must be searched.
        for path in list(paths):
            full_path = Path(self._folder + path)
            if full_path.is_dir() and not full_path.is_symlink():
                paths.update(self._search(path, only_new=True))
        return paths, False

    def _read(self) -> Iterator[tuple[int, int, str]]:
        with contextlib.suppress(OSError):  # there are no more
            while events := os.read(self._inotify_fd, 2**16):
                offset = 0
                while offset < len(events):
                    watch, mask, _, name_bytes = _EVENT.unpack_from(events, offset)
                    name_start = offset + _EVENT.size
                    offset = name_start + name_bytes
                    yield watch, mask, os.fsdecode(events[name_start:offset].rstrip(b"\0"))

    def _search(self, top: str, *, only_new: bool = False) -> Iterator[str]:
        """Yield the paths below `top`, and watch each folder. With `only_new`, skip the folders that are watched."""
        queue = [top]
        for folder in queue:  # The queue grows during the loop.
            try:
                watch = libc(
                    "inotify_add_watch", self._inotify_fd, os.fsencode(self._folder + folder), _EVENTS
                )
                # For a folder that is already watched, the kernel returns the number of the existing watch.
                if only_new and self._folders_by_watch.get(watch) == folder:
                    continue
                self._folders_by_watch[watch] = folder
            except (FileNotFoundError, PermissionError):
                continue
            except OSError:  # the user's watches are used up
                self._is_blind = True
            for entry in entries(self._folder + folder):
                yield f"{folder}/{entry.name}"
                if entry.is_dir(follow_symlinks=False):
                    queue.append(f"{folder}/{entry.name}")
