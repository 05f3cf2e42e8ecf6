"""Layer 3 of the node: a follower's side of replication."""

from __future__ import annotations

from crosswind.system.orchestrator.raft.ledger import RaftInvariantError
from crosswind.system.orchestrator.raft.messages import AppendEntries, AppendEntriesReply, InstallSnapshot
from crosswind.system.orchestrator.raft.outputs import Event, Install
from crosswind.system.orchestrator.raft.records import Snapshot
from crosswind.system.orchestrator.raft.roles import Roles, State

# The log keeps the last entries that a snapshot contains, for followers that are a little behind.
TAIL_BYTES = 8 * 1024 * 1024


class Following(Roles):
    """A follower's handling of AppendEntries (Ongaro and Ousterhout 2014, figure 2 and 5.3)."""

    # The time of the last message from a leader; None if there was none since this node started.
    heard_leader_ns: int | None = None

    def on_append_entries(self, now_ns: int, src: str, message: AppendEntries) -> None:
        if message.term < self.current_term:
            self.send(src, self._refusal(message))
            return
        self._follow(now_ns, message.term, message.leader_id)
        if not self.log_matches_at(message.prev_log_index, message.prev_log_term):
            self.send(src, self._refusal(message))
            return
        self.take_entries(message)
        self.commit_to(self.follower_commit(message))
        self.send(src, self._acknowledgement(message))

    def on_install_snapshot(self, now_ns: int, message: InstallSnapshot) -> None:
        """Handle an InstallSnapshot message. If this node needs the snapshot, ask the caller to save it.

        The snapshot is passed to the caller in `outputs.snapshot`. A message from an older term is ignored.
        """
        if message.term < self.current_term:
            return
        self._follow(now_ns, message.term, message.leader_id)
        if self.needs(message.snapshot):
            self.outputs.snapshot = message.snapshot

    def on_snapshot(self, snapshot: Snapshot) -> None:
        """Handle a snapshot that has become durable, whether this node took it or a leader sent it.

        Install the snapshot if this node needs it. In any case, remove old log entries that the snapshot covers.
        """
        self.snapshot = snapshot
        is_restored = self.needs(snapshot)
        if is_restored:
            self.restart_log(snapshot)
            self.commit_index = snapshot.index
            self.outputs.committed.append(Install(snapshot, self.mark))
        fields = {"index": snapshot.index, "term": snapshot.term, "digest": snapshot.digest}
        # An event is logged only when the WAL is durable up to the event's mark, which is the number of a WAL record.
        # If the snapshot was restored, its event must wait for the record that `restart_log` has just made.
        # Otherwise the event has nothing to wait for, and gets the mark 0.
        required_mark = self.mark if is_restored else 0
        self.outputs.events.append(Event("snapshot", fields | {"restored": is_restored}, required_mark))

        # An entry may be removed only if it is in the snapshot, durable and committed. The newest of these entries
        # are kept all the same, so that a follower that is slightly behind needs no snapshot.
        last_removable_index = min(snapshot.index, self.durable_index, self.commit_index)
        tail_entries = self.config.snapshot_entries // 10
        index = self.log.before_tail(last_removable_index, tail_entries, TAIL_BYTES)
        if index > self.log.base_index:
            self.compact(index)

    def needs(self, snapshot: Snapshot) -> bool:
        """Return whether the snapshot contains entries that this node lacks.

        A snapshot at or below the commit index is never needed. Installing an older one would roll the state back.
        """
        return snapshot.index > self.commit_index and snapshot.replaces(self.log)

    def _follow(self, now_ns: int, term: int, leader_id: str) -> None:
        """Become a follower of the current term's leader, and reset the election timer."""
        if self.state is State.LEADER:
            raise RaftInvariantError(f"two leaders in term {self.current_term}: this node and {leader_id}")
        self.become_follower(now_ns, term, leader_id)
        self.heard_leader_ns = now_ns
        self.reset_election_timer(now_ns)

    def log_matches_at(self, index: int, term: int) -> bool:
        """Return whether the log has an entry with this index and term. If so, all earlier entries match the leader's.
        Compacted entries are committed, so they always match.
        """
        return index < self.log.base_index or self.log.term_at(index) == term

    def take_entries(self, message: AppendEntries) -> None:
        """Append the new entries. Raises RaftInvariantError if that would replace a committed entry."""
        conflict = self.conflict_at(message)
        if conflict is not None:
            if conflict <= self.commit_index:
                raise RaftInvariantError(
                    f"{message.leader_id} (term {message.term}) asks to replace entry {conflict},"
                    f" but entries up to {self.commit_index} are committed"
                )
            self.truncate_from(conflict)
        for entry in message.entries:
            if entry.index > self.log.last_index:
                self.append(entry)

    def conflict_at(self, message: AppendEntries) -> int | None:
        """Return the first index at which the log's entry and the message's entry have different terms, or None.

        Extra log entries after the message's last entry are not a conflict, since the message may be outdated.
        """
        for entry in message.entries:
            if entry.index <= self.log.base_index:
                continue
            term = self.log.term_at(entry.index)
            if term is None:
                return None
            if term != entry.term:
                return entry.index
        return None

    def follower_commit(self, message: AppendEntries) -> int:
        """Return the follower's new commit index: the leader's commit index, but at most the message's last index.

        Later entries in this node's log may differ from the leader's, so they must not be committed.
        """
        return min(message.leader_commit, _last_index(message))

    def acknowledged(self, message: AppendEntries) -> int:
        """Return the index to acknowledge.

        An acknowledgement of entries waits until they are durable (hold_until).
        The reply to a heartbeat is sent immediately, so it acknowledges only entries that are already durable.
        """
        last = _last_index(message)
        return last if message.entries else min(last, self.durable_index)

    def _acknowledgement(self, message: AppendEntries) -> AppendEntriesReply:
        return AppendEntriesReply(
            term=self.current_term,
            success=True,
            match_index=self.acknowledged(message),
            round=message.round,
            prev_log_index=message.prev_log_index,
        )

    def _refusal(self, message: AppendEntries) -> AppendEntriesReply:
        """Return a reply that rejects the message, with a hint that lets the leader skip a whole term (end of 5.3).

        If the message is from an older term, the reply does not echo its `round`. The sender may be leader again when
        the reply arrives, and would then take the echoed round as a confirmation of newer reads.
        """
        # The term 0 says that this log has no entry at that index. The leader then goes on from the end of this log.
        conflict_term = self.log.term_at(message.prev_log_index) or 0
        first_conflict_index = self.log.first_index_of(conflict_term) if conflict_term else None
        return AppendEntriesReply(
            term=self.current_term,
            success=False,
            match_index=0,
            round=message.round if message.term == self.current_term else 0,
            prev_log_index=message.prev_log_index,
            conflict_term=conflict_term,
            conflict_index=self.log.last_index + 1 if first_conflict_index is None else first_conflict_index,
        )


def _last_index(message: AppendEntries) -> int:
    return message.prev_log_index + len(message.entries)
