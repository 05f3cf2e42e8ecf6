"""The rules that hold a node to the entries that it has acknowledged (Raft, §5.3 and §5.4.1).

Only a later leader may take such entries away. To know that none has reached the node, they need a whole recording.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.elections import fell_after_candidacy
from crosswind.checkers.raft.messages.numbering import Numbering
from crosswind.checkers.raft.messages.proof import violation
from crosswind.checkers.raft.messages.recording import Paired, Recording, is_accepted, term_of
from crosswind.checkers.raft.messages.reigns import last_index, terms_in
from crosswind.checkers.verdict import Anomaly


class _Promise(NamedTuple):
    """The last entry that a node has acknowledged to the leader of `term`."""

    term: int
    entry_index: int
    entry_term: int
    request: Message
    reply: Message

    def __str__(self) -> str:
        return f"{self.reply.sender} had acknowledged entry {self.entry_index} of term {self.entry_term}"

    @property
    def proof(self) -> tuple[Message, ...]:
        """Return the messages to show. If the reply is not paired, the request may be one to another follower."""
        is_to_this_node = self.request.receiver == self.reply.sender
        return (self.request, self.reply) if is_to_this_node else (self.reply,)

    def is_ahead_of(self, claim: RequestVote, numbering: Numbering) -> bool:
        return (self.entry_term, self.entry_index) > numbering.last_entry(claim)


@dataclass(slots=True)
class _Follower:
    """What passed between a node and the latest leader that has sent to it.

    max_index, max_commit: the highest in those of the leader's requests that the node may have accepted
    election_term: the latest in which it has asked, or has been asked, for a vote since then
    first_match_index: that of its first success whose request is not known, or 0 if that index binds it
    max_old_index: the highest at which it may have an entry that this leader has not sent
    """

    term: int = 0
    promise: _Promise | None = None
    max_index: int = 0
    max_commit: int = 0
    election_term: int = 0
    first_match_index: int | None = None
    max_old_index: float = 0

    def in_term(self, term: int) -> _Follower:
        """Return the state after a leader of this term has called."""
        if term <= self.term:
            return self
        return _Follower(term, max_old_index=max(self.max_old_index, self.max_index))

    def may_lead(self) -> None:
        """Note that the node may append entries which no message shows."""
        self.max_old_index = math.inf

    def may_accept(self, request: AppendEntries | InstallSnapshot) -> None:
        if isinstance(request, AppendEntries):
            self.max_index = max(self.max_index, last_index(request))
            self.max_commit = max(self.max_commit, request.leader_commit)
        else:
            self.max_index = max(self.max_index, request.last_included_index)
            self.max_commit = max(self.max_commit, request.last_included_index)
        if request.term < self.term:
            self.max_old_index = max(self.max_old_index, self.max_index)

    def note_election(self, term: int) -> None:
        self.election_term = max(self.election_term, term)

    def may_have_compacted(self, index: int) -> bool:
        """Return whether a snapshot may have replaced an entry. A node always knows the last one that it has."""
        return index <= self.max_commit and index < self.max_index

    def note_success(self, reply: AppendEntriesReply, promise: _Promise | None, *, is_paired: bool) -> None:
        """Keep the best promise to this leader.

        Some followers report the end of their log, where an earlier leader's entries may still be. That end stays
        the same until the first entry of this leader is taken. So without its request, the first index binds only if
        no earlier leader's entry can be there.
        """
        if not is_paired and reply.term == self.term:
            if self.first_match_index is None:
                is_from_this_leader = self.max_old_index < (reply.match_index or 0) <= self.max_index
                self.first_match_index = 0 if is_from_this_leader else reply.match_index
            if reply.match_index == self.first_match_index:
                return
        promised_index = self.promise.entry_index if self.promise else 0
        if promise and promise.term == self.term and promise.entry_index >= promised_index:
            self.promise = promise
            # An entry of this term has replaced all that an earlier leader had put after it.
            if promise.entry_term == self.term >= self.election_term:
                self.max_old_index = 0


class _Refusals:
    """Tells whether a refusal means that the follower lacks the previous entry, by the entries that it takes next."""

    def __init__(self, recording: Recording, conditions: Conditions) -> None:
        self._recording = recording
        self._conditions = conditions
        self._has_refused_needlessly = False

    @cached_property
    def _repairs(self) -> dict[tuple[str, int], list[Paired]]:
        """Return {(follower, term): each success that took entries, and each snapshot that was sent to it}."""
        repairs: dict[tuple[str, int], list[Paired]] = defaultdict(list)
        for message, request in self._recording.possible.messages:
            if isinstance(message.body, InstallSnapshot):
                repairs[message.receiver, message.body.term].append((message, None))
            elif (
                request
                and isinstance(request.body, AppendEntries)
                and request.body.entries
                and is_accepted(message)
            ):
                repairs[message.sender, request.body.term].append((message, request))
        return repairs

    def judge(self, refusal: Message, append: AppendEntries, *, may_have_compacted: bool) -> bool:
        """Return whether the entry was lost, and remember if the system refuses for other reasons too.

        A node that next takes entries after the refused one still had it, and was only busy. A process that next takes
        entries after an earlier one has no snapshot that covers the refused one.
        """
        repairs = self._repairs[refusal.sender, append.term]
        position = bisect_right(repairs, refusal.seen_ns, key=lambda repair: repair[0].seen_ns)
        reply, request = repairs[position] if position < len(repairs) else (refusal, None)
        if request is None or not isinstance(request.body, AppendEntries):
            return not (may_have_compacted or self._has_refused_needlessly)
        if request.body.prev_log_index >= append.prev_log_index:
            self._has_refused_needlessly = True
            return False

        came_later = request.seen_ns > refusal.seen_ns and self._conditions.is_same_process(reply, refusal)
        # A follower may accept the start of the log, whatever its snapshot covers.
        return not may_have_compacted or (came_later and request.body.prev_log_term > 0)


def acknowledged_entries_stay(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find nodes that refuse entries, or stand for election, as if they lacked what they had acknowledged."""
    refusals = _Refusals(recording, conditions)
    for promise, follower, message, request in recording.once(_bound_messages):
        if request is None:
            anomaly = _understated_log(promise, message, recording, conditions)
        else:
            anomaly = _refused_own_entry(promise, follower, request, message, conditions, refusals)
        if anomaly and not conditions.may_have_erased(message.sender, promise.request, message):
            yield anomaly


def vote_needs_current_log(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find votes for a candidate whose log is older than what the voter had acknowledged.

    A vote of the promise's own term is not judged, since it may only repeat one from before the promise.
    """
    for promise, _, vote, request in recording.once(_bound_messages):
        if request is None or not isinstance(request.body, RequestVote) or not is_accepted(vote):
            continue
        claim = request.body
        is_older = claim.term > promise.term and promise.is_ahead_of(claim, recording.numbering)
        if is_older and not conditions.may_have_erased(vote.sender, promise.request, vote):
            text = (
                f"{promise}, but voted in term {claim.term} for {request.sender}, whose log {_ending(claim)}"
            )
            yield violation("vote-for-less", text, *promise.proof, request, vote)


def _understated_log(
    promise: _Promise, candidacy: Message, recording: Recording, conditions: Conditions
) -> Anomaly | None:
    """Check a candidate's last entry. It acknowledged in an earlier term, and so before it wrote this request."""
    claim = candidacy.body
    if not isinstance(claim, RequestVote) or claim.term <= promise.term:
        return None
    if not promise.is_ahead_of(claim, recording.numbering):
        return None
    if conditions.may_be_earlier_process(candidacy, promise.reply):
        return None  # It may have crashed before it had saved the new term, and then gone on in the old one.
    # If it had asked in this term before it got the entry, then its term has fallen, and its log may be whole.
    first = recording.candidacies[candidacy.sender, claim.term]
    if anomaly := fell_after_candidacy(first, promise.request, promise.reply, conditions):
        return anomaly
    text = f"{promise}, but stood for term {claim.term} with a log that {_ending(claim)}"
    return violation("log-lost", text, *promise.proof, candidacy)


def _refused_own_entry(
    promise: _Promise,
    follower: _Follower,
    request: Message,
    refusal: Message,
    conditions: Conditions,
    refusals: _Refusals,
) -> Anomaly | None:
    """Check a refusal. Within a term, it says that the follower lacks the previous entry (figure 2).

    A snapshot or a failing disk explains it too. `follower` knows about snapshots only for entries of this term.
    """
    append = request.body
    if not isinstance(append, AppendEntries) or not 0 < append.prev_log_index <= promise.entry_index:
        return None
    if not promise.term == append.term == append.prev_log_term == refusal.body.term:
        return None
    if follower.election_term > append.term:
        return None  # It may refuse because of the term, and only repeat the request's term in its reply.
    if conditions.may_have_failed_to_save(request, refusal):
        return None
    if not refusals.judge(
        refusal, append, may_have_compacted=follower.may_have_compacted(append.prev_log_index)
    ):
        return None
    text = f"{promise}, but later told the same leader that it lacks entry {append.prev_log_index}"
    return violation("log-lost", text, *promise.proof, request, refusal)


def _ending(claim: RequestVote) -> str:
    if claim.last_log_index <= 0 and claim.last_log_term <= 0:
        return "is empty"
    return f"ends with entry {claim.last_log_index} of term {claim.last_log_term}"


def _bound_messages(recording: Recording) -> list[tuple[_Promise, _Follower, Message, Message | None]]:
    """Return each candidacy, vote and refusal with its sender's promise and state at that time, and with its request.

    A reply is bound only by what was promised before its request could arrive, since requests overtake each other.
    A vote that is a call of its own answers one of its candidate's requests in that term, so it gets the best of them.
    """
    refused_ids = {
        id(request)
        for reply, request in recording.messages
        if isinstance(reply.body, AppendEntriesReply) and not reply.body.success
    }
    followers: dict[str, _Follower] = defaultdict(_Follower)
    promised_before: dict[int, _Promise | None] = {}  # by the id of a request
    bound: list[tuple[_Promise, _Follower, Message, Message | None]] = []
    for message, request in recording.messages:
        if message.seen_ns >= recording.whole_until_ns:
            break
        body = message.body
        sender = followers[message.sender]
        if isinstance(body, RequestVoteReply) and body.vote_granted:
            followers[message.receiver].may_lead()
        if isinstance(body, (AppendEntries, InstallSnapshot)):
            sender.may_lead()
            followers[message.receiver] = followers[message.receiver].in_term(body.term)
            if id(message) in refused_ids:
                promised_before[id(message)] = followers[message.receiver].promise
            else:
                followers[message.receiver].may_accept(body)
        elif isinstance(body, RequestVote):
            sender.note_election(body.term)
            followers[message.receiver].note_election(body.term)
            promised_before[id(message)] = followers[message.receiver].promise
            if sender.promise:
                bound.append((sender.promise, copy(sender), message, None))
        elif isinstance(body, AppendEntriesReply) and body.success:
            sender.note_success(body, _promise_in(recording, message, body, request), is_paired=bool(request))
        elif request is None:
            candidacy = recording.best_claims.get((message.receiver, body.term))
            if candidacy and sender.promise and is_accepted(message):
                bound.append((sender.promise, copy(sender), message, candidacy))
        elif promise := _binding_promise(request, promised_before.pop(id(request), None), sender):
            bound.append((promise, copy(sender), message, request))
    return bound


def _binding_promise(request: Message, when_seen: _Promise | None, node: _Follower) -> _Promise | None:
    """Return what a node had promised when it got a request, unless a later leader has called it since."""
    latest = node.promise
    # A request for a vote may have been held back for long.
    if isinstance(request.body, RequestVote) and latest and latest.reply.seen_ns < (request.passed_ns or 0):
        return latest
    return when_seen if when_seen and when_seen.term == node.term else None


def _promise_in(
    recording: Recording, reply: Message, body: AppendEntriesReply, request: Message | None
) -> _Promise | None:
    """Return the least that a success promises. That of a heartbeat promises nothing, since some Rafts check none."""
    index = body.match_index
    if request and isinstance(request.body, AppendEntries):
        if not request.body.entries:
            return None
        index = last_index(request.body) if index is None else min(index, last_index(request.body))
    reign = recording.reigns.get(reply.receiver, term_of(reply, request))
    if reign is None or index is None or index not in reign.log:
        return None
    sighting = reign.log[index]
    return _Promise(reign.term, index, sighting.term, request or sighting.message, reply)


def candidate_invents_no_entry(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find candidates that claim an entry which they cannot have.

    A node has an entry only if it was sent it, or if it won that term, for which it needs another node's vote. A claim
    may be the log's length, and so one more than the index. Entries from before the first election may have been there
    from the start. This needs fixed members.
    """
    claims = [message.body for message, _ in recording.ballots if isinstance(message.body, RequestVote)]
    first_term = min((claim.term for claim in claims), default=0)
    # {node: {term: the highest index at which it can have an entry of that term}}
    max_indices: dict[str, dict[int, float]] = defaultdict(dict)
    for message, request in recording.messages:
        body = message.body
        if isinstance(body, (AppendEntries, InstallSnapshot)):
            max_indices[message.sender][body.term] = math.inf
            received = max_indices[message.receiver]
            # Where entries do not tell their terms, they may have the leader's.
            end = last_index(body) if isinstance(body, AppendEntries) else body.last_included_index
            for index, term in ((end, body.term), *terms_in(message)):
                if term not in received or index > received[term]:
                    received[term] = index
        elif not isinstance(body, RequestVote):
            if is_accepted(message):
                max_indices[message.receiver][term_of(message, request)] = math.inf
        elif (
            body.last_log_index > 0
            and body.last_log_term >= first_term
            and conditions.can_count(message.seen_ns)
        ):
            max_index = max_indices[message.sender].get(body.last_log_term)
            text = f"{message.sender} claimed a log that {_ending(body)}, but it had neither won that term nor been"
            if max_index is None:
                yield violation("false-claim", f"{text} sent an entry of it", message)
            elif body.last_log_index > max_index + 1:
                yield violation("false-claim", f"{text} sent an entry of it after entry {max_index}", message)
