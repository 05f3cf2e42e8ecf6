"""Layer 4 of the node: the leader's side of replication, and commitment."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from crosswind.system.orchestrator.raft.follower import Following
from crosswind.system.orchestrator.raft.ledger import RaftInvariantError
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.messages import AppendEntries, AppendEntriesReply, InstallSnapshot
from crosswind.system.orchestrator.raft.roles import State

# While a follower installs a snapshot, the leader keeps the entries that follow the snapshot. It keeps at most
# `snapshot_entries` of them, or LEAST_FOR_SNAPSHOT if that is more, and at most FOR_SNAPSHOT_BYTES of their commands.
LEAST_FOR_SNAPSHOT = 1000
FOR_SNAPSHOT_BYTES = 64 * 1024 * 1024


class NotLeaderError(Exception):
    """Raised if a node that is not the leader gets a request. Nothing was done. leader_id: the leader, if known."""

    def __init__(self, leader_id: str | None) -> None:
        super().__init__(f"this node is not the leader; the leader is {leader_id or 'unknown'}")
        self.leader_id = leader_id


@dataclass(slots=True)
class Progress:
    """What the leader knows about one follower.

    next_index:  the next entry to send; all earlier ones were sent, but may not have arrived
    match_index: the last entry that is durable on the follower and equal to the leader's
    probing:     whether next_index was wrong. If so, the leader sends only empty messages until the logs match
    inflight:    the last index of each batch that is sent but not acknowledged
    answered:    whether the follower has answered since the last check of the quorum
    round:       the newest read round that the follower has answered
    lacks_entries:   whether the follower needs a snapshot, because the entries that it lacks have been compacted
    snapshot_index:  the last log index in the first snapshot that was sent to replace those entries; 0 if none was sent
    snapshot_due_ns: when a snapshot may be sent again
    """

    next_index: int
    match_index: int = 0
    probing: bool = False
    inflight: deque[int] = field(default_factory=deque)
    answered: bool = False
    round: int = 0
    lacks_entries: bool = False
    snapshot_index: int = 0
    snapshot_due_ns: int = 0


class Leading(Following):
    """The part of a Raft node that replicates entries as leader. Replies may be lost, late, reordered or duplicated."""

    progress: dict[str, Progress]
    # The newest read round (reads.py). Every AppendEntries carries it.
    round: int = 0
    # The index of the no-op with which this leader began its term.
    first_own_index: int = 0
    heartbeat_due_ns: int = 0
    quorum_check_due_ns: int = 0

    def become_leader(self, now_ns: int) -> None:
        self.change_state(State.LEADER)
        self.leader_id = self.config.node_id
        self.ballot = None
        self.round = 0
        self.progress = {peer: Progress(next_index=self.log.last_index + 1) for peer in self.peers}
        self.heartbeat_due_ns = now_ns + self.config.heartbeat_ns
        self.quorum_check_due_ns = now_ns + self.config.election_max_ns
        # Entries of earlier terms commit together with this one (5.4.2). Reads wait for it too.
        self.first_own_index = self.propose(now_ns, EntryKind.NO_OP, b"")

    def propose(self, now_ns: int, kind: EntryKind, command: bytes) -> int:
        """Append an entry and return its index. The next call of `take` sends the entry. Raises NotLeaderError."""
        if self.state is not State.LEADER:
            raise NotLeaderError(self.leader_id)
        entry = LogEntry(self.log.last_index + 1, self.current_term, kind, command)
        self.append(entry)
        return entry.index

    def replicate(self) -> None:
        """Send each follower its next entries, as far as max_inflight allows."""
        config = self.config
        last_index = self.log.last_index
        for peer, progress in self.progress.items():
            while (
                progress.next_index <= last_index
                and not progress.probing
                and len(progress.inflight) < config.max_inflight
            ):
                entries = self.log.batch(
                    progress.next_index, config.max_batch_entries, config.max_batch_bytes
                )
                self._send_append(peer, progress, entries)
                progress.next_index += len(entries)
                progress.inflight.append(progress.next_index - 1)

    def broadcast_heartbeat(self, now_ns: int) -> None:
        """Send each follower a heartbeat, and send a snapshot to each follower that needs one.

        The heartbeat is an empty AppendEntries that follows the last entry sent. A follower that has not received that
        entry refuses the heartbeat, which tells the leader that entries were lost.
        """
        for peer, progress in self.progress.items():
            self._send_append(peer, progress, ())
            if progress.lacks_entries and now_ns >= progress.snapshot_due_ns and self.snapshot is not None:
                progress.snapshot_index = progress.snapshot_index or self.snapshot.index
                progress.snapshot_due_ns = now_ns + self.config.snapshot_retry_ns
                self.send(peer, InstallSnapshot(self.current_term, self.config.node_id, self.snapshot))
        self.heartbeat_due_ns = now_ns + self.config.heartbeat_ns

    def check_quorum(self, now_ns: int) -> None:
        """Step down if no majority has answered since the last check (Ongaro's dissertation, 6.2)."""
        answered_count = sum(progress.answered for progress in self.progress.values())
        if answered_count + 1 < self.quorum:
            self.become_follower(now_ns, self.current_term)
            return
        for progress in self.progress.values():
            progress.answered = False
        self.quorum_check_due_ns = now_ns + self.config.election_max_ns

    def on_append_entries_reply(self, now_ns: int, src: str, message: AppendEntriesReply) -> None:
        if self.state is not State.LEADER or message.term < self.current_term:
            return
        progress = self.progress[src]
        progress.answered = True
        progress.round = max(progress.round, message.round)
        if message.success:
            self._on_acknowledged(progress, message)
            self.advance_commit()
        else:
            self._on_refused(src, progress, message)

    def compact(self, index: int) -> None:
        if self.state is not State.LEADER:
            super().compact(index)
            return
        index = self._compaction_limit(index)
        if index > self.log.base_index:
            super().compact(index)
            for progress in self.progress.values():
                if progress.next_index <= index:
                    self._go_back(progress, progress.next_index)

    def _compaction_limit(self, index: int) -> int:
        """Return the highest index up to which the leader may compact its log. The result is at most `index`.

        A follower that is receiving a snapshot needs the entries after that snapshot, so the leader keeps them.
        Otherwise a slow follower would need one snapshot after another. The leader keeps only a limited amount,
        since the follower may be down.
        """
        snapshot_indices = [
            progress.snapshot_index
            for progress in self.progress.values()
            if progress.lacks_entries and progress.snapshot_index
        ]
        if not snapshot_indices:
            return index
        max_kept_entries = max(self.config.snapshot_entries, LEAST_FOR_SNAPSHOT)
        # Compacting up to this index leaves the longest tail of the log that the limits on entries and bytes allow.
        before_longest_tail = self.log.before_tail(self.log.last_index, max_kept_entries, FOR_SNAPSHOT_BYTES)
        # Keep what the slowest of these followers needs, but no more than the longest allowed tail.
        limit_for_followers = max(min(snapshot_indices), before_longest_tail)
        return min(index, limit_for_followers)

    def advance_commit(self) -> None:
        if self.commit_index == self.log.last_index:
            return
        candidate = self.commit_candidate()
        if candidate > self.commit_index and self.may_commit(candidate):
            self.commit_to(candidate)

    def commit_candidate(self) -> int:
        """Return the last index that is durable on a majority of disks, this node's included."""
        return self.reached_by_quorum(
            self.durable_index, [progress.match_index for progress in self.progress.values()]
        )

    def may_commit(self, index: int) -> bool:
        """Return whether the entry is from the current term. Older entries commit only indirectly (5.4.2, figure 8)."""
        return self.log.term_at(index) == self.current_term

    def _on_acknowledged(self, progress: Progress, message: AppendEntriesReply) -> None:
        match_index = min(message.match_index, self.log.last_index)
        if match_index > progress.match_index:
            progress.match_index = match_index
            progress.next_index = max(progress.next_index, match_index + 1)
            while progress.inflight and progress.inflight[0] <= match_index:
                progress.inflight.popleft()
        # The logs match right before `next_index`, so normal replication can go on.
        if max(message.prev_log_index, progress.match_index) >= progress.next_index - 1:
            progress.probing = False
            progress.lacks_entries = False
            progress.snapshot_index = 0

    def _on_refused(self, src: str, progress: Progress, message: AppendEntriesReply) -> None:
        refused_index = message.prev_log_index
        # Ignore an outdated refusal: the follower has acknowledged more since, or it does not answer the latest probe.
        if refused_index <= progress.match_index:
            return
        if progress.probing and refused_index != progress.next_index - 1:
            return
        # A follower refuses a message of an earlier term with its current term. If this node led then too, and its log
        # was truncated since, such a refusal names an index beyond that log.
        next_index = min(refused_index, self.next_index_after_refusal(message), self.log.last_index + 1)
        self._go_back(progress, max(progress.match_index + 1, next_index))
        if not progress.lacks_entries:
            self._send_append(src, progress, ())

    def _go_back(self, progress: Progress, next_index: int) -> None:
        """Start probing the follower's log at `next_index`, or at the leader's first entry if that is later."""
        progress.probing = True
        progress.inflight.clear()
        progress.lacks_entries = next_index <= self.log.base_index
        if next_index > progress.snapshot_index:
            # The follower has installed the last snapshot.
            progress.snapshot_index = 0
            progress.snapshot_due_ns = 0
        progress.next_index = max(next_index, self.log.base_index + 1)

    def next_index_after_refusal(self, message: AppendEntriesReply) -> int:
        """Return the next index to send to a follower that has rejected an AppendEntries.

        If the leader's log also has entries from the conflicting term, return the index after the last such entry.
        Otherwise all of the follower's entries from that term must be replaced, so return the index of the first.
        """
        if message.conflict_term:
            last = self.log.last_index_of(message.conflict_term)
            if last is not None and last < message.prev_log_index:
                return last + 1
        return message.conflict_index

    def _send_append(self, peer: str, progress: Progress, entries: tuple[LogEntry, ...]) -> None:
        """Send a follower the entries that begin at its `next_index`. Without entries, this is a heartbeat."""
        prev_log_index = progress.next_index - 1
        prev_log_term = self.log.term_at(prev_log_index)
        if prev_log_term is None:
            raise RaftInvariantError(
                f"{peer} needs what follows entry {prev_log_index}, which this log lacks"
            )
        message = AppendEntries(
            term=self.current_term,
            leader_id=self.config.node_id,
            prev_log_index=prev_log_index,
            prev_log_term=prev_log_term,
            entries=entries,
            leader_commit=self.commit_index,
            round=self.round,
        )
        self.send(peer, message)
