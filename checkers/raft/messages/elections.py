"""The rules about terms, votes and leaders (Raft, §5.1 and §5.2)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from heapq import merge
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries, InstallSnapshot, Message, Request, RequestVote
from crosswind.checkers.raft.guarantees import Elections
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.proof import violation
from crosswind.checkers.raft.messages.recording import Paired, Recording, is_accepted, term_of
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import listed

# A proof shows at most so many messages of an election.
_MAX_BALLOTS_SHOWN = 4


def one_leader_per_term(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find terms in which two nodes sent a leader's requests. This holds at any time, and with any members."""
    elections: Elections[Message] = Elections(recording.setup.voters)
    for reign in recording.reigns:
        if rival := elections.led(reign.leader, reign.term, reign.first):
            text = f"{rival.node} and {reign.leader} both acted as the leader of term {reign.term}"
            yield violation("two-leaders", text, rival.proof, reign.first)


def leader_is_elected(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find leaders without the votes of a majority.

    A vote is seen before the candidate reads it, and so before the first request that the winner sends. A transfer of
    leadership holds an election too. This needs a whole recording and fixed members.
    """
    ballots_by_candidate: dict[tuple[str, int], list[Message]] = defaultdict(list)
    for message, request in recording.ballots:
        candidate = message.sender if isinstance(message.body, RequestVote) else message.receiver
        ballots_by_candidate[candidate, term_of(message, request)].append(message)

    voters = recording.setup.voters
    elections: Elections[None] = Elections(voters)
    for reign in recording.reigns:
        led_ns = reign.first.seen_ns
        all_ballots = ballots_by_candidate[reign.leader, reign.term]
        ballots = [message for message in all_ballots if message.seen_ns <= led_ns]
        for voter in (reign.leader, *(message.sender for message in ballots if is_accepted(message))):
            elections.voted(voter, reign.term, reign.leader, None)
        if elections.is_elected(reign.leader, reign.term) or not conditions.can_count(led_ns):
            continue

        text = f"{reign.leader} acted as the leader of term {reign.term}"
        if all_ballots:
            supporters = elections.supporters(reign.leader, reign.term)
            text += f" with the votes of only {len(supporters)} of {len(voters)} nodes ({listed(supporters)})"
            old_vote = _unused_vote(recording, reign.first)
            yield violation("no-majority", text, *old_vote, *ballots[-_MAX_BALLOTS_SHOWN:], reign.first)
        else:
            text += ", in which no node was asked to vote for it"
            yield violation("never-stood", text, *_way_into_term(recording, reign.first), reign.first)


def _unused_vote(recording: Recording, first: Message) -> list[Message | None]:
    """Return a leader's last vote of an earlier term, with its request, unless it led that term."""
    for reply, request in reversed(recording.ballots):
        term = term_of(reply, request)
        is_earlier = reply.seen_ns <= first.seen_ns and term < first.body.term
        if is_earlier and reply.receiver == first.sender and is_accepted(reply):
            return [] if recording.reigns.get(first.sender, term) else [request, reply]
    return []


def _way_into_term(recording: Recording, first: Message) -> list[Message | None]:
    """Return the last request that a leader sent in an earlier term, and the first message that told it the new one."""
    last_request = None
    for message, _ in recording.messages:
        if message is first:
            break
        if message.receiver == first.sender and message.body.term == first.body.term:
            return [last_request, message]
        if message.sender == first.sender and isinstance(message.body, (AppendEntries, RequestVote)):
            last_request = message
    return [last_request]


def one_vote_per_term(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find nodes that voted for two candidates in one term, even with a restart in between.

    A candidate votes for itself, but may ask the others before it has saved that vote. So its own vote binds it across
    a restart only if it went on to lead.
    """
    elections: Elections[Paired] = Elections(recording.setup.voters)
    for reply, request in recording.ballots:
        voter = reply.sender
        term = term_of(reply, request)
        if not is_accepted(reply) or not term:
            continue
        if candidacy := recording.candidacies.get((voter, term)):
            if conditions.is_same_process(candidacy, reply):
                elections.voted(voter, term, voter, (candidacy, None))
            elif reign := recording.reigns.get(voter, term):
                elections.voted(voter, term, voter, (reign.first, candidacy))

        other = elections.voted(voter, term, reply.receiver, (reply, request))
        if other and not conditions.may_have_erased(voter, *other.proof, request, reply):
            other_name = "itself" if other.node == voter else other.node
            text = f"{voter} voted twice in term {term}: for {other_name} and for {reply.receiver}"
            yield violation("two-votes", text, *other.proof, request, reply)


class _Shown(NamedTuple):
    """A term that a node must have saved, and the message that shows it, with its request."""

    term: int
    proof: Paired


def term_never_falls(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find nodes that acted in an earlier term than they had reached.

    Messages leave in any order, so a reply is compared only with what its sender had shown before the request was seen.
    Any other message is compared only with those that an earlier process of its node wrote.
    """
    return merge(
        _saved_term_fell(recording, conditions),
        _candidates_term_fell(recording, conditions),
        key=lambda anomaly: anomaly.time_ns or 0,
    )


def _candidates_term_fell(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find processes that asked for votes, and then accepted a request of an earlier term."""
    # {node: its first request for a vote in its highest term, by its latest process that has stood}
    candidacies: dict[str, Message] = {}
    # {id of a request: its receiver's candidacy at that time}
    stood_before: dict[int, Message | None] = {}
    for message, request in recording.messages:
        if request is None and message.call is not None:
            stood_before[id(message)] = candidacies.get(message.receiver)
        if isinstance(message.body, RequestVote):
            earlier = candidacies.get(message.sender)
            if earlier is None or (message.sender_boot, message.body.term) > (
                earlier.sender_boot,
                earlier.body.term,
            ):
                candidacies[message.sender] = message
        elif request and (candidacy := stood_before.pop(id(request))) and is_accepted(message):
            anomaly = fell_after_candidacy(candidacy, request, message, conditions)
            if anomaly:
                yield anomaly


def fell_after_candidacy(
    candidacy: Message, request: Message, acceptance: Message, conditions: Conditions
) -> Anomaly | None:
    """Check a request that a candidate has accepted.

    It may ask before it has saved its term. So that term binds it only until it restarts, or fails to save.
    """
    term = request.body.term
    if term >= candidacy.body.term or request.seen_ns <= candidacy.seen_ns:
        return None
    if not conditions.is_same_process(candidacy, acceptance):
        return None
    if conditions.may_have_failed_to_save(candidacy, acceptance):
        return None
    text = f"{candidacy.sender} had asked for votes in term {candidacy.body.term}"
    text += f", but then accepted a request of term {term}"
    kind = "old-message-obeyed" if acceptance.body.term >= candidacy.body.term else "term-fell"
    return violation(kind, text, candidacy, request, acceptance)


def _saved_term_fell(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    shown: dict[str, _Shown] = {}
    # {id of a request: what its receiver had shown by then}
    shown_before: dict[int, _Shown | None] = {}
    for message, request in recording.messages:
        node = message.sender
        term = _saved_term(message, request)
        if node not in shown or term >= shown[node].term:
            shown[node] = _Shown(term, (message, request))
        if request is None:
            if message.call is not None:
                shown_before[id(message)] = shown.get(message.receiver)
            if message.body.term < shown[node].term:
                yield from _fell_in_restart(shown[node], message, conditions)
            continue

        before = shown_before.pop(id(request))
        if before is None or not term:
            continue
        # The reply may tell the term from before the request raised it. That one must not have fallen either.
        term = min(term, message.body.term or term)
        if term >= before.term or conditions.may_have_erased(node, *before.proof, message):
            continue
        if message.body.term >= before.term:
            text = f"{node} had reached term {before.term}, but then accepted a request of term {term}"
            yield violation("old-message-obeyed", text, before.proof[0], request, message)
        else:
            text = f"{node} had reached term {before.term}, but later answered in term {term}"
            yield violation("term-fell", text, before.proof[0], request, message)


def _fell_in_restart(before: _Shown, message: Message, conditions: Conditions) -> Iterator[Anomaly]:
    """Check a message of an earlier term than its sender has shown. A refusal may only repeat its request's term."""
    proof, _ = before.proof
    term = message.body.term
    has_own_term = term > 0 and (isinstance(message.body, Request) or is_accepted(message))
    has_restarted = 0 < proof.sender_boot < message.sender_boot
    if (
        has_own_term
        and has_restarted
        and not conditions.may_have_erased(message.sender, *before.proof, message)
    ):
        text = f"{message.sender} had reached term {before.term}, but was in term {term} after a restart"
        yield violation("term-fell", text, proof, message)


def _saved_term(message: Message, request: Message | None) -> int:
    """Return the term that a message's sender must have saved, or 0 if the message proves none.

    A candidate may ask before it has saved its term, and a refusal may only repeat the request's term.
    """
    body = message.body
    if isinstance(body, (AppendEntries, InstallSnapshot)) or is_accepted(message):
        return term_of(message, request)
    return max(0, body.term) if request and body.term != request.body.term else 0
