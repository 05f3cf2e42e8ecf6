"""How a system counts its entries. The start of its log shows that, since the true numbers are known there."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    InstallSnapshot,
    Message,
    RequestVote,
)


class Numbering(NamedTuple):
    """How a system's other numbers differ from the indices in its AppendEntries.

    claim_shortfall: 1 if candidates count from 0 and AppendEntries from 1, or else 0
    commit_excess:   1 if `leader_commit` is the index after the last committed entry, or else 0
    start_index:     the place before the first entry that was sent. Its term may be anything, since nobody compares it
    unchecked:       each (index, term) that only heartbeats have named, and that no follower has refused. Many
                     followers ignore these fields of a heartbeat, and so their leaders may write anything there
    """

    claim_shortfall: int = 0
    commit_excess: int = 0
    start_index: int = -1
    unchecked: frozenset[tuple[int, int]] = frozenset()

    @classmethod
    def of(cls, messages: Sequence[Message]) -> Numbering:
        unchecked = _unchecked_positions(messages)
        with_entries = (request for request in _appends(messages) if request.entries)
        start = min(with_entries, key=lambda request: request.prev_log_index, default=None)
        if start is None:
            return cls(unchecked=unchecked)
        start_index = start.prev_log_index
        claims = (message.body for message in messages if isinstance(message.body, RequestVote))
        empty_index = min((claim.last_log_index for claim in claims), default=None)
        counts_commits = start.leader_commit == start_index + 1 and _commits_past_the_end(messages)
        return cls(int(empty_index == start_index - 1), int(counts_commits), start_index, unchecked)

    def is_entry(self, index: int, term: int) -> bool:
        """Return whether an index and a term in a request tell something about its sender's log."""
        return index > self.start_index and (index, term) not in self.unchecked

    def last_entry(self, claim: RequestVote) -> tuple[int, int]:
        """Return the (term, index) of a candidate's last entry, with the index that AppendEntries would give it."""
        return claim.last_log_term, claim.last_log_index + self.claim_shortfall


def with_distinct_start(messages: list[Message]) -> list[Message]:
    """Return the messages, with -1 as the index before the first entry if the system writes 0 for both.

    A log that begins at 0 needs that if its indices are unsigned. The system then tells the two apart by their terms.
    """
    if not _has_two_zeros(messages):
        return messages
    return [
        replace(message, body=replace(message.body, prev_log_index=-1))
        if isinstance(message.body, AppendEntries) and message.body.prev_log_term <= 0
        else message
        for message in messages
    ]


def _has_two_zeros(messages: Iterable[Message]) -> bool:
    """Return whether the first entries that follow an entry fit the log's start only if that has the index 0."""
    start: Sequence[Entry] = ()
    start_term = 0
    for request in _appends(messages):
        index = request.prev_log_index
        if _starts_log(request):
            if index != 0:
                return False
            start = request.entries
            start_term = request.term
        elif request.entries:
            follows_first = bool(start) and (index, request.prev_log_term) == (0, start[0].term)
            if not (follows_first or (request.term == start_term and 0 <= index < len(start))):
                return False
            first = request.entries[0]
            return first != start[index] and (index == len(start) - 1 or first == start[index + 1])
    return False


def _commits_past_the_end(messages: Iterable[Message]) -> bool:
    """Return whether a commit index was ever one more than the last index that had been sent."""
    max_index = None
    for request in _appends(messages):
        if request.entries:
            end = request.prev_log_index + len(request.entries)
            max_index = end if max_index is None else max(max_index, end)
        if request.leader_commit - 1 == max_index:
            return True
    return False


def _unchecked_positions(messages: Iterable[Message]) -> frozenset[tuple[int, int]]:
    named: set[tuple[int, int]] = set()
    checked: set[tuple[int, int]] = set()
    # {(leader, follower, term, connection, call): the position in that heartbeat}
    heartbeats: dict[tuple[str, str, int, int, int | None], tuple[int, int]] = {}
    for message in messages:
        body = message.body
        if isinstance(body, AppendEntries):
            position = (body.prev_log_index, body.prev_log_term)
            if body.entries:
                checked.add(position)
                checked.update(enumerate((entry.term for entry in body.entries), body.prev_log_index + 1))
            else:
                named.add(position)
                heartbeats[message.sender, message.receiver, body.term, message.connection, message.call] = (
                    position
                )
        elif isinstance(body, InstallSnapshot):
            checked.add((body.last_included_index, body.last_included_term))
        elif isinstance(body, AppendEntriesReply) and not body.success and message.call is not None:
            call = (message.receiver, message.sender, body.term, message.connection, message.call)
            if call in heartbeats:
                checked.add(heartbeats[call])
    return frozenset(named - checked)


def _starts_log(request: AppendEntries) -> bool:
    return bool(request.entries) and request.prev_log_term <= 0


def _appends(messages: Iterable[Message]) -> Iterator[AppendEntries]:
    return (message.body for message in messages if isinstance(message.body, AppendEntries))
