"""Layer 5 of the node: linearizable reads without a log entry (ReadIndex; Ongaro's dissertation, 6.4)."""

from __future__ import annotations

from collections import deque

from crosswind.system.orchestrator.raft.leader import Leading, NotLeaderError
from crosswind.system.orchestrator.raft.roles import State


class Reads(Leading):
    """The part of a Raft node that serves linearizable reads.

    A read may be answered once a majority has confirmed this leader after the read arrived.
    The answer must come from a state that contains everything committed when the read arrived.
    """

    _last_read_id: int = 0
    # The ids of reads without a round yet.
    _new_reads: list[int]
    # (round, read index, read ids), oldest round first.
    _read_rounds: deque[tuple[int, int, list[int]]]

    def become_leader(self, now_ns: int) -> None:
        super().become_leader(now_ns)
        self._new_reads = []
        self._read_rounds = deque()

    def request_read(self, now_ns: int) -> int:
        """Register a read, and return its id. Raises NotLeaderError.

        The id appears in Outputs.reads later, unless the node loses its leadership first.
        """
        if self.state is not State.LEADER:
            raise NotLeaderError(self.leader_id)
        self._last_read_id += 1
        self._new_reads.append(self._last_read_id)
        return self._last_read_id

    def start_read_round(self, now_ns: int) -> None:
        """Send one round of heartbeats for all reads that arrived since the last round."""
        if not self._new_reads:
            return
        self.round += 1
        self._read_rounds.append((self.round, self.read_index(), self._new_reads))
        self._new_reads = []
        self.broadcast_heartbeat(now_ns)
        self.release_reads()

    def read_index(self) -> int:
        """Return the index that must be applied before a read is answered. It covers all entries committed so far.

        A new leader may have an outdated commit index, so the result is at least the index of its own first entry.
        """
        return max(self.commit_index, self.first_own_index)

    def confirmed_round(self) -> int:
        """Return the newest round of heartbeats that a majority has answered.

        Each reply carries the round of the message that it answers. So a reply to a message that was sent before a read
        arrived cannot confirm that read.
        """
        return self.reached_by_quorum(self.round, [progress.round for progress in self.progress.values()])

    def release_reads(self) -> None:
        """Move reads to `Outputs.reads` once a majority has answered the heartbeats that were sent for those reads."""
        if not self._read_rounds:
            return
        confirmed_round = self.confirmed_round()
        while self._read_rounds:
            read_round, read_index, read_ids = self._read_rounds[0]
            if read_round > confirmed_round:
                break
            self._read_rounds.popleft()
            self.outputs.reads.extend((read_id, read_index) for read_id in read_ids)
