"""Records where a run's raw files contain secrets, so that a report made in another environment can hide them too.

Only a file name, an offset and a length are saved for each secret, so the list reveals nothing new.
"""

from __future__ import annotations

import contextlib
import json
import mmap
from collections.abc import Iterator
from pathlib import Path

from crosswind._threads import THREADS_FILE
from crosswind.reports.secrets import known, learn

FILE = "hidden.json"
# The nodes' output, and the log files that their class names.
LOGS = ("nodes/*/std*.log", "nodes/*/logs/**/*")
# The files whose text can enter a page.
_SHOWN_FILES = (
    "run.json",
    "results.json",
    "history.jsonl",
    "observations.jsonl",
    f"nodes/*/{THREADS_FILE}",
    *LOGS,
)
_LONGEST_BYTES = 65_536

Place = tuple[str, int, int]


def find(run: Path) -> list[Place]:
    """Return one (file, offset, length) for each known secret that occurs in a run's files."""
    learn()  # Register the environment's secrets.
    missing_secrets = {value.encode(errors="backslashreplace") for value in known().values}
    places = []
    for path in (path for pattern in _SHOWN_FILES for path in sorted(run.glob(pattern))):
        if not missing_secrets:
            break
        with (
            contextlib.suppress(OSError, ValueError),  # an empty file cannot be mapped
            path.open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            for value in sorted(missing_secrets):
                offset = content.find(value)
                if offset >= 0:
                    places.append((path.relative_to(run).as_posix(), offset, len(value)))
                    missing_secrets.remove(value)
    return places


def recall(run: Path) -> None:
    """Register secrets for hiding: those in the environment, and those at the file positions that a run has saved."""
    learn()
    with contextlib.suppress(OSError, ValueError, TypeError):  # a run opens without its list
        known().add(_values(run, json.loads((run / FILE).read_bytes())))


def _values(run: Path, places: list[Place]) -> Iterator[str]:
    for name, offset, length in places:
        path = run / name
        if path.is_file() and path.resolve().is_relative_to(run.resolve()) and 0 < length <= _LONGEST_BYTES:
            with path.open("rb") as file:
                file.seek(offset)
                value = file.read(length).decode(errors="replace")
            yield value
            with contextlib.suppress(ValueError):
                yield json.loads(f'"{value}"')  # a page shows it without the escapes of JSON
