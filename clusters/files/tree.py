"""The versions of the files in one private view, volume or container, at the start and now."""

from __future__ import annotations

import contextlib
import fcntl
import io
import os
import shutil
import sqlite3
import stat
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from crosswind.clusters.confinement.folders import walk
from crosswind.clusters.files import databases
from crosswind.clusters.files.contents import Contents
from crosswind.clusters.files.folder_modes import FolderModes
from crosswind.clusters.files.watching import Watcher

# A file that has changed within the last tick of the kernel's clock may change again with the same time.
_TICK_NS = 20_000_000
_FOLDER = "folder"
_REPLACED_FOLDER = "replaced folder"


class Version(NamedTuple):
    """A version of a file. kind: "file", "link", "sqlite", or "folder", of which only the mode counts."""

    kind: str
    digest: str
    mode: int
    uid: int
    gid: int


class Place(NamedTuple):
    """Locates a tree of files.

    upper:  the folder that holds all files that may have changed
    lowers: the folders that hold the others. They are never written
    root:   a descriptor of the programs' root folder, or None if they use `upper` itself
    """

    upper: str
    lowers: Sequence[str] = ()
    root: int | None = None


class Tree:
    """Tracks one tree. None is the version of a missing file.

    changed:    {path: its version now} of the files that have ever changed
    unreadable: {path: why} of the files that are neither read nor reset
    has_open_files: whether a program had a file open for writing at the start, as it has a log
    """

    def __init__(self, place: Place, contents: Contents) -> None:
        self.place = place
        self._contents = contents
        self._watcher = Watcher(place.upper)
        self._own_root = os.open("/", os.O_RDONLY)
        self._stamps: dict[str, object] = {}
        self._originals: dict[str, Version | None] = {}
        self.changed: dict[str, Version | None] = {}
        self.unreadable: dict[str, str] = {}
        self._folder_modes = FolderModes()
        paths = [it for it in self._touched(thoroughly=True) if not self._is_as_below(it)]
        self._old_folders = {path for path, stamp in self._stamps.items() if stamp == _FOLDER}
        for path, stamp in self._stamps.items():
            if stamp in (_FOLDER, _REPLACED_FOLDER):
                self._folder_modes.begin(path, place.upper)
        self._originals = self._read_all(paths)
        with self._inside():
            files = (path for path, it in self._originals.items() if it and it.kind == "file")
            self.has_open_files = any(_is_open(self._path(it)) for it in files)

    def move(self, place: Place) -> None:
        """Follow a container that was started or created again."""
        if place.upper != self.place.upper:
            self._watcher = Watcher(place.upper)
        if self.place.root is not None:
            os.close(self.place.root)
        self.place = place

    def look(self, *, thoroughly: bool = False) -> None:
        for path, version in self._read_all(self._touched(thoroughly=thoroughly)).items():
            if version != self.original(path) or path in self.changed:
                self.changed[path] = version

    def changed_folders(self) -> Iterator[tuple[str, Version, Version]]:
        """Yield (path, first version, version now) of the folders with a new mode. Their paths end with a slash."""
        for path, now in self._folder_modes.changed.items():
            first = self._folder_modes.first(path)
            assert first is not None
            yield f"{path}/", Version("folder", "", first, -1, -1), Version("folder", "", now, -1, -1)

    def original(self, path: str) -> Version | None:
        if path not in self._originals:
            self._originals[path] = None
            for below in [it + path for it in self.place.lowers if os.path.lexists(it + path)][:1]:
                with self._noting(path):
                    self._originals[path] = self._read(Path(below), is_ours=False)
        return self._originals[path]

    def old_folder(self, path: str) -> str:
        """Return the nearest folder above a path that was there at the start."""
        for folder in map(str, Path(path).parents):
            if folder in self._old_folders or any(Path(it + folder).is_dir() for it in self.place.lowers):
                return folder
        return "/"

    def restore(self, wanted: Mapping[str, Version | None]) -> list[str]:
        """Give files these versions. Return the databases for which their programs must be restarted."""
        held = []
        files = {path: version for path, version in wanted.items() if not path.endswith("/")}
        with self._inside():
            for path, version in sorted(files.items(), key=lambda it: bool(it[1])):
                if path not in self.unreadable and version != (now := self.changed[path]):
                    self._stamps[path] = "reset"
                    if not self._write(self._path(path), now, version):
                        held.append(path)
        self._restore_folders(wanted)
        return held

    def _restore_folders(self, wanted: Mapping[str, Version | None]) -> None:
        """Give folders their modes, also those that the reset has just made again for their files."""
        folders = {str(folder) for path in wanted for folder in Path(path).parents} - {"/"}
        for folder in folders:
            self._folder_modes.look(folder, self.place.upper, self.place.lowers)
        modes = {path: first for path, first, _ in self.changed_folders() if path[:-1] in folders}
        modes |= {path: version for path, version in wanted.items() if version and path.endswith("/")}
        with self._inside():
            for path, version in modes.items():
                if self._path(path).is_dir() and _has_no_link(self._path(path)):
                    self._path(path).chmod(version.mode)

    def _touched(self, *, thoroughly: bool) -> set[str]:
        """Return the paths whose stamps have changed, and all below the folders that were removed or replaced."""
        paths, is_all = self._watcher.changed(thoroughly=thoroughly)
        found = set()
        for path in paths | self.changed.keys() | (self._stamps.keys() if is_all else set()):
            before = self._stamps.get(path)
            stamp = _stamp(self.place.upper + path)
            if {before, stamp} & {_FOLDER, _REPLACED_FOLDER}:
                self._folder_modes.look(path, self.place.upper, self.place.lowers)
            if stamp == before:
                continue
            self._stamps[path] = stamp
            found.add(path)
            if before in (_FOLDER, _REPLACED_FOLDER):
                found |= {it for it in self._stamps.keys() | self.changed.keys() if it.startswith(f"{path}/")}
            if stamp != _FOLDER and self.place.root is not None:
                tops = [
                    *self.place.lowers,
                    *([f"/proc/self/fd/{self.place.root}"] if stamp == _REPLACED_FOLDER else ()),
                ]
                found |= {it[len(top) :] for top in tops for it in _below(top + path)}
        # Python compiles a module when a request or a fault first imports it.
        return {self._database_of(it) for it in found if not (it.endswith(".pyc") and "/__pycache__/" in it)}

    def _database_of(self, path: str) -> str:
        """Return the database whose journal this is, or else the path itself."""
        base = path.rpartition("-")[0]
        return base if path.endswith(databases.JOURNALS) and base in self._stamps else path

    def _is_as_below(self, path: str) -> bool:
        """Tell whether a file is a mere copy, whose content need not be kept."""
        with contextlib.suppress(OSError, IndexError):
            ours, theirs = (os.lstat(it + path) for it in (self.place.upper, self.place.lowers[0]))
            is_same = (ours.st_mode, ours.st_size, ours.st_mtime_ns) == (
                theirs.st_mode,
                theirs.st_size,
                theirs.st_mtime_ns,
            )
            return is_same and f"{path}-wal" not in self._stamps
        return False

    @contextlib.contextmanager
    def _inside(self) -> Iterator[None]:
        """Take the programs' root folder. SQLite resolves a path through /proc/PID/root, and would leave the view."""
        if self.place.root is None:
            yield
            return
        try:
            os.fchdir(self.place.root)
            os.chroot(".")
            yield
        finally:
            os.fchdir(self._own_root)
            os.chroot(".")

    def _path(self, path: str) -> Path:
        return Path(self.place.upper + path if self.place.root is None else path)

    @contextlib.contextmanager
    def _noting(self, path: str) -> Iterator[None]:
        try:
            yield
        except (PermissionError, sqlite3.Error) as error:
            self.unreadable[path] = str(error)

    def _read_all(self, paths: Sequence[str] | set[str]) -> dict[str, Version | None]:
        versions = {}
        is_real = dict[Path, bool]()
        with self._inside():
            for path in (it for it in paths if it not in self.unreadable):
                file = self._path(path)
                if file.parent not in is_real:
                    is_real[file.parent] = _has_no_link(file.parent)
                with self._noting(path):
                    versions[path] = self._read(file, is_ours=True) if is_real[file.parent] else None
        return versions

    def _read(self, file: Path, *, is_ours: bool) -> Version | None:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            status = file.lstat()
            owner = (status.st_uid, status.st_gid) if os.geteuid() == 0 else (-1, -1)
            details = (stat.S_IMODE(status.st_mode), *owner)
            if stat.S_ISLNK(status.st_mode):
                return Version("link", self._contents.add(io.BytesIO(bytes(file.readlink()))), *details)
            if stat.S_ISREG(status.st_mode):
                with file.open("rb") as content:
                    if not content.peek(1).startswith(databases.HEADER):
                        return Version("file", self._contents.add(content), *details)
                image = databases.image_of(file) if is_ours else _image_of_copy(file)
                return Version("sqlite", self._contents.add(io.BytesIO(image)), *details)
        return None

    def _write(self, file: Path, now: Version | None, wanted: Version | None) -> bool:
        """Give a file a version, in place if it exists. Return False if a program holds on to the old one."""
        if not _has_no_link(file.parent):
            raise OSError(f"a link has replaced a folder of {file}")
        kinds = (now and now.kind, wanted and wanted.kind)
        is_free = True
        if wanted and kinds == ("sqlite", "sqlite") and not file.is_symlink():
            try:
                databases.restore(file, self._contents.read(wanted.digest))
            except sqlite3.OperationalError:
                return False
            _set_access(file, wanted)
            return True
        if kinds == ("file", None) and _is_open(file):  # the program would go on writing a deleted file
            os.truncate(file, 0)
            return True
        if "sqlite" in kinds:
            is_free = not _is_open(file)
            for suffix in databases.JOURNALS:
                Path(f"{file}{suffix}").unlink(missing_ok=True)
        if kinds != ("file", "file") or file.is_symlink() or not os.access(file, os.W_OK):
            file.unlink(missing_ok=True)
        if wanted:
            self._make(file, wanted)
        return is_free

    def _make(self, file: Path, version: Version) -> None:
        made = [parent for parent in file.parents if not parent.exists()]
        file.parent.mkdir(parents=True, exist_ok=True)
        if version.kind == "link":
            file.symlink_to(os.fsdecode(self._contents.read(version.digest)))
        else:
            with file.open("wb") as content:
                content.writelines(self._contents.blocks(version.digest))
            file.chmod(version.mode)
        for path in (file, *made):
            with contextlib.suppress(OSError):  # a user namespace lacks that owner
                os.lchown(path, version.uid, version.gid)


def _set_access(file: Path, version: Version) -> None:
    with contextlib.suppress(OSError):  # a user namespace lacks that owner
        os.lchown(file, version.uid, version.gid)
    if stat.S_IMODE(file.lstat().st_mode) != version.mode:
        file.chmod(version.mode)


def _below(folder: str) -> Iterator[str]:
    """Yield the paths below a folder, without links and other mounts, which may lead to the user's own files."""
    with contextlib.suppress(OSError):
        if stat.S_ISDIR((status := os.lstat(folder)).st_mode):
            yield from (it.path for it in walk(folder) if Path(it).parent.stat().st_dev == status.st_dev)


def _has_no_link(folder: Path) -> bool:
    return os.path.realpath(folder) == str(folder)


def _stamp(path: str) -> object:
    """Return a value that changes whenever the file does."""
    with contextlib.suppress(OSError):
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            is_replaced = any(
                it.endswith((".overlay.opaque", ".overlay.redirect")) for it in os.listxattr(path)
            )
            return _REPLACED_FOLDER if is_replaced else _FOLDER
        if time.time_ns() - status.st_ctime_ns < _TICK_NS:
            return object()
        if stat.S_ISREG(status.st_mode) and os.access(f"{path}-shm", os.R_OK):
            # In WAL mode, a commit counts once this index says so, and SQLite writes it through mmap.
            with contextlib.suppress(OSError), Path(f"{path}-shm").open("rb") as index:
                return status.st_ino, status.st_size, status.st_ctime_ns, index.read(48)
        return status.st_ino, status.st_size, status.st_ctime_ns
    return None


def _image_of_copy(file: Path) -> bytes:
    """Read a database of the user's or of an image. Even a reader may write beside it, so SQLite gets a copy."""
    with tempfile.TemporaryDirectory() as folder:
        for suffix in ("", "-wal", "-journal"):
            with contextlib.suppress(FileNotFoundError):
                shutil.copyfile(f"{file}{suffix}", f"{folder}/copy{suffix}")
        return databases.image_of(Path(folder, "copy"))


def _is_open(file: Path) -> bool:
    """Tell whether a program has a file open for writing. The kernel then grants no lease."""
    try:
        with os.fdopen(os.open(file, os.O_RDONLY | os.O_NOFOLLOW), "rb") as content:
            fcntl.fcntl(content, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
