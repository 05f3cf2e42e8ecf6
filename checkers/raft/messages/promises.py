"""The rules that hold a node to the entries that it has acknowledged (Raft, §5.3 and §5.4.1).

Only a later leader may take such entries away. To know that none has reached the node, they need a whole recording.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
)
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.numbering import Numbering
from crosswind.checkers.raft.messages.proof import violation
from crosswind.checkers.raft.messages.recording import Recording, is_accepted, term_of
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

    def is_ahead_of(self, claim: RequestVote, numbering: Numbering) -> bool:
        return (self.entry_term, self.entry_index) > numbering.last_entry(claim)


@dataclass(slots=True)
class _Follower:
    """What passed between a node and the latest leader that has sent to it.

    max_index, max_commit: the highest in those of the leader's requests that the node may have accepted
    election_term: the latest in which it has asked, or has been asked, for a vote since then
    """

    term: int = 0
    promise: _Promise | None = None
    max_index: int = 0
    max_commit: int = 0
    election_term: int = 0

    def may_accept(self, request: AppendEntries | InstallSnapshot) -> None:
        if isinstance(request, AppendEntries):
            self.max_index = max(self.max_index, last_index(request))
            self.max_commit = max(self.max_commit, request.leader_commit)
        else:
            self.max_index = max(self.max_index, request.last_included_index)
            self.max_commit = max(self.max_commit, request.last_included_index)

    def may_have_compacted(self, index: int) -> bool:
        """Return whether a snapshot may have replaced an entry. A node always knows the last one that it has."""
        return index <= self.max_commit and index < self.max_index


def acknowledged_entries_stay(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find nodes that refuse entries, or stand for election, as if they lacked what they had acknowledged."""
    for promise, follower, message, request in _bound_messages(recording, conditions):
        if request is None:
            anomaly = _understated_log(promise, message, recording.numbering)
        else:
            anomaly = _refused_own_entry(promise, follower, request, message, conditions)
        if anomaly and not conditions.may_have_erased(promise.request, message):
            yield anomaly


def vote_needs_current_log(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find votes for a candidate whose log is older than what the voter had acknowledged.

    A vote of the promise's own term is not judged, since it may only repeat one from before the promise.
    """
    for promise, _, vote, request in _bound_messages(recording, conditions):
        if request is None or not isinstance(request.body, RequestVote) or not is_accepted(vote):
            continue
        claim = request.body
        is_older = claim.term > promise.term and promise.is_ahead_of(claim, recording.numbering)
        if is_older and not conditions.may_have_erased(promise.request, vote):
            text = (
                f"{promise}, but voted in term {claim.term} for {request.sender}, whose log {_ending(claim)}"
            )
            yield violation("vote-for-less", text, promise.request, promise.reply, request, vote)


def _understated_log(promise: _Promise, candidacy: Message, numbering: Numbering) -> Anomaly | None:
    """Check a candidate's last entry. It acknowledged in an earlier term, and so before it wrote this request."""
    claim = candidacy.body
    if not isinstance(claim, RequestVote) or claim.term <= promise.term:
        return None
    if not promise.is_ahead_of(claim, numbering):
        return None
    if 0 < candidacy.sender_boot < promise.reply.sender_boot:
        return None  # It may have crashed before it had saved the new term, and then gone on in the old one.
    text = f"{promise}, but stood for term {claim.term} with a log that {_ending(claim)}"
    return violation("log-lost", text, promise.request, promise.reply, candidacy)


def _refused_own_entry(
    promise: _Promise, follower: _Follower, request: Message, refusal: Message, conditions: Conditions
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
    if follower.may_have_compacted(append.prev_log_index) or conditions.may_have_failed_to_save(
        request, refusal
    ):
        return None
    text = f"{promise}, but later told the same leader that it lacks entry {append.prev_log_index}"
    return violation("log-lost", text, promise.request, promise.reply, request, refusal)


def _ending(claim: RequestVote) -> str:
    if claim.last_log_index <= 0 and claim.last_log_term <= 0:
        return "is empty"
    return f"ends with entry {claim.last_log_index} of term {claim.last_log_term}"


def _bound_messages(
    recording: Recording, conditions: Conditions
) -> Iterator[tuple[_Promise, _Follower, Message, Message | None]]:
    """Yield each candidacy, vote and refusal with the promise that bound its sender, and with its request.

    A reply is bound only by what was promised before its request was seen, since requests overtake each other.
    """
    refused_ids = {
        id(request)
        for reply, request in recording.messages
        if isinstance(reply.body, AppendEntriesReply) and not reply.body.success
    }
    followers: dict[str, _Follower] = defaultdict(_Follower)
    promised_before: dict[int, _Promise | None] = {}  # by the id of a request
    for message, request in recording.messages:
        if message.seen_ns >= conditions.whole_until_ns:
            return
        body = message.body
        sender = followers[message.sender]
        if isinstance(body, (AppendEntries, InstallSnapshot)):
            if body.term > followers[message.receiver].term:
                followers[message.receiver] = _Follower(body.term)
            if id(message) in refused_ids:
                promised_before[id(message)] = followers[message.receiver].promise
            else:
                followers[message.receiver].may_accept(body)
        elif isinstance(body, RequestVote):
            for node in (sender, followers[message.receiver]):
                node.election_term = max(node.election_term, body.term)
            promised_before[id(message)] = followers[message.receiver].promise
            if sender.promise:
                yield sender.promise, sender, message, None
        elif isinstance(body, AppendEntriesReply) and body.success:
            promise = _promise_in(recording, message, body, request)
            promised_index = sender.promise.entry_index if sender.promise else 0
            if promise and promise.term == sender.term and promise.entry_index >= promised_index:
                sender.promise = promise
        elif (promise := promised_before.pop(id(request), None)) and promise.term == sender.term:
            yield promise, sender, message, request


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
    """Find candidates that claim an entry of a term from which they can have none.

    A node has such an entry only if it was sent one, or if it won that term, for which it needs another node's vote.
    Entries from before the first election may have been there from the start. This needs fixed members.
    """
    claims = [message.body for message, _ in recording.ballots if isinstance(message.body, RequestVote)]
    first_term = min((claim.term for claim in claims), default=0)
    possible_terms: dict[str, set[int]] = defaultdict(set)
    for message, request in recording.messages:
        body = message.body
        if isinstance(body, (AppendEntries, InstallSnapshot)):
            possible_terms[message.sender].add(body.term)
            # Where entries do not tell their terms, they may have the leader's.
            possible_terms[message.receiver].add(body.term)
            for _, term in terms_in(message):
                possible_terms[message.receiver].add(term)
        elif is_accepted(message):
            possible_terms[message.receiver].add(term_of(message, request))
        elif isinstance(body, RequestVote) and body.last_log_index > 0 and body.last_log_term >= first_term:
            if body.last_log_term in possible_terms[message.sender] or not conditions.can_count(
                message.seen_ns
            ):
                continue
            text = (
                f"{message.sender} claimed a log that {_ending(body)}, but it had neither won that term nor been"
                " sent an entry of it"
            )
            yield violation("false-claim", text, message)
