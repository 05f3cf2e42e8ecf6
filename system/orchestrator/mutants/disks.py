"""Bugs of the log on disk."""

from __future__ import annotations

import contextlib
import time
from pathlib import PurePath
from typing import Any

from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.wal import Wal
from crosswind.system.orchestrator.control_plane.wal_format import Replay, WalError
from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, before
from crosswind.system.orchestrator.raft.records import Record, Snapshot

SYNC_INTERVAL_S = 2.0
WAL = "crosswind.system.orchestrator.control_plane.wal:Wal"
REPLICA = "crosswind.system.orchestrator.control_plane.replica:Replica"
_sync = before(WAL, "sync")
_persist = before(REPLICA, "persist")
_recover = before("crosswind.system.orchestrator.control_plane.wal", "recover")


def _sync_now_and_then(self: Wal, length_bytes: int) -> None:
    """Report each sync as done, but really sync only every SYNC_INTERVAL_S."""
    now_s = time.monotonic()
    if now_s - getattr(self, "_synced_at_s", 0.0) >= SYNC_INTERVAL_S:
        self._synced_at_s = now_s  # type: ignore[attr-defined]
        _sync(self, length_bytes)


def _durable_once_written(self: Replica, now_ns: int, records: list[Record], mark: int) -> None:
    """Treat records as durable as soon as they are handed to the disk."""
    _persist(self, now_ns, records, mark)
    self.on_durable(now_ns, mark)


def _no_directory_sync(self: Any) -> None:
    """Sync the file but not its directory."""


def _no_check(frame: dict[str, Any], number: int) -> None:
    """Accept every frame."""


def _start_empty(
    path: PurePath,
    data: bytes | None,
    promised_bytes: int,
    cluster: str,
    node: str,
    snapshot: Snapshot | None = None,
) -> Replay | None:
    """Start with an empty log if the old one cannot be used."""
    with contextlib.suppress(WalError):
        replayed: Replay | None = _recover(path, data, promised_bytes, cluster, node, snapshot)
        return replayed
    return None


DISKS = (
    Mutant(
        "P01",
        "ack-before-fsync",
        "acknowledges before fsync; the unsynced tail is lost with the power",
        ("yugabyte#32875", "nats#7564"),
        Place(WAL, "sync", _sync_now_and_then),
        simulated=Place(REPLICA, "persist", _durable_once_written),
        unseen="the machines of a majority must die in the milliseconds between write and sync",
        nemeses=("power-off",),
        caught_by=("committed-log", "monotone", "log-matching"),
    ),
    Mutant(
        "P02",
        "nameless-log",
        "the log's file is synced, its directory is not",
        ("etcd's WAL",),
        Place(
            "crosswind.clusters.orchestrator.simulation.disk:SimDisk", "sync_directory", _no_directory_sync
        ),
        only_simulated=True,
    ),
    Mutant(
        "P06",
        "no-checksum",
        "a log is read back without a look at its checksums",
        ("nats#7549",),
        Place("crosswind.system.orchestrator.control_plane.wal_format", "check_sum", _no_check),
    ),
    Mutant(
        "P07",
        "empty-start",
        "a node with a corrupt log starts empty under its old id, and votes",
        ("nats#7556", "rethinkdb#5289"),
        Place("crosswind.system.orchestrator.control_plane.wal", "recover", _start_empty),
    ),
)
