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

from crosswind.applications.sandbox.confinement.enter import libc
from crosswind.applications.sandbox.confinement.folders import (
    DEVICES,
    Folders,
    below,
    entries,
    is_within,
    real,
    walk,
)
from crosswind.applications.sandbox.confinement.view import View

# From <linux/landlock.h>. _RIGHTS is {ABI version: the rights to write, remove and create}. Only some apply to a file.
_CREATE_RULESET = 444
_ADD_RULE = 445
_QUERY_VERSION = 1
_PATH_BENEATH = 1
_RIGHTS = {1: 0x1FF2, 2: 0x3FF2, 3: 0x7FF2}
_FILE_RIGHTS = 0x4002
# What counts as small, and how much is copied besides the projects.
_SMALL_ENTRIES = 200
_MAX_ENTRIES = 5000
_SMALL_BYTES = 2**24
_MAX_BYTES = 2**27
_KEPT_FREE_BYTES = 2**28
# Folders in the home folder. Programs create their own folders in the first group, so the copy has real folders there.
# The second group are caches that tools must write, which start empty. The third group holds keys, and is only linked.
_RECREATED = (".cache", ".config", ".local/share", ".local/state")
_EMPTIED = (".npm", *(f".cache/{tool}" for tool in ("pip", "uv", "go-build", "yarn", "composer")))
_LINKED = (".ssh", ".gnupg", ".aws")
# Files that hold the project's own path: the scripts and editable installs of a venv, and settings.
_WITH_PATHS = re.compile(r"/\.?bin/[^/]+$|\.(pth|egg-link)$|/__editable__[^/]*\.py$|/\.env[^/]*$")


class Copier:
    """Fills a tree that stands for the root folder."""

    def __init__(self, folders: Folders, tree: Path) -> None:
        self._folders = folders
        self._tree = tree
        self._entries_left = _MAX_ENTRIES
        self._bytes_left = _MAX_BYTES
        self._view = View(tree, tree, list(map(str, folders.projects)))
        home = real("~")
        self._emptied = {home / name for name in _EMPTIED}
        self._linked = {*folders.may_write, *(home / name for name in _LINKED)}
        # The folders that are created in the tree, and not merely linked.
        self._recreated: set[Path] = set()
        for folder in (*folders.private, *(home / name for name in _RECREATED)):
            self._recreated.update([folder, *folder.parents])

    def copy(self, folder: Path = Path("/"), *, whole: bool = False) -> None:
        """Copy a folder into the tree.

        Each entry is created only once, and in a folder that has just been created. So the copying can never write
        through a link into the user's files.

        whole: whether large entries are copied too
        """
        below(self._tree, folder).mkdir()
        if folder in self._emptied:
            return
        is_private = whole or is_within(folder, self._folders.private)
        for entry in entries(folder):
            with contextlib.suppress(FileNotFoundError, PermissionError):
                self._copy_entry(entry, whole=whole, is_private=is_private)

    def _copy_entry(self, entry: os.DirEntry[str], *, whole: bool, is_private: bool) -> None:
        """Put a copy of a folder's entry into the tree, or a link to the real one.

        whole:      whether the entry is copied even if it is large
        is_private: whether the entry lies in a folder that programs may change. Other entries are only linked
        """
        path = Path(entry)
        copy = below(self._tree, entry.path)
        if entry.is_symlink():
            # An absolute link to a private file must lead to that file's copy.
            target = path.readlink()
            leads_to_private = target.is_absolute() and is_within(real(path), self._folders.private)
            copy.symlink_to(below(self._tree, target) if leads_to_private else target)
            return
        is_git_objects = path.name == "objects" and path.parent.name == ".git"
        if path in self._linked or is_git_objects:
            copy.symlink_to(path)
            return
        if entry.is_dir() and (path in self._recreated or path in self._emptied):
            self.copy(path, whole=whole or path in self._folders.projects)
            return

        is_copyable = is_private and (entry.is_dir() or entry.is_file())
        is_copied = is_copyable and (whole or self._reserve_if_small(entry))
        if not is_copied:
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
        """Make the projects' paths in a copied text file lead into the view."""
        text = os.fsdecode(copy.read_bytes())
        if "\0" in text:
            return
        relocated_text = self._view.text(text)
        if relocated_text != text:
            copy.write_bytes(os.fsencode(relocated_text))

    def _reserve_if_small(self, entry: os.DirEntry[str]) -> bool:
        """Return whether an entry is small enough to be copied. If so, subtract it from what may still be copied."""
        contents = [entry, *itertools.islice(walk(entry.path), _SMALL_ENTRIES)]
        if len(contents) > min(_SMALL_ENTRIES, self._entries_left):
            return False
        size = sum(item.stat(follow_symlinks=False).st_size for item in contents)
        if size > min(_SMALL_BYTES, self._bytes_left):
            return False
        self._entries_left -= len(contents)
        self._bytes_left -= size
        return True


def landlock_version() -> int:
    """Return the version of Landlock's ABI. Raises OSError."""
    return libc("syscall", _CREATE_RULESET, 0, 0, _QUERY_VERSION)


def ruleset(folders: Folders) -> int:
    """Return a descriptor of Landlock's rules, which allow writes only to the writable folders. Raises OSError."""
    newest_known_version = max(_RIGHTS)
    rights = _RIGHTS[min(newest_known_version, landlock_version())]
    attributes = struct.pack("Q", rights)
    ruleset_fd = libc("syscall", _CREATE_RULESET, attributes, len(attributes), 0)

    # A rule allows writes to everything below its folder, so a folder that contains a protected path must get no rule.
    # For example, if a project lies in /tmp, each other entry of /tmp gets a rule, but /tmp itself does not.
    above_protected = {parent for path in folders.private | folders.linked for parent in path.parents}
    queue = [*folders.temporary, *folders.may_write]
    for path in queue:  # The queue grows during the loop.
        if not folders.is_writable(path):
            continue
        if path in above_protected:
            queue += [Path(entry) for entry in entries(path) if not entry.is_symlink()]
            continue
        with contextlib.suppress(OSError):  # it is gone
            may_change_entries = path.is_dir() and (path != DEVICES or path in folders.may_write)
            allowed_rights = rights if may_change_entries else rights & _FILE_RIGHTS
            path_fd = os.open(path, os.O_PATH)
            libc(
                "syscall",
                _ADD_RULE,
                ruleset_fd,
                _PATH_BENEATH,
                struct.pack("=Qi", allowed_rights, path_fd),
                0,
            )
            os.close(path_fd)
    return ruleset_fd
