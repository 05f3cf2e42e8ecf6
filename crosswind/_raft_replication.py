"""Follows from Raft's messages who leads, and how much of the log each node has.

A run waits by this state, and the checkers judge by it afterwards. So the two cannot disagree about who has caught up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
)

# Some followers accept any heartbeat, and answer a snapshot that they then drop. So such a reply counts only if neither
# a refusal nor another snapshot follows within this time.
_PROBATION_NS = 2 * 10**9


class _Claim(NamedTuple):
    last_index: int
    since_ns: int


class Replication:
    """The state that the messages so far have shown.

    leader, term:   the node that has sent entries in the highest term, and that term
    reign_count:    how many terms have had a leader
    reached:        {node: the highest index that it has acknowledged, or called committed}
    snapshots:      {node: how many requests with a snapshot were sent to it}
    last_sent_ns:   {node: when it last sent anything}
    last_dialed_ns: {(caller, node): when the caller last tried to connect}, where a recorder sees that
    """

    def __init__(self) -> None:
        self.leader = ""
        self.term = 0
        self.reign_count = 0
        self.reached: Counter[str] = Counter()
        self.snapshots: Counter[str] = Counter()
        self.last_sent_ns: Counter[str] = Counter()
        self.last_dialed_ns: dict[tuple[str, str], int] = {}
        self._max_announced = 0
        self._max_acknowledged = 0
        # {(connection, call) of an unanswered AppendEntries: its prevLogIndex, and the number of its entries}
        self._open_calls: dict[tuple[int, int | None], tuple[int, int]] = {}
        # {node: the last index of the latest snapshot that was sent to it}
        self._snapshot_ends: Counter[str] = Counter()
        # {node: the highest index that it has sent or was sent}. It cannot have a later one, whatever it says.
        self._offered: Counter[str] = Counter()
        self._on_probation: dict[str, _Claim] = {}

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
            self._note_leader(message)
            self._max_announced = max(self._max_announced, body.leader_commit)
            self._note_reached(message.sender, body.leader_commit)
            last_index = body.prev_log_index + len(body.entries)
            self._note_offered(message.sender, last_index)
            if body.entries:
                self._note_offered(message.receiver, last_index)
            if message.call is not None:
                self._open_calls[message.connection, message.call] = (body.prev_log_index, len(body.entries))
        elif isinstance(body, AppendEntriesReply):
            self._note_reply(message, body)
        elif isinstance(body, InstallSnapshot):
            self._note_leader(message)
            self.snapshots[message.receiver] += 1
            self._snapshot_ends[message.receiver] = body.last_included_index
            self._note_offered(message.receiver, body.last_included_index)
            self._on_probation.pop(message.receiver, None)
        elif isinstance(body, InstallSnapshotReply) and body.success is not False:
            self._note_claim(message, self._snapshot_ends[message.sender])

        claim = self._on_probation.get(message.receiver)
        if claim and message.seen_ns - claim.since_ns >= _PROBATION_NS:
            del self._on_probation[message.receiver]
            self._note_acknowledged(message.receiver, claim.last_index)

    def _note_reply(self, message: Message, reply: AppendEntriesReply) -> None:
        previous_index, entry_count = self._open_calls.pop((message.connection, message.call), (0, 0))
        if not reply.success:
            self._on_probation.pop(message.sender, None)
            # After a refusal, some followers fetch a snapshot by a call that is not recorded.
            self._note_offered(message.sender, max(self._offered.values(), default=0))
            return
        index = previous_index + entry_count if reply.match_index is None else reply.match_index
        is_one_way = message.call is None
        if entry_count or is_one_way:
            self._note_acknowledged(message.sender, index)
        self._note_claim(message, reply.reported_index or index)

    def _note_claim(self, reply: Message, index: int) -> None:
        index = min(index, self._offered[reply.sender])
        if index > self.reached[reply.sender]:
            self._on_probation.setdefault(reply.sender, _Claim(index, reply.seen_ns))

    def _note_offered(self, node: str, index: int) -> None:
        self._offered[node] = max(self._offered[node], index)

    def _note_acknowledged(self, node: str, index: int) -> None:
        self._max_acknowledged = max(self._max_acknowledged, index)
        self._note_reached(node, index)

    def _note_leader(self, request: Message) -> None:
        if request.body.term > self.term:
            self.leader = request.sender
            self.term = request.body.term
            self.reign_count += 1

    def _note_reached(self, node: str, index: int) -> None:
        self.reached[node] = max(self.reached[node], index)
