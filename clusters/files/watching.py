"""Tells which paths below a folder may have changed, at a cost that follows the changes (man 7 inotify)."""

from __future__ import annotations

import contextlib
import os
import struct
from collections.abc import Iterator
from pathlib import Path

from crosswind.clusters.confinement.enter import libc
from crosswind.clusters.confinement.folders import entries

# Modified, changed in its attributes, closed after writing, moved, created or deleted; and lost events.
_EVENTS = 0x3CE
_OVERFLOW = 0x4000
_EVENT = struct.Struct("iIII")
# A folder with so few entries is searched each time, which also finds writes through mmap.
_FEW = 200


class Watcher:
    """Watches one folder. Paths are relative to it, and begin with a slash."""

    def __init__(self, folder: str) -> None:
        self._folder = folder
        self._watched = dict[int, str]()
        self._size = 0
        self._events = -1
        self._is_blind = False
        with contextlib.suppress(OSError):
            self._events = libc("inotify_init1", os.O_NONBLOCK)

    def changed(self, *, thoroughly: bool) -> tuple[set[str], bool]:
        """Return the paths to look at, and whether they are all that exist."""
        paths = set()
        for watch, mask, name in self._read():
            thoroughly |= bool(mask & _OVERFLOW)
            if name and watch in self._watched:
                paths.add(f"{self._watched[watch]}/{name}")
        if thoroughly or self._is_blind or self._size < _FEW:
            paths = set(self._search(""))
            self._size = len(paths)
            return paths, True
        folders = [it for it in paths if (path := Path(self._folder + it)).is_dir() and not path.is_symlink()]
        return paths.union(*(self._search(it, only_new=True) for it in folders)), False

    def _read(self) -> Iterator[tuple[int, int, str]]:
        with contextlib.suppress(OSError):  # there are no more
            while events := os.read(self._events, 2**16):
                at = 0
                while at < len(events):
                    watch, mask, _, size = _EVENT.unpack_from(events, at)
                    at += _EVENT.size + size
                    yield watch, mask, os.fsdecode(events[at - size : at].rstrip(b"\0"))

    def _search(self, top: str, *, only_new: bool = False) -> Iterator[str]:
        queue = [top]
        for folder in queue:
            try:
                watch = libc("inotify_add_watch", self._events, os.fsencode(self._folder + folder), _EVENTS)
                if only_new and self._watched.get(watch) == folder:
                    continue
                self._watched[watch] = folder
            except (FileNotFoundError, PermissionError):
                continue
            except OSError:  # the user's watches are used up
                self._is_blind = True
            for entry in entries(self._folder + folder):
                yield f"{folder}/{entry.name}"
                if entry.is_dir(follow_symlinks=False):
                    queue.append(f"{folder}/{entry.name}")
