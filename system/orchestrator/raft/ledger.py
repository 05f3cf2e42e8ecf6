"""Layer 1 of the node: term, vote and log, and how much of them is durable."""

from __future__ import annotations

from collections import deque

from crosswind.system.orchestrator.raft.log import Log, LogEntry
from crosswind.system.orchestrator.raft.outputs import Event, Outputs
from crosswind.system.orchestrator.raft.records import (
    Append,
    HardState,
    Record,
    Recovered,
    Rewrite,
    Snapshot,
    Truncate,
)

MAX_TERM = 2**63 - 1
# A limit that keeps lines of the event log readable.
ENTRIES_PER_EVENT = 500


class RaftInvariantError(Exception):
    """The node is in a state that correct Raft never reaches. It must stop before it does harm."""


class Ledger:
    """Term, vote and log in memory. Every change also makes a record for the disk.

    Records are numbered from 1 in each boot. A record's number is its mark.

    mark:          the mark of the newest record
    state_mark:    the mark of the newest record that holds a term or vote
    durable_mark:  the mark of the newest record that is known to be durable
    durable_index: the index of the last durable entry in the current log
    snapshot:      the newest durable snapshot
    """

    def __init__(self, recovered: Recovered) -> None:
        self.current_term = recovered.state.term
        self.voted_for = recovered.state.voted_for
        self.log = recovered.log
        self.snapshot: Snapshot | None = recovered.snapshot
        self.mark = 0
        self.state_mark = 0
        self.durable_mark = 0
        self.durable_index = self.log.last_index
        self.outputs = Outputs()
        # (mark, durable_index once that mark is durable) for each appended entry that is not durable yet.
        self._unsynced: deque[tuple[int, int]] = deque()

    def remember(self, term: int, voted_for: str | None) -> None:
        """Set term and vote. Raises RaftInvariantError if the term decreases or overflows."""
        if not self.current_term <= term <= MAX_TERM:
            raise RaftInvariantError(
                f"term {term} after term {self.current_term}; expected {self.current_term} to {MAX_TERM}"
            )
        new_term = term != self.current_term
        self.current_term = term
        self.voted_for = voted_for
        self._record(HardState(term, voted_for))
        # Note which WAL record holds this term and vote, since messages that rely on them must wait until it is synced.
        self.state_mark = self.mark
        if new_term:
            self.note("term", term=term)
        if voted_for is not None:
            self.note("vote", **{"term": term, "for": voted_for})  # `for` is a keyword, so it needs the dict.

    def append(self, entry: LogEntry) -> None:
        self.log.append(entry)
        self._record(Append(entry))
        self._unsynced.append((self.mark, entry.index))
        self._note_append(entry)

    def truncate_from(self, index: int) -> None:
        """Remove the entry at `index` and all later ones."""
        self.log.truncate_from(index)
        self._record(Truncate(index))
        self.durable_index = min(self.durable_index, index - 1)
        # Entries that this record removes never become durable.
        self._unsynced = deque((mark, min(last, index - 1)) for mark, last in self._unsynced)
        self.note("truncate", from_index=index)

    def compact(self, index: int) -> None:
        """Remove the entry at `index` and all earlier ones. A durable snapshot must contain them."""
        self.log.compact(index)
        self._rewrite()

    def restart_log(self, snapshot: Snapshot) -> None:
        """Replace the whole log by a durable snapshot. New entries follow the snapshot's last entry."""
        self.log = Log(base_index=snapshot.index, base_term=snapshot.term)
        self.durable_index = snapshot.index
        self._unsynced.clear()
        self._rewrite()

    def _rewrite(self) -> None:
        log = self.log
        state = HardState(self.current_term, self.voted_for)
        entries = log.slice(log.base_index + 1, log.last_index - log.base_index)
        self._record(Rewrite(log.base_index, log.base_term, state, entries))

    def note_durable(self, mark: int) -> None:
        """Note that every record up to the sequence number `mark` is durable. An outdated mark has no effect."""
        self.durable_mark = max(self.durable_mark, mark)
        while self._unsynced:
            entry_mark, entry_index = self._unsynced[0]
            if entry_mark > mark:
                break
            self._unsynced.popleft()
            self.durable_index = max(self.durable_index, entry_index)

    def note(self, kind: str, /, **fields: object) -> None:
        """Queue an event for the event log. It may be written only after all current WAL records are durable."""
        self.outputs.events.append(Event(kind, fields, self.mark))

    def _record(self, record: Record) -> None:
        self.mark += 1
        self.outputs.records.append(record)

    def _note_append(self, entry: LogEntry) -> None:
        """Add the entry to the last event if that is an `append` event with room left, or else to a new event."""
        last_event = self.outputs.events[-1] if self.outputs.events else None
        if (
            last_event is not None
            and last_event.kind == "append"
            and len(last_event.fields["entries"]) < ENTRIES_PER_EVENT
        ):
            last_event.fields["entries"].append(entry.row)
            last_event.after = self.mark
        else:
            self.note("append", entries=[entry.row])
