"""Follows from Raft's messages who leads, and how much of the log each node has.

A run waits by this state, and the checkers judge by it afterwards. So the two cannot disagree about who has caught up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
)


class Replication:
    """The state that the messages so far have shown.

    leader, term:   the node that has sent entries in the highest term, and that term
    reign_count:    how many terms have had a leader
    reached:        {node: the highest index that it has acknowledged, or called committed}
    snapshots:      {node: how many requests with a snapshot were sent to it}
    last_sent_ns:   {node: when it last sent anything}
    """

    def __init__(self) -> None:
        self.leader = ""
        self.term = 0
        self.reign_count = 0
        self.reached: Counter[str] = Counter()
        self.snapshots: Counter[str] = Counter()
        self.last_sent_ns: Counter[str] = Counter()
        self._max_announced = 0
        self._max_acknowledged = 0
        # {(connection, call) of an unanswered request: the index that its success would acknowledge}
        self._open_calls: dict[tuple[int, int | None], int] = {}

    @property
    def commit_index(self) -> int:
        """Return the highest index that is known to be committed.

        Some systems announce a length in place of an index. So this never exceeds what a follower has acknowledged.
        """
        return min(self._max_announced, self._max_acknowledged)

    def behind(self, nodes: Iterable[str], index: int) -> list[str]:
        """Return the nodes that have not shown that they have this index."""
        return [node for node in nodes if self.reached[node] < index]

    def add(self, message: Message) -> None:
        """Take a message into account. A request must come before its reply."""
        body = message.body
        self.last_sent_ns[message.sender] = max(self.last_sent_ns[message.sender], message.seen_ns)
        if isinstance(body, AppendEntries):
            self._note_request(message, body.prev_log_index + len(body.entries))
            self._max_announced = max(self._max_announced, body.leader_commit)
            self._note_reached(message.sender, body.leader_commit)
        elif isinstance(body, InstallSnapshot):
            self._note_request(message, body.last_included_index)
            self.snapshots[message.receiver] += 1
        elif isinstance(body, AppendEntriesReply | InstallSnapshotReply):
            index = self._open_calls.pop((message.connection, message.call), 0)
            if isinstance(body, AppendEntriesReply):
                index = body.reported_index or (index if body.match_index is None else body.match_index)
            if body.success is not False:
                self._max_acknowledged = max(self._max_acknowledged, index)
                self._note_reached(message.sender, index)

    def _note_request(self, request: Message, last_index: int) -> None:
        if request.call is not None:
            self._open_calls[request.connection, request.call] = last_index
        if request.body.term > self.term:
            self.leader = request.sender
            self.term = request.body.term
            self.reign_count += 1

    def _note_reached(self, node: str, index: int) -> None:
        self.reached[node] = max(self.reached[node], index)
