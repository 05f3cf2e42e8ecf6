"""Bugs of snapshots."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, before
from crosswind.system.orchestrator.raft.log import Log
from crosswind.system.orchestrator.raft.messages import InstallSnapshot
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.records import Snapshot

NODE = "crosswind.system.orchestrator.raft.node:RaftNode"
REPLICA = "crosswind.system.orchestrator.control_plane.replica:Replica"
MACHINE = "crosswind.system.orchestrator.control_plane.state_machine:StateMachine"
_save = before(REPLICA, "save")
_freeze = before(MACHINE, "freeze")
_broadcast_heartbeat = before(NODE, "broadcast_heartbeat")
_on_install_snapshot = before(NODE, "on_install_snapshot")
NEVER = 1 << 62


def _install_every_one(self: RaftNode, snapshot: Snapshot) -> bool:
    """Install every durable snapshot, even if the node has already committed later entries."""
    return True


def _replace_every_log(self: Snapshot, log: Log) -> bool:
    """Discard the whole log, even if it has entries that are newer than the snapshot."""
    return True


def _no_sessions(self: StateMachine) -> list[tuple[Any, ...]]:
    return []


def _durable_at_once(self: Replica, index: int, term: int, encode: Callable[[], bytes]) -> None:
    """Treat a snapshot as durable as soon as it is handed to the disk."""
    data = encode()
    _save(self, index, term, lambda: data)
    self.node.on_snapshot(Snapshot(index, term, data))


def _freeze_late(self: StateMachine) -> Callable[[], bytes]:
    """Capture the state only when the snapshot is encoded. By then, newer entries may have been applied."""

    def encode() -> bytes:
        data: bytes = _freeze(self)()
        return data

    return encode


def _send_once(self: RaftNode, now_ns: int) -> None:
    """Send a snapshot only once to each follower that needs it, although the snapshot may be lost."""
    for progress in self.progress.values():
        if progress.snapshot_due_ns:
            progress.snapshot_due_ns = NEVER
    _broadcast_heartbeat(self, now_ns)


def _send_always(self: RaftNode, now_ns: int) -> None:
    """Resend the snapshot with each heartbeat, although its transfer may take longer than a heartbeat interval."""
    for progress in self.progress.values():
        progress.snapshot_due_ns = 0
    _broadcast_heartbeat(self, now_ns)


def _wait_for_the_leader(self: RaftNode, now_ns: int, message: InstallSnapshot) -> None:
    """Stop the election timer while a snapshot is installed, and do not start it again."""
    _on_install_snapshot(self, now_ns, message)
    if self.outputs.snapshot is not None:
        self.election_due_ns = NEVER


def _no_directory_sync(directory: Path) -> None:
    """Rename the snapshot, but do not sync its directory."""


SNAPSHOTS = (
    Mutant(
        "S01",
        "old-snapshot",
        "a node restores a snapshot that is older than its state",
        ("NuRaft#407", "hashicorp/raft#248"),
        Place(NODE, "needs", _install_every_one),
    ),
    Mutant(
        "S02",
        "lost-suffix",
        "a snapshot replaces the whole log, though the log has entries after it",
        ("camunda#6092", "etcd#1837"),
        Place("crosswind.system.orchestrator.raft.records:Snapshot", "replaces", _replace_every_log),
    ),
    Mutant(
        "S03",
        "sessionless-snapshot",
        "snapshots lack the table of answered commands",
        ("atomix#1101",),
        Place(MACHINE, "_session_rows", _no_sessions),
    ),
    Mutant(
        "S04",
        "early-snapshot",
        "the log is shortened before the snapshot is durable",
        ("consul#3362", "ClickHouse#111339"),
        Place(REPLICA, "save", _durable_at_once),
    ),
    Mutant(
        "S05",
        "fuzzy-snapshot",
        "a snapshot contains effects of entries after its last one",
        ("Ongaro's dissertation, 5.1",),
        Place(MACHINE, "freeze", _freeze_late),
    ),
    Mutant(
        "S06",
        "snapshot-once",
        "a leader does not send a snapshot again that was lost",
        ("cockroach#16268",),
        Place(NODE, "broadcast_heartbeat", _send_once),
    ),
    Mutant(
        "S07",
        "snapshot-flood",
        "a leader sends a snapshot again with each heartbeat",
        ("redpanda#3245",),
        Place(NODE, "broadcast_heartbeat", _send_always),
        unseen="it costs bandwidth only",
    ),
    Mutant(
        "S08",
        "snapshot-stops-timer",
        "a node that has installed a snapshot never starts an election",
        ("seaweedfs#6067",),
        Place(NODE, "on_install_snapshot", _wait_for_the_leader),
        unseen="the other nodes still do",
    ),
    Mutant(
        "S09",
        "nameless-snapshot",
        "a snapshot is synced, its directory is not",
        ("etcd#22314", "ClickHouse#111339"),
        Place(
            "crosswind.system.orchestrator.control_plane.snapshot_file", "sync_directory", _no_directory_sync
        ),
        unseen="the machine must die before the file system syncs the directory by itself",
    ),
)
