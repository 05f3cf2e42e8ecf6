"""Finds the files that an application writes into the user's own folder. They are neither compared nor reset."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

MOST_ENTRIES = 20_000
_NO_WORK = re.compile(r"\..*|__pycache__|node_modules|venv|reports|logs?|tmp|cache|.*\.(log|out|pid)")


def written_since(folder: Path, since_s: float) -> list[str]:
    """Return the files that have changed since a time of the wall clock. The search goes from the top down."""
    queue, found = [folder], []
    for path in queue:
        with contextlib.suppress(OSError):
            if path.is_file():
                found += [str(path.relative_to(folder))] * (path.stat().st_ctime >= since_s)
            elif len(queue) < MOST_ENTRIES:
                with os.scandir(path) as entries:
                    queue += [
                        Path(it) for it in entries if not (it.is_symlink() or _NO_WORK.fullmatch(it.name))
                    ]
    return sorted(found)
