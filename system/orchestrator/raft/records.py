"""The records of a node's write-ahead log: everything that must survive a crash."""

from __future__ import annotations

from dataclasses import dataclass, field
from hashlib import blake2b

from crosswind.system.orchestrator.raft.log import Log, LogEntry


@dataclass(frozen=True, slots=True)
class HardState:
    """The current term, and the vote given in it."""

    term: int
    voted_for: str | None


@dataclass(frozen=True, slots=True)
class Append:
    entry: LogEntry


@dataclass(frozen=True, slots=True)
class Truncate:
    """A record that removes the entry at `from_index` and all later entries."""

    from_index: int


@dataclass(frozen=True, slots=True)
class Rewrite:
    """A record that replaces the whole log. The new log begins after the entry (base_index, base_term).
    `state` and `entries` are the log's complete content, so all earlier records are obsolete.
    """

    base_index: int
    base_term: int
    state: HardState
    entries: tuple[LogEntry, ...]


Record = HardState | Append | Truncate | Rewrite


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state machine's state after the entry (index, term). The data is opaque to Raft."""

    index: int
    term: int
    data: bytes
    _digest: str = field(default="", init=False, repr=False, compare=False)

    def replaces(self, log: Log) -> bool:
        """Return whether the snapshot makes the whole log obsolete (Raft, section 7).

        The log is obsolete unless it contains the snapshot's last entry. A log that contains that entry also matches
        all earlier entries, and its later entries must be kept.
        """
        return log.term_at(self.index) != self.term

    @property
    def digest(self) -> str:
        """Return the BLAKE2b-64 of the data, as 16 hex digits. Nodes with the same state have the same digest."""
        if not self._digest:
            object.__setattr__(self, "_digest", blake2b(self.data, digest_size=8).hexdigest())
        return self._digest


@dataclass
class Recovered:
    """The state that a node reads back from its disk when it starts."""

    state: HardState = field(default_factory=lambda: HardState(0, None))
    log: Log = field(default_factory=Log)
    snapshot: Snapshot | None = None

    def settle(self) -> Rewrite | None:
        """Reconcile the log with the snapshot. Return a Rewrite record if the log must be replaced, else None.

        A node may crash after it saves a leader's snapshot but before it rewrites its log. Then the log lacks the
        snapshot's last entry, and the whole log is obsolete (Raft, section 7).
        Raises ValueError if entries are missing between the end of the snapshot and the start of the log.
        """
        snapshot = self.snapshot
        log = self.log
        covered = snapshot.index if snapshot is not None else 0
        if log.base_index > covered:
            raise ValueError(f"the log begins after entry {log.base_index}, the snapshot ends at {covered}")
        if snapshot is None or not snapshot.replaces(log):
            return None
        self.log = Log(base_index=snapshot.index, base_term=snapshot.term)
        return Rewrite(snapshot.index, snapshot.term, self.state, ())
