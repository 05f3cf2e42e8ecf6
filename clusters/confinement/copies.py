"""Builds a view without namespaces: programs run in a copy, and Landlock keeps them from writing elsewhere.

Projects are copied whole. Of the other private folders, small entries are copied. All the rest, up to the root folder,
is links to the real files, so that each relative path still works.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import re
import shutil
import struct
from pathlib import Path

from crosswind.clusters.confinement.enter import libc
from crosswind.clusters.confinement.folders import Folders, below, entries, is_within, real, walk
from crosswind.clusters.confinement.view import View

# From <linux/landlock.h>: the rights to write, remove and make, which ABI 2 and 3 have extended, and those of a file.
_CREATE_RULESET = 444
_ADD_RULE = 445
_RIGHTS = {1: 0x1FF2, 2: 0x3FF2, 3: 0x7FF2}
_OF_A_FILE = 0x4002
# What counts as small, and how much is copied besides the projects.
_SMALL_ENTRIES = 200
_MOST_ENTRIES = 5000
_SMALL_BYTES = 2**24
_MOST_BYTES = 2**27
_KEPT_FREE_BYTES = 2**28
# In the home folder: where programs make folders of their own, caches that tools must write, and keys.
_OPENED = (".cache", ".config", ".local/share", ".local/state")
_EMPTIED = (".npm", *(f".cache/{it}" for it in ("pip", "uv", "go-build", "yarn", "composer")))
_LINKED = (".ssh", ".gnupg", ".aws")
# Files that hold the project's own path: the scripts and editable installs of a venv, and settings.
_WITH_PATHS = re.compile(r"/\.?bin/[^/]+$|\.(pth|egg-link)$|/__editable__[^/]*\.py$|/\.env[^/]*$")


class Copier:
    """Fills a tree that stands for the root folder."""

    def __init__(self, folders: Folders, tree: Path) -> None:
        self._folders = folders
        self._tree = tree
        self._entries_left = _MOST_ENTRIES
        self._bytes_left = _MOST_BYTES
        self._view = View(tree, tree, list(map(str, folders.projects)))
        home = real("~")
        self._emptied = {home / it for it in _EMPTIED}
        self._linked = {*folders.may_write, *(home / it for it in _LINKED)}
        opened = {*folders.private, *(home / it for it in _OPENED)}
        self._opened = {above for it in opened for above in (it, *it.parents)}

    def copy(self, folder: Path = Path("/"), *, whole: bool = False) -> None:
        """Copy a folder. Each entry is made once, in a folder that is new, so no write can follow a link."""
        below(self._tree, folder).mkdir()
        is_private = whole or is_within(folder, self._folders.private)
        for entry in () if folder in self._emptied else entries(folder):
            path = Path(entry)
            copy = below(self._tree, entry.path)
            with contextlib.suppress(FileNotFoundError, PermissionError):
                if entry.is_symlink():
                    target = path.readlink()
                    is_inward = target.is_absolute() and is_within(real(path), self._folders.private)
                    copy.symlink_to(below(self._tree, target) if is_inward else target)
                elif path in self._linked or (entry.name, folder.name) == ("objects", ".git"):
                    copy.symlink_to(path)
                elif entry.is_dir() and (path in self._opened or path in self._emptied):
                    self.copy(path, whole=whole or path in self._folders.projects)
                elif not (
                    (entry.is_dir() or entry.is_file()) and is_private and (whole or self._fits(entry))
                ):
                    copy.symlink_to(path)
                elif entry.is_dir():
                    self.copy(path, whole=True)
                elif not self._has_room(entry.stat().st_size):
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                else:
                    shutil.copy2(path, copy)
                    if _WITH_PATHS.search(entry.path) and entry.stat().st_size < _SMALL_BYTES:
                        self._relocate(copy)

    def _has_room(self, size: int) -> bool:
        disk = shutil.disk_usage(self._tree)
        is_unlimited = disk.total == 0  # as ramfs reports
        return is_unlimited or disk.free >= size + _KEPT_FREE_BYTES

    def _relocate(self, copy: Path) -> None:
        text = os.fsdecode(copy.read_bytes())
        if "\0" not in text and (moved := self._view.text(text)) != text:
            copy.write_bytes(os.fsencode(moved))

    def _fits(self, entry: os.DirEntry[str]) -> bool:
        found = [entry, *itertools.islice(walk(entry.path), _SMALL_ENTRIES)]
        if len(found) > min(_SMALL_ENTRIES, self._entries_left):
            return False
        size = sum(it.stat(follow_symlinks=False).st_size for it in found)
        if size > min(_SMALL_BYTES, self._bytes_left):
            return False
        self._entries_left -= len(found)
        self._bytes_left -= size
        return True


def landlock_version() -> int:
    """Return the version of Landlock's ABI. Raises OSError."""
    return libc("syscall", _CREATE_RULESET, 0, 0, 1)


def ruleset(folders: Folders) -> int:
    """Return Landlock's rules, which allow writes only to the writable folders. Raises OSError."""
    rights = _RIGHTS[min(3, landlock_version())]
    rules = libc("syscall", _CREATE_RULESET, struct.pack("Q", rights), 8, 0)
    # A rule covers all below its folder. So if a project lies in /tmp, only its neighbours get one.
    above_protected = {above for it in folders.private | folders.linked for above in it.parents}
    queue = [*folders.temporary, *folders.may_write]
    for path in queue:
        if folders.is_writable(path) and path in above_protected:
            queue += [Path(it) for it in entries(path) if not it.is_symlink()]
        elif folders.is_writable(path):
            with contextlib.suppress(OSError):  # it is gone
                allowed, opened = rights if path.is_dir() else rights & _OF_A_FILE, os.open(path, os.O_PATH)
                libc("syscall", _ADD_RULE, rules, 1, struct.pack("=Qi", allowed, opened), 0)
                os.close(opened)
    return rules
