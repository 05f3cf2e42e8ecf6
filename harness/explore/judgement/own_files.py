"""Finds the files that an application writes into the user's own folder. They are neither compared nor reset."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

MOST_ENTRIES = 20_000
_NO_WORK = re.compile(r"\..*|__pycache__|node_modules|venv|reports|logs?|tmp|cache|.*\.(log|out|pid)")


def written_since(folder: Path, since_s: float) -> tuple[list[str], bool]:
    """Return the files in `folder` changed since the Unix time `since_s`, and whether all subfolders were searched."""
    queue, found, is_whole = [folder], [], True
    for path in queue:
        with contextlib.suppress(OSError):
            if path.is_file():
                found += [str(path.relative_to(folder))] * (path.stat().st_ctime >= since_s)
            elif len(queue) < MOST_ENTRIES:
                with os.scandir(path) as entries:
                    queue += [
                        Path(it) for it in entries if not (it.is_symlink() or _NO_WORK.fullmatch(it.name))
                    ]
            else:
                is_whole = False
    return sorted(found), is_whole
