"""Builds a copy of the store, with or without planted mistakes."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from benchmarks.scenarios.bugs import Edit

STORE = Path(__file__).parent


def build(folder: Path, edits: Sequence[Edit] = ()) -> Path:
    """Build the store with these edits in a new folder, and return the file of its class."""
    return build_copy(STORE, folder, edits)


def build_copy(store: Path, folder: Path, edits: Sequence[Edit]) -> Path:
    """Do the same for any store that consists of Go files and a `store.py`."""
    folder.mkdir(parents=True)
    for path in (*store.glob("*.go"), *store.glob("go.*"), store / "store.py"):
        shutil.copy(path, folder)
    for edit in edits:
        source = (folder / edit.file).read_text()
        if source.count(edit.before) != 1:
            raise ValueError(f"{edit.file} must have {edit.before!r} exactly once; update the edit")
        (folder / edit.file).write_text(source.replace(edit.before, edit.after))
    # Without its folder's path, the compiler can use its cache for each copy.
    subprocess.run(["go", "build", "-trimpath", "-o", "store"], cwd=folder, check=True)
    return folder / "store.py"
