"""The interfaces that a replica needs: disk, transport and event log."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from crosswind.system.orchestrator.raft.messages import Message
from crosswind.system.orchestrator.raft.records import Record


class Disk(Protocol):
    """Stores the replica's records, which are numbered from 1 in each boot. A record's number is its mark.
    Once every record up to a mark is synced, Replica.on_durable(now_ns, mark) is called; never in `write`."""

    def write(self, records: Sequence[Record], mark: int) -> None:
        """Queue records, the last of which has this mark. Return at once."""

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Save the snapshot of the state after the entry (index, term) in the background. Return at once.

        encode: returns the data; it may be called in another thread
        Once the snapshot is durable, Replica.on_snapshot is called. Only then it replaces the last one.
        """


class Transport(Protocol):
    def send(self, to: str, message: Message) -> None:
        """Queue a message. It may be lost, delayed, duplicated or reordered. Return at once."""


class Reporter(Protocol):
    """A source of commands that the leader proposes by itself."""

    def report(self) -> bytes | None:
        """Return a command if one is due. A leader asks at least once between two of Raft's heartbeats."""

    def note_applied(self) -> None:
        """React after the state machine has applied entries or a snapshot. Every node calls this."""


class EventLog(Protocol):
    def write(self, event: str, **fields: Any) -> None:
        """Add an event (docs/event-log.md). The event log itself adds `v node boot seq time_ns`, and
        `pid cluster shares_silence` for the `boot` event, since the replica does not know them."""

    def flush(self) -> None:
        """Hand the events to the kernel. The replica calls this before any message or answer leaves."""
