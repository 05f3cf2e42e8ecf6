"""The interfaces that a replica needs: disk, transport and event log."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from crosswind.system.orchestrator.raft.messages import Message
from crosswind.system.orchestrator.raft.records import Record


class Disk(Protocol):
    """The storage for a replica's records.

    Records are numbered from 1 in each boot, and a record's number is called its mark. Once every record up to a mark
    is synced, the disk calls Replica.on_durable(now_ns, mark). It never makes that call from inside `write`.
    """

    def write(self, records: Sequence[Record], mark: int) -> None:
        """Queue records for writing, and return at once. `mark` is the sequence number of the last record."""

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Start saving a snapshot of the state after the entry (index, term) in the background, and return at once.

        Once the new snapshot is durable, the disk calls Replica.on_snapshot. The old one stays valid until then.

        encode: returns the snapshot's data; it may be called in another thread
        """


class Transport(Protocol):
    def send(self, to: str, message: Message) -> None:
        """Queue a message. It may be lost, delayed, duplicated or reordered. Return at once."""


class Reporter(Protocol):
    """A source of commands that the leader proposes by itself."""

    def report(self) -> bytes | None:
        """Return a command if one is due. A leader calls this method at least once per Raft heartbeat interval."""

    def note_applied(self) -> None:
        """Handle a change of the state machine, after it has applied entries or a snapshot. Called on every node."""


class EventLog(Protocol):
    def write(self, event: str, **fields: Any) -> None:
        """Add an event (docs/reference/event-log.md). The log adds the fields `v`, `node`, `boot`, `seq` and `time_ns`.
        To a `boot` event it also adds `pid`, `cluster` and `shares_silence`. The replica does not know these values.
        """

    def flush(self) -> None:
        """Write buffered events to the operating system. The replica calls this before it sends a message or answer."""
