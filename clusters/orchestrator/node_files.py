"""Copies the files of an orchestrator node to the directory of the saved run."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from fnmatch import fnmatch
from pathlib import Path

LOG = ("wal.jsonl", "wal.synced")
_SAVED_PATTERNS = ("stdout.log", "stderr.log", *LOG, "events-*.jsonl")


def save_node(directory: Path, into: Path, metrics: bytes | None) -> None:
    """Copy a node's logs, WAL and event logs, and write its metrics, if there are any."""
    into.mkdir(parents=True, exist_ok=True)
    for pattern in _SAVED_PATTERNS:
        for path in sorted(directory.glob(pattern)):
            shutil.copy2(path, into / path.name)
    if metrics is not None:
        (into / "metrics.prom").write_bytes(metrics)


def save_files(files: Mapping[str, bytes], into: Path, metrics: bytes | None) -> None:
    """Save a node's files as `save_node` does, but take them from {file name: content} instead of a directory."""
    into.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        if any(fnmatch(name, pattern) for pattern in _SAVED_PATTERNS):
            (into / name).write_bytes(content)
    if metrics is not None:
        (into / "metrics.prom").write_bytes(metrics)
