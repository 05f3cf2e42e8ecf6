"""Copies the new files of a recorded command, such as its test report, from the view into the user's project."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path

from crosswind.clusters.confinement.folders import below
from crosswind.clusters.confinement.view import View, real_path

# A database would apply such a file to its data: those of SQLite and DuckDB.
_JOURNAL = re.compile(r"(.+)[-.](wal2?|shm|journal|mj[0-9A-F]+)")
# The folders of LevelDB and RocksDB, PostgreSQL, MySQL and MongoDB, where any new file may be a journal.
_OF_A_DATABASE = ("CURRENT", "PG_VERSION", "ibdata1", "WiredTiger")


def keep_outputs(view: View, files: Mapping[Path, bool]) -> list[Path]:
    """Copy those files that are new, and return the others. No file of the user's is ever replaced.

    files: {a file that the command has written: whether it is new}
    """
    dropped = []
    for path, is_new in sorted(files.items()):
        if {".git", "__pycache__"}.isdisjoint(path.parts) and not (
            is_new and not _is_journal(view, path, files) and _copy(below(view.tree, path), path)
        ):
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
