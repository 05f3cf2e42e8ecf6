"""Finds the log files that a system's class declares, including their rotated versions."""

from __future__ import annotations

import contextlib
import glob
import os
import re
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

# A node's standard output and standard error.
OUTPUT = ("stdout.log", "stderr.log")
# As in server.log.1, server.log-20260101, server.log.2026-01-01T10-00-00 and LOG.old.17.
_ROTATION = re.compile(r"(?:\.old)?(?:[.-]\d[\dT_:.-]*)?")
_COMPRESSED = (".gz", ".bz2", ".xz", ".zst", ".zip")
_WILDCARDS = {"**/": "(?:.*/)?", "**": ".*", "*": "[^/]*"}


class Source(NamedTuple):
    """The local path of a log file. If `inode` is set, it is used to detect that another file has replaced this one."""

    path: str
    inode: int | None = None


def log_of(file: str, wanted: Sequence[str]) -> str | None:
    """Return the name of the log that `file` is, or is a rotated version of. Return None if it is not in `wanted`."""
    if file in OUTPUT or file.endswith(_COMPRESSED):
        return None
    for name in wanted:
        if match := _expression(name).fullmatch(file):
            return match[1]
    return None


def find(directory: Path, wanted: Sequence[str]) -> dict[str, Source]:
    """Return {path: Source} for the files below `directory` that match a pattern in `wanted`.

    Patterns and returned paths are relative to `directory`, even if they begin with "/". A returned path begins with
    "/" if its pattern does. For example, "/log/db.log" finds "/log/db.log" and its rotated version "/log/db.log.1".
    """
    sources = {}
    for wanted_pattern in wanted:
        leading_slash = "/" if wanted_pattern.startswith("/") else ""
        # Only * is a wildcard, so everything else is escaped. A final * is added to find the rotated versions too. It
        # may match other files as well, which `log_of` then rejects.
        literal_parts = wanted_pattern.removeprefix(leading_slash).split("*")
        glob_pattern = "*".join(map(glob.escape, literal_parts)).removesuffix("*") + "*"
        for file in glob.glob(glob_pattern, root_dir=directory, recursive=True, include_hidden=True):  # noqa: PTH207
            with contextlib.suppress(OSError):
                if log_of(leading_slash + file, [wanted_pattern]) and (directory / file).is_file():
                    sources[leading_slash + file] = Source(os.fspath(directory / file))
    return sources


def fixed_part(name: str) -> str:
    """Return the directory above a pattern's first wildcard, or the whole name if it has no wildcard."""
    return name.partition("*")[0].rpartition("/")[0] if "*" in name else name


@cache
def _expression(name: str) -> re.Pattern[str]:
    """Return a pattern that matches a log's files, also the rotated ones. Its first group is the log's own name."""
    parts = (_WILDCARDS.get(part) or re.escape(part) for part in re.split(r"(\*\*/|\*\*|\*)", name))
    return re.compile(f"({''.join(parts)}){_ROTATION.pattern}", re.DOTALL)
