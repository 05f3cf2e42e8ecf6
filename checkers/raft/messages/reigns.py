"""What each leader showed of its log, and what it called committed."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries, Entry, Gap, InstallSnapshot, Message
from crosswind.checkers.raft.messages.numbering import Numbering

_AS_IN_THE_PAPER = Numbering()


class Sighting(NamedTuple):
    """The term of an entry in a leader's log, and the first message that shows it."""

    term: int
    message: Message


class Sent(NamedTuple):
    """An entry, the term before it (0 if that is not known), and the first message that carried it."""

    entry: Entry
    previous_term: int
    message: Message


class Committed(NamedTuple):
    """The term of a committed entry, and the message in which the leader of the lowest term called it committed."""

    term: int
    message: Message


@dataclass(slots=True)
class Reign:
    """One node's time as the leader of one term.

    first:    its first request as leader
    requests: those that it certainly wrote while its log and its commit index were still a leader's
    log:      {index: the first sighting among `requests`}
    commits:  each new commit index among `requests`, with its message
    """

    leader: str
    term: int
    first: Message
    requests: list[Message] = field(default_factory=list)
    log: dict[int, Sighting] = field(default_factory=dict)
    commits: list[tuple[int, Message]] = field(default_factory=list)

    def add(self, message: Message, commit_excess: int, numbering: Numbering = _AS_IN_THE_PAPER) -> None:
        self.requests.append(message)
        for index, term in terms_in(message):
            if index not in self.log and numbering.is_entry(index, term):
                self.log[index] = Sighting(term, message)
        if isinstance(message.body, AppendEntries):
            commit_index = message.body.leader_commit - commit_excess
            if commit_index > (self.commits[-1][0] if self.commits else 0):
                self.commits.append((commit_index, message))


class Reigns:
    """All reigns of a recording, in the order in which they were first seen.

    A deposed leader's sender may run once more, and put the old term on what the node has since learned as a follower.
    hashicorp/raft does so. So a request says nothing about a leader's log once a later leader may have reached it.

    sent: {(index, term): the entry}, from all requests
    """

    def __init__(
        self,
        messages: Iterable[Message],
        gaps: Sequence[Gap],
        commit_excess: int,
        numbering: Numbering = _AS_IN_THE_PAPER,
    ) -> None:
        self._start_index = numbering.start_index
        self._reigns: dict[tuple[str, int], Reign] = {}
        self.sent: dict[tuple[int, int], Sent] = {}
        gap_ns = gaps[0].time_ns if gaps else math.inf
        # {node: the latest term in which it has led, or in which a leader has sent to it}
        latest_terms: dict[str, int] = defaultdict(int)
        for message in messages:
            body = message.body
            if not isinstance(body, (AppendEntries, InstallSnapshot)) or body.term <= 0:
                continue
            reign = self.get(message.sender, body.term)
            if reign is None:
                reign = self._reigns[message.sender, body.term] = Reign(message.sender, body.term, message)
            for node in (message.sender, message.receiver):
                latest_terms[node] = max(latest_terms[node], body.term)
            # After a gap, any leader may have reached the sender.
            is_whole = message.seen_ns < gap_ns
            if body.term == (latest_terms[message.sender] if is_whole else max(latest_terms.values())):
                reign.add(message, commit_excess, numbering)
            for index, entry, previous_term in entries_in(message):
                if (index, entry.term) not in self.sent:
                    self.sent[index, entry.term] = Sent(entry, previous_term, message)

    def __iter__(self) -> Iterator[Reign]:
        return iter(self._reigns.values())

    def __len__(self) -> int:
        return len(self._reigns)

    def get(self, leader: str, term: int) -> Reign | None:
        return self._reigns.get((leader, term))

    def by_term(self) -> list[Reign]:
        return sorted(self, key=lambda reign: reign.term)

    @cached_property
    def committed(self) -> dict[int, Committed]:
        """Return the committed log by index, as far as the messages show it."""
        committed: dict[int, Committed] = {}
        for reign in self.by_term():
            uncommitted = sorted(reign.log, reverse=True)
            for commit_index, message in reign.commits:
                while uncommitted and uncommitted[-1] <= commit_index:
                    index = uncommitted.pop()
                    term = reign.log[index].term
                    # A commit includes the entries before it, which earlier leaders may have sent.
                    while term > 0 and index > self._start_index and index not in committed:
                        committed[index] = Committed(term, message)
                        sent = self.sent.get((index, term))
                        term = sent.previous_term if sent else 0
                        index -= 1
        return committed


def entries_in(message: Message) -> Iterator[tuple[int, Entry, int]]:
    """Yield the index of each entry in a message, the entry, and the term before it."""
    body = message.body
    if isinstance(body, AppendEntries):
        previous_term = body.prev_log_term
        for index, entry in enumerate(body.entries, body.prev_log_index + 1):
            yield index, entry, previous_term
            previous_term = entry.term


def terms_in(message: Message) -> Iterator[tuple[int, int]]:
    """Yield (index, term) for each entry that a request carries or names. A field that is not set names none."""
    body = message.body
    if isinstance(body, AppendEntries):
        if body.prev_log_index > 0 and body.prev_log_term > 0:
            yield body.prev_log_index, body.prev_log_term
        for index, entry in enumerate(body.entries, body.prev_log_index + 1):
            if entry.term > 0:
                yield index, entry.term
    elif isinstance(body, InstallSnapshot) and body.last_included_term > 0:
        yield body.last_included_index, body.last_included_term


def last_index(request: AppendEntries) -> int:
    return request.prev_log_index + len(request.entries)
