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

from crosswind.applications.sandbox.confinement.folders import walk
from crosswind.applications.sandbox.files import databases
from crosswind.applications.sandbox.files.contents import Contents
from crosswind.applications.sandbox.files.folder_modes import FolderModes
from crosswind.applications.sandbox.files.watching import Watcher

# A file that has changed within the last tick of the kernel's clock may change again with the same time.
_TICK_NS = 20_000_000
# The stamps (see `_stamp`) of a folder, and of one that an overlay has made anew or renamed.
_FOLDER = "folder"
_REPLACED_FOLDER = "replaced folder"
_WAL_INDEX_HEADER_BYTES = 48


class Version(NamedTuple):
    """A version of a file. kind: "file", "link", "sqlite", or "folder", of which only the mode counts."""

    kind: str
    digest: str
    mode: int
    uid: int
    gid: int


class Layers(NamedTuple):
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

    def __init__(self, layers: Layers, contents: Contents) -> None:
        self.layers = layers
        self._contents = contents
        self._watcher = Watcher(layers.upper)
        self._own_root = os.open("/", os.O_RDONLY)
        self._stamps: dict[str, object] = {}  # {path: the result of `_stamp` at the last look}
        self._originals: dict[str, Version | None] = {}
        self.changed: dict[str, Version | None] = {}
        self.unreadable: dict[str, str] = {}
        self._folder_modes = FolderModes()

        # Record the state at the start. `_touched_paths` lists the upper layer, and also fills `_stamps`. Only the
        # upper layer's files are stored now, because the lower layers never change and can be read later.
        paths = [path for path in self._touched_paths(thoroughly=True) if not self._is_unchanged_copy(path)]
        self._old_folders = {path for path, stamp in self._stamps.items() if stamp == _FOLDER}
        for path, stamp in self._stamps.items():
            if stamp in (_FOLDER, _REPLACED_FOLDER):
                self._folder_modes.begin(path, layers.upper)
        self._originals = self._read_all(paths)
        with self._in_programs_root():
            files = (path for path, version in self._originals.items() if version and version.kind == "file")
            self.has_open_files = any(_is_open(self._path(path)) for path in files)

    def move(self, layers: Layers) -> None:
        """Follow a container that was started or created again."""
        if layers.upper != self.layers.upper:
            self._watcher = Watcher(layers.upper)
        if self.layers.root is not None:
            os.close(self.layers.root)
        self.layers = layers

    def look(self, *, thoroughly: bool = False) -> None:
        """Update `changed` with the current versions of the files that may have changed."""
        for path, version in self._read_all(self._touched_paths(thoroughly=thoroughly)).items():
            if version != self.original(path) or path in self.changed:
                self.changed[path] = version

    def changed_folders(self) -> Iterator[tuple[str, Version, Version]]:
        """Yield (path, first version, version now) of the folders with a new mode. Their paths end with a slash."""
        for path, current_mode in self._folder_modes.changed.items():
            first_mode = self._folder_modes.first(path)
            assert first_mode is not None
            yield (
                f"{path}/",
                Version("folder", "", first_mode, -1, -1),
                Version("folder", "", current_mode, -1, -1),
            )

    def new_folders(self) -> Iterator[tuple[str, int]]:
        """Yield (path, mode) of each new folder that holds a file now, directly or in a subfolder."""
        if not self._folder_modes.new:
            return
        files = [path for path, version in self.changed.items() if version is not None]
        folders = {str(folder) for path in files for folder in Path(path).parents}
        for folder in sorted(folders & self._folder_modes.new.keys()):
            yield folder, self._folder_modes.new[folder]

    def original(self, path: str) -> Version | None:
        """Return the version that a file had at the start."""
        if path not in self._originals:
            self._originals[path] = None
            lower_files = [lower + path for lower in self.layers.lowers if os.path.lexists(lower + path)]
            if lower_files:  # The first layer hides the others.
                with self._noting_unreadable(path):
                    self._originals[path] = self._read(Path(lower_files[0]), is_ours=False)
        return self._originals[path]

    def old_folder(self, path: str) -> str:
        """Return the nearest folder above a path that was there at the start."""
        for folder in map(str, Path(path).parents):
            if folder in self._old_folders or any(
                Path(lower + folder).is_dir() for lower in self.layers.lowers
            ):
                return folder
        return "/"

    def restore(self, wanted: Mapping[str, Version | None]) -> list[str]:
        """Give files these versions. Return the databases for which their programs must be restarted.

        wanted: {path: version}. A path that ends with a slash is a folder, and None removes a file
        """
        busy_databases = []
        files = {path: version for path, version in wanted.items() if not path.endswith("/")}
        with self._in_programs_root():
            # The removals, whose version is None, come first.
            for path in sorted(files, key=lambda path: files[path] is not None):
                if path in self.unreadable or files[path] == self.changed[path]:
                    continue
                # No real stamp equals this, so the next look reads the file again.
                self._stamps[path] = "reset"
                if not self._write(self._path(path), self.changed[path], files[path]):
                    busy_databases.append(path)
        self._restore_folders(wanted)
        return busy_databases

    def _restore_folders(self, versions: Mapping[str, Version | None]) -> None:
        """Give folders their modes, also those that the reset has just made again for their files."""
        folders = {str(folder) for path in versions for folder in Path(path).parents} - {"/"}
        for folder in folders:
            self._folder_modes.look(folder, self.layers.upper, self.layers.lowers)
        # A folder above a reset file gets its first mode back, unless `versions` asks for a certain mode.
        modes = {
            path: first_version
            for path, first_version, _ in self.changed_folders()
            if path.removesuffix("/") in folders
        }
        modes |= {path: version for path, version in versions.items() if version and path.endswith("/")}
        with self._in_programs_root():
            for path, version in modes.items():
                if self._path(path).is_dir() and _has_no_link(self._path(path)):
                    self._path(path).chmod(version.mode)

    def _touched_paths(self, *, thoroughly: bool) -> set[str]:
        """Return the paths whose stamps have changed, and all below the folders that were removed or replaced.

        A stamp is a cheap value that changes whenever a file does. This method also stores the new stamps.
        """
        candidates, is_complete = self._watcher.changed(thoroughly=thoroughly)
        candidates = candidates | self.changed.keys()
        if is_complete:  # A complete listing does not name the paths that were removed.
            candidates |= self._stamps.keys()

        touched = set()
        for path in candidates:
            old_stamp = self._stamps.get(path)
            stamp = _stamp(self.layers.upper + path)
            was_folder = old_stamp in (_FOLDER, _REPLACED_FOLDER)
            if was_folder or stamp in (_FOLDER, _REPLACED_FOLDER):
                self._folder_modes.look(path, self.layers.upper, self.layers.lowers)
            if stamp == old_stamp:
                continue
            self._stamps[path] = stamp
            touched.add(path)
            if was_folder:
                known_paths = self._stamps.keys() | self.changed.keys()
                touched |= {known for known in known_paths if known.startswith(f"{path}/")}
            # In an overlay, anything but a plain folder hides what the lower layers have below the same path.
            if stamp != _FOLDER and self.layers.root is not None:
                touched |= self._paths_in_other_layers(path, is_replaced_folder=stamp == _REPLACED_FOLDER)

        # A change of an SQLite journal is reported as a change of its database. Python's bytecode is left out, since
        # Python writes it whenever a module is first imported, which any request or fault may cause.
        return {
            self._database_of(path)
            for path in touched
            if not (path.endswith(".pyc") and "/__pycache__/" in path)
        }

    def _paths_in_other_layers(self, path: str, *, is_replaced_folder: bool) -> set[str]:
        """Return the paths below `path` in the lower layers, which a change of `path` in an overlay has hidden.

        For a replaced folder, also return the paths that programs now see below it.
        """
        roots = list(self.layers.lowers)
        if is_replaced_folder:
            roots.append(f"/proc/self/fd/{self.layers.root}")
        return {full_path.removeprefix(root) for root in roots for full_path in _paths_below(root + path)}

    def _database_of(self, path: str) -> str:
        """Return the database whose journal this is, or else the path itself."""
        base = path.rpartition("-")[0]
        return base if path.endswith(databases.JOURNALS) and base in self._stamps else path

    def _is_unchanged_copy(self, path: str) -> bool:
        """Tell whether a file is a mere copy of that in the first lower layer, so that its content need not be kept."""
        with contextlib.suppress(OSError, IndexError):
            upper = os.lstat(self.layers.upper + path)
            lower = os.lstat(self.layers.lowers[0] + path)
            is_same = (
                upper.st_mode == lower.st_mode
                and upper.st_size == lower.st_size
                and upper.st_mtime_ns == lower.st_mtime_ns
            )
            return is_same and f"{path}-wal" not in self._stamps
        return False

    @contextlib.contextmanager
    def _in_programs_root(self) -> Iterator[None]:
        """Take the programs' root folder. SQLite resolves a path through /proc/PID/root, and would leave the view."""
        if self.layers.root is None:
            yield
            return
        try:
            os.fchdir(self.layers.root)
            os.chroot(".")
            yield
        finally:
            os.fchdir(self._own_root)
            os.chroot(".")

    def _path(self, path: str) -> Path:
        return Path(self.layers.upper + path if self.layers.root is None else path)

    @contextlib.contextmanager
    def _noting_unreadable(self, path: str) -> Iterator[None]:
        try:
            yield
        except (PermissionError, sqlite3.Error) as error:
            self.unreadable[path] = str(error)

    def _read_all(self, paths: Sequence[str] | set[str]) -> dict[str, Version | None]:
        versions = {}
        is_real_folder = dict[Path, bool]()  # A file below a link counts as missing.
        with self._in_programs_root():
            for path in paths:
                if path in self.unreadable:
                    continue
                file = self._path(path)
                if file.parent not in is_real_folder:
                    is_real_folder[file.parent] = _has_no_link(file.parent)
                with self._noting_unreadable(path):
                    versions[path] = self._read(file, is_ours=True) if is_real_folder[file.parent] else None
        return versions

    def _read(self, file: Path, *, is_ours: bool) -> Version | None:
        """Store a file's content, and return its version, or None if there is no file or link at this path.

        is_ours: whether SQLite may create its journals beside the file. If not, a database is read from a copy
        """
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            status = file.lstat()
            # Only root can restore an owner. For chown, -1 means that the owner stays as it is.
            owner = (status.st_uid, status.st_gid) if os.geteuid() == 0 else (-1, -1)
            access = (stat.S_IMODE(status.st_mode), *owner)
            if stat.S_ISLNK(status.st_mode):
                return Version("link", self._contents.add(io.BytesIO(bytes(file.readlink()))), *access)
            if stat.S_ISREG(status.st_mode):
                with file.open("rb") as content:
                    if not content.peek(1).startswith(databases.HEADER):  # `peek` returns a whole buffer.
                        return Version("file", self._contents.add(content), *access)
                image = databases.image_of(file) if is_ours else _image_of_copy(file)
                return Version("sqlite", self._contents.add(io.BytesIO(image)), *access)
        return None

    def _write(self, file: Path, current: Version | None, wanted: Version | None) -> bool:
        """Change a file from its current version to the wanted one, in place if possible. None is a missing file.

        Return False if a program still uses the old version of a database, so that it must be restarted.
        """
        if not _has_no_link(file.parent):
            raise OSError(f"a link has replaced a folder of {file}")
        current_kind = current.kind if current else None
        wanted_kind = wanted.kind if wanted else None

        # A database is restored through SQLite, so that programs may keep it open.
        if wanted and current_kind == wanted_kind == "sqlite" and not file.is_symlink():
            try:
                databases.restore(file, self._contents.read(wanted.digest))
            except sqlite3.OperationalError:
                # This happens if a program keeps a transaction open.
                return False
            _set_access(file, wanted)
            return True
        # An open file is emptied and not deleted, because the program would go on writing to the deleted file.
        if current_kind == "file" and wanted is None and _is_open(file):
            os.truncate(file, 0)
            return True

        # In all other cases the file is written anew or removed. For a database, the old journals are removed first,
        # because SQLite would apply them to the next database at this path.
        is_held_open = False
        if "sqlite" in (current_kind, wanted_kind):
            is_held_open = _is_open(file)
            for suffix in databases.JOURNALS:
                Path(f"{file}{suffix}").unlink(missing_ok=True)
        can_overwrite = (
            current_kind == wanted_kind == "file" and not file.is_symlink() and os.access(file, os.W_OK)
        )
        if not can_overwrite:
            file.unlink(missing_ok=True)
        if wanted:
            self._create(file, wanted)
        return not is_held_open

    def _create(self, file: Path, version: Version) -> None:
        new_folders = [parent for parent in file.parents if not parent.exists()]
        file.parent.mkdir(parents=True, exist_ok=True)
        if version.kind == "link":
            file.symlink_to(os.fsdecode(self._contents.read(version.digest)))
        else:
            with file.open("wb") as content:
                content.writelines(self._contents.blocks(version.digest))
            file.chmod(version.mode)
        for path in (file, *new_folders):
            with contextlib.suppress(OSError):  # a user namespace lacks that owner
                os.lchown(path, version.uid, version.gid)


def _set_access(file: Path, version: Version) -> None:
    with contextlib.suppress(OSError):  # a user namespace lacks that owner
        os.lchown(file, version.uid, version.gid)
    if stat.S_IMODE(file.lstat().st_mode) != version.mode:
        file.chmod(version.mode)


def _paths_below(folder: str) -> Iterator[str]:
    """Yield the paths below a folder, without links and other mounts, which may lead to the user's own files."""
    with contextlib.suppress(OSError):
        status = os.lstat(folder)
        if stat.S_ISDIR(status.st_mode):
            yield from (
                entry.path for entry in walk(folder) if Path(entry).parent.stat().st_dev == status.st_dev
            )


def _has_no_link(folder: Path) -> bool:
    return os.path.realpath(folder) == str(folder)


def _stamp(path: str) -> object:
    """Return a value that changes whenever the file does, or None if it is missing. A folder gives only its kind."""
    with contextlib.suppress(OSError):
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            is_replaced = any(
                name.endswith((".overlay.opaque", ".overlay.redirect")) for name in os.listxattr(path)
            )
            return _REPLACED_FOLDER if is_replaced else _FOLDER
        # Within one tick of the kernel's clock, the file may change again without getting a new time.
        if time.time_ns() - status.st_ctime_ns < _TICK_NS:
            return object()  # This equals no other stamp, so the next look reads the file again.
        if stat.S_ISREG(status.st_mode) and os.access(f"{path}-shm", os.R_OK):
            # In WAL mode, a commit counts once the index in the "-shm" file says so. SQLite writes that through mmap,
            # which need not change any time, so the index's header is part of the stamp.
            with contextlib.suppress(OSError), Path(f"{path}-shm").open("rb") as index:
                return status.st_ino, status.st_size, status.st_ctime_ns, index.read(_WAL_INDEX_HEADER_BYTES)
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
