"""Builds a view as a mount namespace: overlays cover the private folders, and nearly all else is read-only."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shutil
import struct
import tempfile
from pathlib import Path

from crosswind.clusters.confinement.calls import AT_FDCWD
from crosswind.clusters.confinement.enter import libc
from crosswind.clusters.confinement.folders import (
    MOST_SEARCHED,
    Folders,
    below,
    entries,
    is_within,
    outermost,
    real,
    walk,
)
from crosswind.clusters.machine import namespaces
from crosswind.clusters.proxies.socket_watch import sockets

# From <linux/mount.h>. The calls exist since Linux 5.12.
_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442
_CLONE, _FROM_DESCRIPTOR, _RECURSIVE, _READ_ONLY = 1, 4, 0x8000, 1
_MOST_COPIED_BYTES = 2**20


def build(folders: Folders, tree: Path) -> list[int]:
    """Move this process into a new view, whose changes go to `tree`. Return its namespaces. Raises OSError."""
    is_admin = os.geteuid() == 0 and namespaces.has("sys_admin")
    namespaces.unshare(namespaces.MOUNTS | (0 if is_admin else namespaces.USERS))
    handles = [
        os.open(f"/proc/self/ns/{it}", os.O_RDONLY) for it in (["mnt"] if is_admin else ["user", "mnt"])
    ]
    if Path("/") in folders.may_write:
        return handles
    mounts = {it: _clone(it) for it in (*folders.temporary, *folders.may_write)}
    # A socket cannot be reached through an overlay. Those of the project stay, so that a service can replace them.
    with contextlib.suppress(OSError):
        for path in {real(it.name) for it in sockets.unix() if it.name.startswith("/")}:
            if is_within(path, folders.private) and not is_within(
                path, (*folders.projects, *folders.may_write)
            ):
                with contextlib.suppress(OSError):
                    mounts[path] = _clone(path)
    overlays = _Overlays(folders, tree)
    for folder in outermost(folders.private):
        overlays.cover(folder)
        mounts[folder] = _clone(below(tree, folder))
    _make_read_only(Path("/"))
    mounts |= {it: _clone(it) for it in folders.linked if is_within(it, folders.temporary)}
    for path, mount in sorted(mounts.items()):
        libc("syscall", _MOVE_MOUNT, mount, b"", AT_FDCWD, bytes(path), _FROM_DESCRIPTOR)
    return handles


class _Overlays:
    """Mounts private versions of folders at their places in the tree, each on top of its own upper layer."""

    def __init__(self, folders: Folders, tree: Path) -> None:
        self._projects, self._tree = folders.projects, tree
        points = (it.split(b" ")[4] for it in Path("/proc/self/mountinfo").read_bytes().splitlines())
        paths = (re.sub(rb"\\([0-7]{3})", lambda code: bytes([int(code[1], 8)]), it) for it in points)
        self._above_mounts = {above for it in paths for above in Path(os.fsdecode(it)).parents}
        self._is_root = Path("/proc/self/uid_map").read_text().split() == ["0", "0", str(2**32 - 1)]
        for folder in () if self._is_root else folders.private:
            self._copy_foreign(folder, is_whole=folder in self._projects)

    def _copy_foreign(self, folder: Path, *, is_whole: bool) -> None:
        """Copy the files of other owners and groups, which an ordinary user's overlay cannot copy when it must."""
        for entry in itertools.islice(walk(folder), None if is_whole else MOST_SEARCHED):
            with contextlib.suppress(PermissionError, FileNotFoundError):
                status = entry.stat(follow_symlinks=False)
                is_needed = is_whole or (status.st_size < _MOST_COPIED_BYTES and os.access(entry, os.W_OK))
                if is_needed and (status.st_uid, status.st_gid) != (os.geteuid(), os.getegid()):
                    copy = below(self._tree, entry.path)
                    is_folder = entry.is_dir(follow_symlinks=False)
                    (copy if is_folder else copy.parent).mkdir(parents=True, exist_ok=True)
                    if (entry.is_symlink() or entry.is_file()) and not os.path.lexists(copy):
                        shutil.copy2(entry, copy, follow_symlinks=False)

    def cover(self, folder: Path) -> None:
        upper, status = below(self._tree, folder), folder.stat()
        upper.mkdir(parents=True, exist_ok=True)
        upper.chmod(status.st_mode | 0o700)
        if self._is_root:
            os.chown(upper, status.st_uid, status.st_gid)
        if folder not in self._above_mounts:
            self._mount(folder, upper)
            return
        # An overlay cannot show the mounts below its folder, so each entry is covered by itself.
        for entry in entries(folder):
            path, copy = Path(entry), upper / entry.name
            if not (entry.is_symlink() or os.access(path, os.R_OK)):
                continue
            if entry.is_dir(follow_symlinks=False):
                self.cover(path)
            elif os.path.lexists(copy):
                continue
            elif entry.is_symlink() or (
                entry.is_file()
                and (is_within(path, self._projects) or entry.stat().st_size < _MOST_COPIED_BYTES)
            ):
                shutil.copy2(path, copy, follow_symlinks=False)
            else:
                copy.touch()
                _show(path, copy)

    def _mount(self, folder: Path, upper: Path) -> None:
        work = Path(tempfile.mkdtemp(dir=self._tree.parent))
        layers = {"lowerdir": folder, "upperdir": upper, "workdir": work}
        # Descriptors need no quoting. Without `volatile`, the end of the view would sync the whole disk.
        opened = {name: os.open(it, os.O_PATH) for name, it in layers.items()}
        options = [f"{name}=/proc/self/fd/{it}" for name, it in opened.items()]
        options += ["volatile", "redirect_dir=on" if self._is_root else "userxattr"]
        try:
            namespaces.mount("overlay", upper, options=",".join(options))
            for entry in walk(
                work
            ):  # the kernel makes them without permissions, and nothing could remove them
                Path(entry).chmod(0o700)
        except OSError:
            if any(it.is_relative_to(folder) or folder.is_relative_to(it) for it in self._projects):
                raise
            _show(folder, upper)
        finally:
            for descriptor in opened.values():
                os.close(descriptor)


def _clone(path: Path) -> int:
    return libc("syscall", _OPEN_TREE, AT_FDCWD, bytes(path), _CLONE | _RECURSIVE)


def _show(path: Path, at: Path) -> None:
    namespaces.bind(path, at)
    _make_read_only(at)


def _make_read_only(path: Path) -> None:
    change = struct.pack("4Q", _READ_ONLY, 0, 0, 0)
    libc("syscall", _MOUNT_SETATTR, AT_FDCWD, bytes(path), _RECURSIVE, change, len(change))
