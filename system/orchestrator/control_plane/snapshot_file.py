"""The file with a node's newest snapshot, `snapshot.jsonl`.

Line 1 is a header, the rest the state machine's data (state_machine.py):

    {"format":"crosswind-snapshot","version":1,"cluster":…,"node":…,"index":…,"term":…,"digest":…,"crc32":…}

The checksum covers the other fields of the header. The digest covers the data.
A new snapshot replaces the old one by a rename, after its content is synced. It is durable once the directory is
synced too.
"""

from __future__ import annotations

import json
import os
import zlib
from pathlib import Path
from typing import Any

from crosswind.system.orchestrator.control_plane.wal_format import WalError
from crosswind.system.orchestrator.raft.records import Snapshot

NAME = "snapshot.jsonl"


def write_snapshot(directory: Path, snapshot: Snapshot, *, cluster: str, node: str) -> None:
    """Replace the snapshot. When this returns, the new one survives a crash of the machine."""
    header = _header(cluster, node) | {
        "index": snapshot.index,
        "term": snapshot.term,
        "digest": snapshot.digest,
    }
    header["crc32"] = _checksum(header)
    # Write a draft and rename it, so that a crash leaves either the old snapshot or the whole new one.
    path = directory / NAME
    draft = path.with_suffix(".new")
    with draft.open("wb") as file:
        file.write(json.dumps(header, separators=(",", ":")).encode("ascii") + b"\n")
        file.write(snapshot.data)
        file.flush()
        os.fsync(file.fileno())
    draft.rename(path)
    sync_directory(directory)


def read_snapshot(directory: Path, *, cluster: str, node: str) -> Snapshot | None:
    """Return the newest snapshot, or None. Raises WalError if the file is damaged or belongs to another node."""
    path = directory / NAME
    try:
        header_line, _, data = path.read_bytes().partition(b"\n")
    except FileNotFoundError:
        return None

    # The first line is a JSON header, and the rest is the data. The two numbers that each WalError below takes are the
    # line and the byte offset of the problem.
    try:
        header = json.loads(header_line)
        snapshot = Snapshot(header["index"], header["term"], data)
        expected_identity = _header(cluster, node)
        identity = {name: header[name] for name in expected_identity}
        checksum = header.pop("crc32", None)  # older files have none
        if header.keys() != {*expected_identity, "index", "term", "digest"}:
            raise KeyError  # An unknown or missing field is reported below, like any other malformed header.
    except (ValueError, TypeError, KeyError):
        raise WalError(path, 1, 0, "this is not the header of a snapshot") from None

    if checksum is not None and checksum != _checksum(header):
        raise WalError(path, 1, 0, "the header of the snapshot is damaged: it does not match its checksum")
    if identity != expected_identity:
        raise WalError(path, 1, 0, f"this snapshot belongs to {identity}, expected {expected_identity}")
    if snapshot.digest != header["digest"]:
        problem = (
            f"the snapshot is damaged: its digest is {header['digest']!r}, its data give {snapshot.digest!r}"
        )
        raise WalError(path, 2, len(header_line) + 1, problem)
    return snapshot


def sync_directory(directory: Path) -> None:
    """Call fsync on a directory, so that its file names survive a crash."""
    fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def _checksum(header: dict[str, Any]) -> str:
    return f"{zlib.crc32(json.dumps(header, sort_keys=True).encode()):08x}"


def _header(cluster: str, node: str) -> dict[str, str | int]:
    return {"format": "crosswind-snapshot", "version": 1, "cluster": cluster, "node": node}
