"""Builds a view as a mount namespace: overlays cover what programs could write, and nearly all else is read-only."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import stat
import struct
import tempfile
from pathlib import Path

from crosswind.applications.sandbox.confinement.calls import AT_FDCWD
from crosswind.applications.sandbox.confinement.connections import OF_THE_MACHINE
from crosswind.applications.sandbox.confinement.enter import libc
from crosswind.applications.sandbox.confinement.folders import (
    DEVICES,
    MOST_SEARCHED,
    Folders,
    below,
    entries,
    is_within,
    outermost,
    real,
    walk,
)
from crosswind.applications.sandbox.confinement.machine_folders import (
    MOST_READ,
    OF_THE_KERNEL,
    ROOT,
    Mounts,
    writable_folders,
)
from crosswind.clusters.machine import namespaces
from crosswind.clusters.proxies.socket_watch import sockets

# From <linux/mount.h>. The calls exist since Linux 5.12.
_OPEN_TREE = 428
_MOVE_MOUNT = 429
_MOUNT_SETATTR = 442
_CLONE = 1
_FROM_DESCRIPTOR = 4
_RECURSIVE = 0x8000
_READ_ONLY = 1
_NO_AUTOMOUNT = 0x800
_EMPTY_PATH = 0x1000
_MAKE_READ_ONLY = struct.pack("4Q", _READ_ONLY, 0, 0, 0)
_MAX_COPIED_BYTES = 2**20


def build(folders: Folders, tree: Path) -> list[int]:
    """Move this process into a new view, whose changes go to `tree`. Raises OSError.

    Return the descriptors of the view's namespaces, in the order in which another process must join them.
    """
    is_admin = os.geteuid() == 0 and namespaces.has("sys_admin")
    namespaces.unshare(namespaces.MOUNTS | (0 if is_admin else namespaces.USERS))
    kinds = ["mnt"] if is_admin else ["user", "mnt"]
    namespace_fds = [os.open(f"/proc/self/ns/{kind}", os.O_RDONLY) for kind in kinds]
    if ROOT in folders.may_write:  # The user allows writes everywhere, so nothing needs to be covered.
        return namespace_fds

    # Prepare {path: a detached mount} for all that stays writable: real folders and sockets, and the overlays.
    mounts = {path: _clone_mount(path) for path in (*folders.temporary, *folders.may_write)}
    if DEVICES in mounts and DEVICES not in folders.may_write:
        _freeze_entries(mounts[DEVICES])
    kept_sockets = _sockets(folders)
    for path in kept_sockets:
        with contextlib.suppress(OSError):
            mounts[path] = _clone_mount(path)
    overlays = _Overlays(folders, tree, kept_sockets)
    for folder in outermost(folders.private):
        overlays.cover(folder)
        mounts[folder] = _clone_mount(below(tree, folder))
    mounts = overlays.cover_machine() | mounts

    # Make everything read-only, and attach those mounts on top, the outer ones first. Linked files in temporary
    # folders are cloned only now, so that they stay read-only.
    _make_read_only(ROOT)
    mounts |= {path: _clone_mount(path) for path in folders.linked if is_within(path, folders.temporary)}
    for path, mount in sorted(mounts.items()):
        try:
            libc("syscall", _MOVE_MOUNT, mount, b"", AT_FDCWD, bytes(path), _FROM_DESCRIPTOR)
        except FileNotFoundError:
            if path in folders.private:  # sockets and other programs' mounts may go at any time
                raise
        if path == ROOT:  # a process keeps its old root folder until it asks for the new one
            os.fchdir(mount)
            os.chroot(".")
        os.close(mount)
    return namespace_fds


def _sockets(folders: Folders) -> set[Path]:
    """Return the Unix sockets that need a mount of their own, because none can be reached through an overlay.

    The sockets of the projects get no mount, so that a service can replace them. For the same reason, the file system
    is not searched for sockets, which would also find abandoned ones. Only /run is searched, for certain names.
    """
    paths = set(folders.sockets)
    with contextlib.suppress(OSError):
        paths.update(real(sock.name) for sock in sockets.unix() if sock.name.startswith("/"))
    # The kernel lists the sockets that are open, but not those of other network namespaces. So also look in /run for
    # the machine's own services, whose paths match `OF_THE_MACHINE`. Stop after `MOST_READ` entries.
    in_run = itertools.islice(walk("/run"), MOST_READ)
    paths.update(Path(entry) for entry in in_run if OF_THE_MACHINE.match(entry.path))
    return {
        path
        for path in paths
        if os.access(path, os.W_OK)
        and path.is_socket()
        and not folders.is_writable(path)
        and not is_within(path, folders.projects)
    }


class _Overlays:
    """Mounts private versions of folders at their places in the tree, each on top of its own upper layer."""

    def __init__(self, folders: Folders, tree: Path, kept_sockets: set[Path]) -> None:
        self._projects = folders.projects
        self._private = folders.private
        self._handled = {*folders.private, *folders.temporary, *folders.may_write}
        self._tree = tree
        self._mounts = Mounts()
        self._kept_sockets = kept_sockets | self._mounts.points
        self._above_mounts = {above for point in self._mounts.points for above in point.parents}
        # The real root has all user ids. The root of a user namespace does not.
        self._is_root = Path("/proc/self/uid_map").read_text().split() == ["0", "0", str(2**32 - 1)]
        self._expect_attributes()
        if not self._is_root:
            for folder in folders.private:
                self._copy_foreign(folder, None if folder in self._projects else MOST_SEARCHED)

    def _expect_attributes(self) -> None:
        """Raise OSError unless the tree can hold extended attributes. A user's tmpfs cannot before Linux 6.6.

        An overlay would be mounted all the same, but then programs could not remove a folder and make it again.
        """
        name = "trusted.crosswind" if self._is_root else "user.crosswind"
        try:
            os.setxattr(self._tree.parent, name, b"1")
        except OSError as error:
            reason = "the temporary folder has no extended attributes; set TMPDIR to a folder on a disk"
            raise OSError(error.errno, reason) from None

    def cover_machine(self) -> dict[Path, int]:
        """Cover the rest of the machine as far as possible, and return {path: its mount}. Call this after `cover`."""
        if self._is_root:
            return self._cover_file_systems()
        # Without root, an overlay cannot copy root's folders, so it must begin at a folder that the user may write.
        mounts = {}
        for folder in writable_folders(self._mounts, self._handled):
            with contextlib.suppress(OSError):
                self._copy_foreign(folder, MOST_READ)
                self.cover(folder)
                mounts[folder] = _clone_mount(below(self._tree, folder))
        return mounts

    def _cover_file_systems(self) -> dict[Path, int]:
        """Give each local file system one overlay, and show the other mounts read-only.

        Return {mount point: the descriptor of a detached mount}, which `build` attaches.
        """
        if ROOT not in self._mounts.local:
            return {}
        mounts = {}
        # Inner mount points come before outer ones, because the kernel objects to a new upper layer that lies inside
        # an upper layer which is already in use.
        for point in sorted(self._mounts.points | set(OF_THE_KERNEL), reverse=True):
            if is_within(point, self._handled) or is_within(point.parent, OF_THE_KERNEL):
                continue
            with contextlib.suppress(OSError):
                if point in self._mounts.local and point not in OF_THE_KERNEL and point.is_dir():
                    upper = self._make_upper(point)
                    self._mount(point, upper)
                    mounts[point] = _clone_mount(upper)
            # What got no overlay is shown read-only. `build` does that for the root folder itself.
            if point not in mounts and point != ROOT:
                with contextlib.suppress(OSError):  # another mount hides it
                    mounts[point] = _clone_read_only(point)
        return mounts

    def _make_upper(self, folder: Path) -> Path:
        """Make a folder's place in the tree. Its parents get their modes too, since an outer overlay shows them."""
        for ancestor in (*reversed(folder.parents), folder):
            upper = below(self._tree, ancestor)
            status = ancestor.stat()
            upper.mkdir(exist_ok=True)
            upper.chmod(status.st_mode | 0o700)
            if self._is_root:
                os.chown(upper, status.st_uid, status.st_gid)
        return upper

    def _copy_foreign(self, folder: Path, max_entries: int | None) -> None:
        """Copy the files of other owners and groups into the tree in advance.

        An overlay copies a file at its first change, but an ordinary user's overlay cannot do that for such files.
        max_entries: how many entries to look at. With a limit, only small and writable files are copied
        """
        copies_all = max_entries is None
        for entry in itertools.islice(walk(folder), max_entries):
            with contextlib.suppress(PermissionError, FileNotFoundError):
                status = entry.stat(follow_symlinks=False)
                is_needed = copies_all or (status.st_size < _MAX_COPIED_BYTES and os.access(entry, os.W_OK))
                is_foreign = (status.st_uid, status.st_gid) != (os.geteuid(), os.getegid())
                if not (is_needed and is_foreign):
                    continue
                copy = below(self._tree, entry.path)
                needed_folder = copy if entry.is_dir(follow_symlinks=False) else copy.parent
                needed_folder.mkdir(parents=True, exist_ok=True)
                if (entry.is_symlink() or entry.is_file()) and not os.path.lexists(copy):
                    shutil.copy2(entry, copy, follow_symlinks=False)

    def cover(self, folder: Path) -> None:
        """Make a private, writable version of a folder appear at its place in the tree. Raises OSError."""
        upper = self._make_upper(folder)
        if folder not in self._above_mounts:  # Nothing is mounted below the folder, so one overlay is enough.
            self._mount(folder, upper)
            return

        # An overlay cannot show the mounts below its folder, so each entry is covered by itself.
        is_private = is_within(folder, self._private)
        for entry in entries(folder):
            copy = upper / entry.name
            if Path(entry) in self._private and not is_private:
                continue  # `build` has covered this private folder already.
            try:
                self._cover_entry(entry, copy)
            except OSError:
                if is_private:
                    raise
                # Such an entry has just been removed, or cannot be read, as a network namespace in /run/netns.
                with contextlib.suppress(OSError):
                    copy.unlink()

    def _cover_entry(self, entry: os.DirEntry[str], copy: Path) -> None:
        """Make one entry of a folder appear at `copy`: as an overlay, as a copy, or mounted read-only."""
        path = Path(entry)
        if not (entry.is_symlink() or os.access(path, os.R_OK)):
            return
        if entry.is_dir(follow_symlinks=False):
            self.cover(path)
            return
        if os.path.lexists(copy):  # The tree has this entry already.
            return
        if _is_socket(entry) and path not in self._kept_sockets:
            return

        if entry.is_symlink() or self._is_worth_copying(entry):
            shutil.copy2(path, copy, follow_symlinks=False)
        else:
            copy.touch()
            _bind_read_only(path, copy)

    def _is_worth_copying(self, entry: os.DirEntry[str]) -> bool:
        if not entry.is_file():
            return False
        return is_within(Path(entry), self._projects) or entry.stat().st_size < _MAX_COPIED_BYTES

    def _mount(self, folder: Path, upper: Path) -> None:
        """Mount an overlay of `folder` on `upper`. If that fails for a folder of no project, show it read-only."""
        work = Path(tempfile.mkdtemp(dir=self._tree.parent))
        layers = {"lowerdir": folder, "upperdir": upper, "workdir": work}
        # The options name the folders by descriptors, because a path might need quoting. Without `volatile`, the end
        # of the view would sync the whole disk.
        layer_fds = {name: os.open(path, os.O_PATH) for name, path in layers.items()}
        options = [f"{name}=/proc/self/fd/{descriptor}" for name, descriptor in layer_fds.items()]
        options += ["volatile", "redirect_dir=on" if self._is_root else "userxattr"]
        try:
            namespaces.mount("overlay", upper, options=",".join(options))
            # The kernel creates the work folder's entries without permissions, so nothing could remove them.
            for entry in walk(work):
                Path(entry).chmod(0o700)
        except OSError:
            overlaps_project = any(
                project.is_relative_to(folder) or folder.is_relative_to(project) for project in self._projects
            )
            if overlaps_project:
                raise
            _bind_read_only(folder, upper)
        finally:
            for descriptor in layer_fds.values():
                os.close(descriptor)


def _is_socket(entry: os.DirEntry[str]) -> bool:
    return stat.S_ISSOCK(entry.stat(follow_symlinks=False).st_mode)


def _clone_mount(path: Path) -> int:
    """Return a descriptor of a detached copy of the mounts at this path."""
    return libc("syscall", _OPEN_TREE, AT_FDCWD, bytes(path), _CLONE | _RECURSIVE | _NO_AUTOMOUNT)


def _bind_read_only(path: Path, target: Path) -> None:
    namespaces.bind(path, target)
    _make_read_only(target)


def _make_read_only(path: Path) -> None:
    libc("syscall", _MOUNT_SETATTR, AT_FDCWD, bytes(path), _RECURSIVE, _MAKE_READ_ONLY, len(_MAKE_READ_ONLY))


def _freeze_entries(mount: int) -> None:
    """Make a detached mount read-only, but not the mounts below it. Its devices can still be written."""
    libc("syscall", _MOUNT_SETATTR, mount, b"", _EMPTY_PATH, _MAKE_READ_ONLY, len(_MAKE_READ_ONLY))


def _clone_read_only(path: Path) -> int:
    mount = _clone_mount(path)
    libc(
        "syscall", _MOUNT_SETATTR, mount, b"", _RECURSIVE | _EMPTY_PATH, _MAKE_READ_ONLY, len(_MAKE_READ_ONLY)
    )
    return mount
