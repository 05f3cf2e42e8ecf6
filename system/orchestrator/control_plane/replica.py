"""A replica, which does the I/O that the Raft core requests.
It persists records before it sends messages, and applies entries before it answers clients.

Like the core it is synchronous and reads no clock. Its disk, transport and event log are arguments,
so the same replica runs in a real process, behind asyncio, and in the simulator.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from crosswind.system.orchestrator.control_plane.ports import Disk, EventLog, Reporter, Transport
from crosswind.system.orchestrator.control_plane.state_machine import TICK, Applied, StateMachine
from crosswind.system.orchestrator.raft.ledger import ENTRIES_PER_EVENT
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.messages import Message
from crosswind.system.orchestrator.raft.node import (
    MessageRefusedError,
    NotLeaderError,
    RaftConfig,
    RaftNode,
    State,
)
from crosswind.system.orchestrator.raft.outputs import Committed, Event, Install, Outgoing
from crosswind.system.orchestrator.raft.records import Record, Recovered, Snapshot

__all__ = ["Applied", "Lost", "NotLeader", "Outcome", "ReadDone", "ReadOutcome", "Replica", "Status"]


@dataclass(frozen=True, slots=True)
class NotLeader:
    """The outcome of a request to a node that is not the leader. The request will never take effect.

    leader_id: the current leader, if known
    """

    leader_id: str | None


@dataclass(frozen=True, slots=True)
class Lost:
    """This node lost leadership while the command was pending: the command may or may not take effect."""


@dataclass(frozen=True, slots=True)
class ReadDone:
    """A completed read. `value` is the query's result on the state with exactly `applied_index` entries applied."""

    value: Any
    applied_index: int


# A snapshot is due after this many bytes of commands. If the last snapshot is larger, its size is the limit instead.
SNAPSHOT_BYTES = 64 * 1024 * 1024
NO_SNAPSHOT = Snapshot(0, 0, b"")

Outcome = Applied | NotLeader | Lost
ReadOutcome = ReadDone | NotLeader
Query = Callable[[StateMachine, int], Any]


@dataclass(slots=True)
class Status:
    """The state that a node may report to others.

    All of its values are already in the event log, so a crash cannot undo anything that was reported.
    """

    term: int
    role: State
    leader_id: str | None
    commit_index: int
    applied_index: int
    last_log_index: int


@dataclass(slots=True)
class _PendingCommand:
    term: int
    done: Callable[[Outcome], None]


@dataclass(slots=True)
class _PendingRead:
    term: int
    query: Query
    done: Callable[[ReadOutcome], None]


class Replica:
    """One node's Raft core, connected to its state machine, disk, transport and event log.

    Its inputs are on_message, on_time, on_durable, on_snapshot, submit and read.
    Inputs have no external effect until `flush` is called. Call `flush` once after each batch of inputs.
    flush calls each `done` callback exactly once, unless the process dies first.
    If a callback submits something, that needs another flush.

    Any input and flush may raise RaftInvariantError: then the node must stop and send nothing more.
    """

    # The class of the Raft core. Tests override it.
    core: type[RaftNode] = RaftNode

    def __init__(
        self,
        config: RaftConfig,
        recovered: Recovered,
        disk: Disk,
        transport: Transport,
        events: EventLog,
        *,
        machine: StateMachine,
        draw_election_timeout_ns: Callable[[], int],
        now_ns: int,
        on_transition: Callable[[str], None] | None = None,
    ) -> None:
        self.machine = machine
        # A source of further commands that the leader proposes by itself, such as which workers are silent.
        self.reporter: Reporter | None = None
        # Further sources of such commands. Each is a function that returns a command if one is due. Unlike the
        # reporter, they are not told when entries are applied.
        self.proposers: list[Callable[[], bytes | None]] = []
        self.applied_index = 0
        self.applied_term = 0
        self._snapshot_entries = config.snapshot_entries
        # The size of the commands that were applied since the last snapshot was taken.
        self._new_bytes = 0
        # Whether the disk is saving a snapshot. There is never more than one.
        self._saving = False
        # The newest snapshot that a leader sent, until the disk can save it.
        self._received: Snapshot | None = None
        # The data of the snapshot that is being saved for installation, and the machine with its state.
        self._prepared: tuple[bytes, StateMachine] | None = None
        # When the last tick was applied, or proposed by this node. A tick is a command that the leader proposes at
        # intervals, so that the state machine can measure time.
        self._ticked_ns = now_ns
        self._disk = disk
        self._transport = transport
        self._events = events
        self._on_transition = on_transition
        # Outputs of the Raft node that wait until the WAL records they depend on are durable.
        self._held_messages: list[Outgoing] = []
        self._held_events: list[Event] = []
        self._committed: deque[Committed | Install] = deque()
        # Requests that wait for their outcome: commands by their log index, and reads by their id.
        self._commands: dict[int, _PendingCommand] = {}
        self._reads: dict[int, _PendingRead] = {}
        # (read index, read id) of confirmed reads whose read index is not applied yet, in order of index.
        self._confirmed_reads: deque[tuple[int, int]] = deque()
        self._answers: list[tuple[Callable[[Any], None], Outcome | ReadOutcome]] = []
        # The term in which this node was the leader at the last flush; None if it was not the leader.
        self._tenure: int | None = None
        # The term and the role that the event log has recorded. Only these may be reported to others.
        self._shown_term = recovered.state.term
        self._shown_role = State.FOLLOWER
        self._note_boot(recovered)
        self.node = self.core(config, recovered, draw_election_timeout_ns, now_ns)

    @property
    def next_deadline_ns(self) -> int:
        """Return the time at which `on_time` must be called next."""
        return self.node.next_deadline_ns

    @property
    def is_current(self) -> bool:
        """Return whether this node is the leader and has applied all entries that earlier leaders committed."""
        return self.node.state is State.LEADER and self.applied_term == self.node.current_term

    def on_time(self, now_ns: int) -> None:
        self.node.on_time(now_ns)
        if now_ns - self._ticked_ns >= self.node.config.tick_ns and self.node.state is State.LEADER:
            self._ticked_ns = now_ns
            self.node.propose(now_ns, EntryKind.COMMAND, TICK)
        self._report(now_ns)

    def _report(self, now_ns: int) -> None:
        if not self.is_current:
            return
        if self.reporter is not None and (command := self.reporter.report()):
            self.node.propose(now_ns, EntryKind.COMMAND, command)
        for proposer in self.proposers:
            if command := proposer():
                self.node.propose(now_ns, EntryKind.COMMAND, command)

    def on_message(self, now_ns: int, src: str, message: Message) -> str | None:
        """Handle a peer's message, and return None.

        If no correct voter could have sent the message, refuse it and return the reason.
        """
        try:
            self.node.on_message(now_ns, src, message)
        except MessageRefusedError as error:
            return str(error)
        return None

    def on_durable(self, now_ns: int, mark: int) -> None:
        """Note that every record up to the sequence number `mark` has been synced."""
        self.node.on_durable(now_ns, mark)

    def on_snapshot(self, snapshot: Snapshot) -> None:
        """Handle the disk's notification that a snapshot is now durable."""
        self._saving = False
        if not self.node.needs(snapshot):
            self._prepared = None
        self.node.on_snapshot(snapshot)

    def submit(self, now_ns: int, kind: EntryKind, command: bytes, done: Callable[[Outcome], None]) -> None:
        """Propose an entry. `done` is called with its outcome."""
        try:
            index = self.node.propose(now_ns, kind, command)
        except NotLeaderError as error:
            self._answer(done, NotLeader(error.leader_id))
        else:
            self._commands[index] = _PendingCommand(self.node.current_term, done)

    def read(self, now_ns: int, query: Query, done: Callable[[ReadOutcome], None]) -> None:
        """Start a linearizable read. `done` is called with the outcome.

        `query(machine, applied_index)` runs on a state that includes every write acknowledged before the read began.
        """
        try:
            read_id = self.node.request_read(now_ns)
        except NotLeaderError as error:
            self._answer(done, NotLeader(error.leader_id))
        else:
            self._reads[read_id] = _PendingRead(self.node.current_term, query, done)
            # Each read sends heartbeats, which postpones the next call of `on_time`. With many reads, `on_time` alone
            # would call `_report` too rarely.
            self._report(now_ns)

    def status(self) -> Status:
        node = self.node
        return Status(
            term=self._shown_term,
            role=self._shown_role,
            leader_id=node.leader_id if node.current_term == self._shown_term else None,
            commit_index=self.applied_index,
            applied_index=self.applied_index,
            last_log_index=node.durable_index,
        )

    def flush(self, now_ns: int) -> None:
        """Do the pending work: persist records, log events, apply entries, send messages and answer requests.

        The steps run in this order.
        """
        outputs = self.node.take(now_ns)
        if outputs.records:
            self.persist(now_ns, outputs.records, outputs.mark)
        self._held_messages += outputs.messages
        self._held_events += outputs.events
        self._committed += outputs.committed
        if outputs.reads:
            self._confirmed_reads.extend((index, read_id) for read_id, index in outputs.reads)

        if self._held_events:
            self._note_events()
        if self._committed:
            self._apply_committed(now_ns)
        # A snapshot from the leader waits in `_received` while the disk is still saving another one.
        if outputs.snapshot is not None:
            self._received = outputs.snapshot
        if not self._saving:
            self._save_snapshot()
        if self._confirmed_reads:
            self._serve_reads()
        self._give_up_lost_tenure()

        # Write the event log first, so that it explains every message and answer that others may have received.
        self._events.flush()
        if self._held_messages:
            self._send()
        if self._answers:
            answers = self._answers
            self._answers = []
            for done, outcome in answers:
                done(outcome)

    def persist(self, now_ns: int, records: list[Record], mark: int) -> None:
        """Hand records to the disk. They are durable once the disk reports so through on_durable."""
        self._disk.write(records, mark)

    def _note_boot(self, recovered: Recovered) -> None:
        """Write the recovered term, log and snapshot to the event log, and load the snapshot into the machine."""
        log = recovered.log
        state = recovered.state
        self._events.write(
            "boot",
            term=state.term,
            voted_for=state.voted_for,
            base_index=log.base_index,
            base_term=log.base_term,
            last_index=log.last_index,
            last_term=log.last_term,
        )
        for first in range(log.base_index + 1, log.last_index + 1, ENTRIES_PER_EVENT):
            entries = [entry.row for entry in log.slice(first, ENTRIES_PER_EVENT)]
            self._events.write("append", entries=entries, recovered=True)
        if recovered.snapshot is not None:
            snapshot = recovered.snapshot
            self._events.write(
                "snapshot", index=snapshot.index, term=snapshot.term, digest=snapshot.digest, restored=True
            )
            self._restore(snapshot)
        self._events.flush()

    def _note_events(self) -> None:
        """Write the buffered events to the event log. Keep an event buffered until its WAL records are durable."""
        # WAL records are numbered. `durable_mark` is the last one that is synced, and `event.after` is the last one
        # that the event depends on.
        durable_mark = self.node.durable_mark
        events = self._held_events
        self._held_events = []
        for event in events:
            if event.after > durable_mark:
                self._held_events.append(event)
                continue
            self._events.write(event.kind, **event.fields)
            if event.kind == "term":
                self._shown_term = event.fields["term"]
            elif event.kind == "role":
                self._show_role(
                    State(event.fields["from"]), State(event.fields["role"]), event.fields["term"]
                )

    def _show_role(self, before: State, after: State, term: int) -> None:
        self._shown_role = after
        if self._on_transition is not None:
            old = before.value.capitalize()
            new = after.value.capitalize()
            self._on_transition(f"{self.node.config.node_id} transitioned from {old} to {new} (term {term})")

    def _apply_committed(self, now_ns: int) -> None:
        """Apply committed entries and install received snapshots, each only after its WAL records are durable."""
        # WAL records are numbered. `durable_mark` is the last one that is synced, and a step's `after` is the last one
        # that the step depends on.
        durable_mark = self.node.durable_mark
        entries: list[LogEntry] = []
        while self._committed and self._committed[0].after <= durable_mark:
            step = self._committed.popleft()
            if isinstance(step, Install):
                entries.clear()  # the snapshot contains these entries
                self._restore(step.snapshot)
            else:
                entries += step.entries
        for entry in entries:
            if entry.command == TICK:
                self._ticked_ns = now_ns
            self._apply(entry)
        if self.reporter is not None:
            self.reporter.note_applied()

    def _restore(self, snapshot: Snapshot) -> None:
        prepared = self._prepared
        self._prepared = None
        prepared_data, prepared_machine = prepared or (None, None)
        if prepared_machine is not None and prepared_data is snapshot.data:
            self.machine = prepared_machine
        else:
            self.machine = self.machine.restored(snapshot.data)
        self.applied_index = snapshot.index
        self.applied_term = snapshot.term

    def _save_snapshot(self) -> None:
        """Save a snapshot received from the leader, or create a snapshot if the log has grown enough since the last."""
        received = self._received
        self._received = None
        if received is not None and self.node.needs(received):
            self.save(received.index, received.term, lambda: self._prepare(received.data))
            return
        last_snapshot = self.node.snapshot or NO_SNAPSHOT
        has_enough_entries = self.applied_index - last_snapshot.index >= self._snapshot_entries
        has_enough_bytes = self._new_bytes >= max(SNAPSHOT_BYTES, len(last_snapshot.data))
        if has_enough_entries or has_enough_bytes:
            self.save(self.applied_index, self.applied_term, self.machine.freeze())

    def _prepare(self, data: bytes) -> bytes:
        """Decode a leader's snapshot in advance, keep the decoded state, and return the data unchanged.

        This method runs in the disk's thread, since heartbeats must not wait while a large snapshot is decoded.
        """
        self._prepared = data, self.machine.restored(data)
        return data

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Hand a snapshot to the disk. The node uses it only after the disk reports it as durable (on_snapshot)."""
        self._saving = True
        self._new_bytes = 0
        self._disk.save(index, term, encode)

    def _apply(self, entry: LogEntry) -> None:
        """Apply a committed entry to the state machine, and answer the client that waits for its index, if any."""
        applied = self.machine.apply(entry)
        self.applied_index = entry.index
        self.applied_term = entry.term
        self._new_bytes += len(entry.command)
        self._events.write(
            "apply",
            index=entry.index,
            term=entry.term,
            kind=entry.kind.value,
            digest=entry.digest,
            command=entry.command.decode("utf-8", "surrogateescape"),
            outcome=applied.outcome,
        )
        pending = self._commands.pop(entry.index, None)
        if pending is not None:
            # If the terms differ, another leader's entry has replaced the command at this index.
            self._answer(pending.done, applied if pending.term == entry.term else Lost())

    def _serve_reads(self) -> None:
        while self._confirmed_reads:
            read_index, read_id = self._confirmed_reads[0]
            if read_index > self.applied_index:
                break
            self._confirmed_reads.popleft()
            pending = self._reads.pop(read_id, None)
            if pending is not None:
                value = pending.query(self.machine, self.applied_index)
                self._answer(pending.done, ReadDone(value, self.applied_index))

    def _give_up_lost_tenure(self) -> None:
        """Fail the requests that are still pending from a term in which this node has lost its leadership."""
        node = self.node
        # A tenure is the term in which this node leads. It is None while the node does not lead.
        tenure = node.current_term if node.state is State.LEADER else None
        # The node may have won and lost its leadership since the last flush. The tenure is then None both before and
        # after, but the requests that the node accepted in between must still be failed.
        has_orphaned_requests = tenure is None and (self._commands or self._reads)
        if tenure == self._tenure and not has_orphaned_requests:
            return
        self._tenure = tenure

        lost_indices = [index for index, command in self._commands.items() if command.term != tenure]
        for index in lost_indices:
            self._answer(self._commands.pop(index).done, Lost())
        lost_read_ids = [read_id for read_id, read in self._reads.items() if read.term != tenure]
        for read_id in lost_read_ids:
            self._answer(self._reads.pop(read_id).done, NotLeader(node.leader_id))
        # Remove the failed reads from the queue. Otherwise they could block the reads of a later tenure, whose read
        # index may be lower.
        self._confirmed_reads = deque(
            (read_index, read_id) for read_index, read_id in self._confirmed_reads if read_id in self._reads
        )

    def _send(self) -> None:
        durable_mark = self.node.durable_mark
        messages = self._held_messages
        self._held_messages = []
        for outgoing in messages:
            if outgoing.after <= durable_mark:
                self._transport.send(outgoing.to, outgoing.message)
            else:
                self._held_messages.append(outgoing)

    def _answer(self, done: Callable[[Any], None], outcome: Outcome | ReadOutcome) -> None:
        self._answers.append((done, outcome))
