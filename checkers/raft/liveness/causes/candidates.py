"""The patterns in which no election is won."""

from __future__ import annotations

from crosswind._raft_messages import AppendEntries, Message, RequestVote
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.raft.liveness.causes.stall import Exchange, Stall, fields
from crosswind.checkers.words import count, listed


def nobody_stands(stall: Stall) -> Cause | None:
    if _requests(stall):
        return None
    messages = [stall.last(sender=node) for node in stall.present]
    early = [
        request
        for request in stall.sent(RequestVote, since_ns=stall.start_ns)
        if request.sender in stall.present
    ]
    if early:
        candidate = early[-1].sender
        text = (
            f"{candidate} stood for election, but no node led afterwards, and none asked a running peer again"
        )
        return Cause("stands-once", text, [*early[-2:], *messages], candidate)
    text = f"{listed(stall.present)} had no leader, but none of them asked another for its vote"
    return Cause("nobody-stands", text, [stall.last(AppendEntries), *messages], stall.present[0])


def wins_in_vain(stall: Stall) -> Cause | None:
    """Find a candidate that gets the votes of a majority, and does not lead."""
    has_real_votes = any(not fields(request).is_pre_vote for request in _requests(stall))
    grants: dict[tuple[str, int], dict[str, Exchange]] = {}
    for ballot in stall.ballots:
        if fields(ballot.reply).vote_granted and fields(ballot.request).is_pre_vote != has_real_votes:
            candidacy = (ballot.request.sender, ballot.request.body.term)
            grants.setdefault(candidacy, {}).setdefault(ballot.reply.sender, ballot)

    for (candidate, term), ballots in grants.items():
        if len(ballots) + 1 >= stall.majority:
            if has_real_votes:
                text = f"a majority voted for {candidate} in term {term}, but it sent no AppendEntries to its voters"
            else:
                text = f"a majority granted {candidate} its pre-vote, but it never asked for the votes"
            messages = [message for ballot in ballots.values() for message in ballot]
            return Cause("wins-in-vain", text, [*messages, _requests(stall)[-1]], candidate)
    return None


def is_refused(stall: Stall) -> Cause | None:
    """Tell why the candidate with the best log gets no vote."""
    requests = _requests(stall)
    candidate = max(requests, key=_log_of).sender
    refusals = [
        ballot
        for ballot in stall.ballots
        if ballot.request.sender == candidate and not fields(ballot.reply).vote_granted
    ]
    if not refusals:
        asked = [request for request in requests if request.sender == candidate]
        text = f"{candidate} asked for a vote {count(len(asked), 'time')}, and got no answer"
        return Cause("votes-unanswered", text, [asked[0], asked[-1]], asked[-1].receiver)

    voter = refusals[-1].reply.sender
    refusals = [ballot for ballot in refusals if ballot.reply.sender == voter]
    messages: list[Message | None] = [*refusals[0], *refusals[-1]]
    refused = f"{voter} refused {candidate} its vote {count(len(refusals), 'time')}"
    own_requests = [request for request in requests if request.sender == voter]
    if not own_requests and any(reply.body.term > request.body.term for request, reply in refusals[1:]):
        text = f"{refused}; the term of {voter} rises too, but none of its requests reached the running {candidate}"
        if refusals[-1].reply.body.term > refusals[0].reply.body.term:
            return Cause("peer-neglected", text, messages, voter)
    if not own_requests:
        has_better_log = stall.state.reached[voter] > fields(refusals[-1].request).last_log_index
        reason = ", rightly, since its own log is ahead" if has_better_log else ""
        return Cause(
            "winner-never-stands",
            f"{refused}{reason}, but no RequestVote of {voter} was seen",
            messages,
            voter,
        )

    messages.append(own_requests[-1])
    if all(reply.body.term > request.body.term for request, reply in refusals):
        return Cause("term-ignored", f"{refused}, each time because its own term was later", messages)
    own_terms = {
        request.body.term
        for request in stall.sent(RequestVote, voter, since_ns=0)
        if not fields(request).is_pre_vote
    }
    if all(request.body.term in own_terms and not fields(request).is_pre_vote for request, _ in refusals):
        return Cause("split-votes", f"{refused}, because both stood in each of these terms", messages)
    return Cause(
        "vote-refused", f"{refused}, although the log of {candidate} is at least as up to date", messages
    )


def _requests(stall: Stall) -> list[Message]:
    return [
        request
        for request in stall.sent(RequestVote)
        if request.sender in stall.present and request.receiver in stall.present
    ]


def _log_of(request: Message) -> tuple[int, int]:
    return fields(request).last_log_term, fields(request).last_log_index
