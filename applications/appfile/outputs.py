"""Copies the new files of a recorded command, such as its test report, from the view into the user's project."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Collection, Mapping
from pathlib import Path

from crosswind.applications.sandbox.confinement.folders import below, is_within
from crosswind.applications.sandbox.confinement.view import View, real_path

# A database would apply such a file to its data: those of SQLite and DuckDB.
_JOURNAL = re.compile(r"(.+)[-.](wal2?|shm|journal|mj[0-9A-F]+)")
# The folders of LevelDB and RocksDB, PostgreSQL, MySQL and MongoDB, where any new file may be a journal.
_DATABASE_MARKERS = ("CURRENT", "PG_VERSION", "ibdata1", "WiredTiger")
_PACKAGE_FOLDERS = {"node_modules", "site-packages", "vendor"}


def keep_outputs(view: View, files: Mapping[Path, bool], tops: Collection[Path]) -> list[Path]:
    """Copy those files that are new, and return the others. No file of the user's is ever replaced.

    view:  the private copy of the file system in which the command ran
    files: {a file that the command has written: whether it is new}
    tops:  the user's folders that may get files. Files outside them are ignored
    """
    files = {
        path: is_new
        for path, is_new in files.items()
        if is_within(path, tops) and {".git", "__pycache__"}.isdisjoint(path.parts)
    }
    # Only new files are copied, so an update would arrive in part: the new version of a package would lie beside the
    # old one that the command deleted. So nothing is copied into a folder where the command has deleted a file, nor
    # into a folder of installed packages.
    updated_folders = {file.parent for file in files if not os.path.lexists(below(view.root, file))}
    for folder in {parent for file in files for parent in file.parents}:
        if folder.name in _PACKAGE_FOLDERS or os.path.lexists(below(view.root, folder / "pyvenv.cfg")):
            updated_folders.add(folder)
    # The top folders and their parents are exempt, or else one file deleted there would block all outputs.
    updated_folders -= {parent for top in tops for parent in (top, *top.parents)}

    dropped_files = []
    for path, is_new in sorted(files.items()):
        is_output = is_new and updated_folders.isdisjoint(path.parents) and not _is_journal(view, path, files)
        if not (is_output and _copy(below(view.tree, path), path)):
            dropped_files.append(path)
    return dropped_files


def _is_journal(view: View, path: Path, files: Mapping[Path, bool]) -> bool:
    """Tell whether a file belongs to a database that is older than the command."""
    databases = [folder / name for folder in path.parents[:3] for name in _DATABASE_MARKERS]
    if match := _JOURNAL.fullmatch(path.name):
        databases.append(path.parent / match[1])
    return any(
        not files.get(database) and (os.path.lexists(database) or os.path.lexists(below(view.tree, database)))
        for database in databases
    )


def _copy(private_copy: Path, path: Path) -> bool:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if private_copy.is_symlink():
            path.symlink_to(real_path(str(private_copy.readlink())))
        elif private_copy.is_file():
            path.touch(0o600, exist_ok=False)
            shutil.copy2(private_copy, path)
    except OSError:
        return False
    return True
