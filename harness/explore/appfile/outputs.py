"""Copies the new files of a recorded command, such as its test report, from the view into the user's project."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Collection, Mapping
from pathlib import Path

from crosswind.clusters.confinement.folders import below, is_within
from crosswind.clusters.confinement.view import View, real_path

# A database would apply such a file to its data: those of SQLite and DuckDB.
_JOURNAL = re.compile(r"(.+)[-.](wal2?|shm|journal|mj[0-9A-F]+)")
# The folders of LevelDB and RocksDB, PostgreSQL, MySQL and MongoDB, where any new file may be a journal.
_OF_A_DATABASE = ("CURRENT", "PG_VERSION", "ibdata1", "WiredTiger")
_OF_PACKAGES = {"node_modules", "site-packages", "vendor"}


def keep_outputs(view: View, files: Mapping[Path, bool], tops: Collection[Path]) -> list[Path]:
    """Copy those files that are new, and return the others. No file of the user's is ever replaced.

    files: {a file that the command has written: whether it is new}. tops: the folders that get them
    """
    files = {
        path: it
        for path, it in files.items()
        if is_within(path, tops) and {".git", "__pycache__"}.isdisjoint(path.parts)
    }
    # Half an update breaks what worked: the new version of a package, say, beside the old one that was deleted.
    updated = {file.parent for file in files if not os.path.lexists(below(view.root, file))}
    for folder in {above for file in files for above in file.parents}:
        if folder.name in _OF_PACKAGES or os.path.lexists(below(view.root, folder / "pyvenv.cfg")):
            updated.add(folder)
    updated -= {above for top in tops for above in (top, *top.parents)}
    dropped = []
    for path, is_new in sorted(files.items()):
        is_output = is_new and updated.isdisjoint(path.parents) and not _is_journal(view, path, files)
        if not (is_output and _copy(below(view.tree, path), path)):
            dropped.append(path)
    return dropped


def _is_journal(view: View, path: Path, files: Mapping[Path, bool]) -> bool:
    """Tell whether a file belongs to a database that is older than the command."""
    databases = [folder / name for folder in path.parents[:3] for name in _OF_A_DATABASE]
    if found := _JOURNAL.fullmatch(path.name):
        databases.append(path.parent / found[1])
    return any(
        not files.get(it) and (os.path.lexists(it) or os.path.lexists(below(view.tree, it)))
        for it in databases
    )


def _copy(private: Path, path: Path) -> bool:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if private.is_symlink():
            path.symlink_to(real_path(str(private.readlink())))
        elif private.is_file():
            path.touch(0o600, exist_ok=False)
            shutil.copy2(private, path)
    except OSError:
        return False
    return True
