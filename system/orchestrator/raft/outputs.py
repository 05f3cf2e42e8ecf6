"""The work that a Raft node hands to its caller, like `Ready` in etcd-io/raft."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from crosswind.system.orchestrator.raft.log import LogEntry
from crosswind.system.orchestrator.raft.messages import Message
from crosswind.system.orchestrator.raft.records import Record, Snapshot


@dataclass(slots=True)
class Outgoing:
    """A message to send. It may be sent once every record up to the sequence number `after` is durable."""

    to: str
    message: Message
    after: int


@dataclass(slots=True)
class Committed:
    """Newly committed entries, at least one.
    They may be applied once every record up to the sequence number `after` is durable.
    """

    entries: tuple[LogEntry, ...]
    after: int


@dataclass(slots=True)
class Install:
    """A snapshot received from a leader.
    It replaces the state machine's state once every record up to the sequence number `after` is durable.
    """

    snapshot: Snapshot
    after: int


@dataclass(slots=True)
class Event:
    """A line for the event log (docs/reference/event-log.md).
    It may be written once every record up to the sequence number `after` is durable.
    """

    kind: str
    fields: dict[str, Any]
    after: int


class Outputs:
    """Everything that a node wants done since the last call of RaftNode.take.

    records:   the records to persist, in this order. `mark` is the sequence number of the last record
    messages:  the messages to send
    committed: the committed entries to apply, in this order
    snapshot:  a leader's snapshot to save; RaftNode.on_snapshot reports that it is durable
    events:    the events to write to the event log, in this order
    reads:     (read id, read index) of each read that a majority has confirmed; answer it from a state
               in which the entry at the read index is applied
    """

    __slots__ = ("committed", "events", "mark", "messages", "reads", "records", "snapshot")

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.messages: list[Outgoing] = []
        self.committed: list[Committed | Install] = []
        self.snapshot: Snapshot | None = None
        self.events: list[Event] = []
        self.reads: list[tuple[int, int]] = []
        self.mark = 0
