"""Reads a recording without trusting `in_order`, which is only the user's claim.

In a round of several requests on one stream, each reply answers one of those before it, and no request gets two.
Nothing more is known. So there are two readings, and a rule judges the one that is kinder to the system:

    proven    has only the replies that hold in any order. A rule that holds a node to its word needs this one
    possible  has each acceptance that may have been given. A rule that counts a majority needs this one
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    Body,
    Line,
    Message,
    OrderedReply,
    Request,
    RequestVote,
    RequestVoteReply,
)
from crosswind.checkers.raft.messages.reigns import last_index

# If replies are lost, ever more requests seem to wait. Comparing more of them costs time, and proves next to nothing.
_MAX_COMPARED = 256


class _Reply(NamedTuple):
    """A reply of a round.

    message:       None if it was not read as Raft's
    request_count: how many of the round's requests were seen before it
    """

    line: OrderedReply
    message: Message | None
    request_count: int


@dataclass
class _Round:
    """The requests of a round in their order, with None for one that is not Raft's, and its replies."""

    requests: list[Message | None] = field(default_factory=list)
    replies: list[_Reply] = field(default_factory=list)


class Readings:
    """The two readings of a recording's lines."""

    def __init__(self, lines: Sequence[Line]) -> None:
        # {(connection, call, whether it is the request): the message}
        messages: dict[tuple[int, int | None, bool], Message] = {
            (line.connection, line.call, isinstance(line.body, Request)): line
            for line in lines
            if isinstance(line, Message) and line.call is not None
        }
        self._rounds: dict[int, _Round] = defaultdict(_Round)
        assumed_ids = set()
        for line in lines:
            if isinstance(line, OrderedReply):
                round_ = self._rounds[line.round]
                round_.requests += [messages.get((line.connection, call, True)) for call in line.new_calls]
                reply = messages.get((line.connection, line.call, False))
                round_.replies.append(_Reply(line, reply, len(round_.requests)))
                assumed_ids.add(id(reply))
        self._certain = [
            line for line in lines if id(line) not in assumed_ids and not isinstance(line, OrderedReply)
        ]

    def proven(self) -> list[Line]:
        return [*self._certain, *(reply for round_ in self._rounds.values() for reply in _proven(round_))]

    def possible(self) -> list[Line]:
        return [*self._certain, *(reply for round_ in self._rounds.values() for reply in _possible(round_))]


def _proven(round_: _Round) -> list[Message]:
    by_call = {reply.call: reply for reply in _of_unanimous_round(round_)}
    # Counting proves an acceptance sooner than the round's end does.
    by_call.update((reply.call, reply) for reply in _by_counting(round_))
    return list(by_call.values())


def _by_counting(round_: _Round) -> Iterator[Message]:
    """Yield each acceptance with the least that it can stand for.

    The first n acceptances answer n requests, so one of them answers the nth request or a later one. If all of these
    ask for at least as much as the nth, the node has accepted that much.
    """
    requests = {request.call: request for request in round_.requests if request}
    ballots: list[Message | None] = []
    seen_count = 0
    accepted_count = 0
    granted_count = 0
    terms = set()
    for line, reply, request_count in round_.replies:
        ballots += filter(_is_ballot, round_.requests[seen_count:request_count])
        seen_count = request_count
        if reply is None or not _accepts(reply.body) or _is_bare_heartbeat(requests.get(reply.call)):
            continue
        accepted_count += 1
        terms.add(reply.body.term)
        if line.is_vote:
            granted_count += 1
            rivals = ballots[granted_count - 1 : granted_count + _MAX_COMPARED]
        else:
            rivals = round_.requests[accepted_count - 1 : min(request_count, accepted_count + _MAX_COMPARED)]

        least = rivals[0] if 0 < len(rivals) <= _MAX_COMPARED else None
        if least is None or _is_ballot(least) != isinstance(reply.body, RequestVoteReply):
            continue
        has_certain_term = len(terms) == 1 or reply.body.term == least.body.term
        if has_certain_term and all(_asks_at_least(rival, least) for rival in rivals):
            yield replace(reply, call=least.call, body=_with_own_index(reply.body, line))


def _of_unanimous_round(round_: _Round) -> Iterator[Message]:
    """Yield the replies of a round in which every request got the same answer. That is known only at its end."""
    requests = [request for request in round_.requests if request and not _is_bare_heartbeat(request)]
    replies = [(line, reply) for line, reply, _ in round_.replies if reply]
    # The replies that are plainly not Raft's account for as many other requests.
    other_count = sum(line.is_other and line.call is None for line, _, _ in round_.replies)
    if not len(round_.requests) - other_count == len(requests) == len(replies):
        return
    has_one_term = len({reply.body.term for _, reply in replies}) == 1
    outcomes = {_accepts(reply.body) for _, reply in replies}
    # A yes that is read as the reply to another kind of request may look like a no.
    are_refused = outcomes == {False} and has_one_term and len({type(it.body) for it in requests}) == 1
    if outcomes != {True} and not are_refused:
        return
    end_ns = round_.replies[-1].line.time_ns
    terms = {request.call: request.body.term for request in requests}
    for line, reply in replies:
        if has_one_term or reply.body.term == terms.get(reply.call):
            yield replace(reply, seen_ns=end_ns, body=_with_own_index(reply.body, line))


def _possible(round_: _Round) -> Iterator[Message]:
    """Yield an acceptance of each request, at the time of the first reply that may be one.

    A follower's other replies stay, without their requests.
    """
    ballots: list[Message] = []
    appends: list[Message] = []
    # {term: one of its AppendEntries}
    reigns: dict[int, Message] = {}
    kinds: set[object] = set()
    seen_count = 0
    for line, reply, request_count in round_.replies:
        for request in round_.requests[seen_count:request_count]:
            kinds.add(type(request.body) if request and not _is_bare_heartbeat(request) else None)
            if request and isinstance(request.body, RequestVote):
                ballots.append(request)
            elif request and isinstance(request.body, AppendEntries):
                appends.append(request)
                reigns[request.body.term] = request
        seen_count = request_count
        if reply and not (_accepts(reply.body) or isinstance(reply.body, RequestVoteReply)):
            yield replace(reply, call=None)
        # A yes that is read as the reply to another kind of request may look like a no.
        if reply and not _accepts(reply.body) and (len(kinds) == 1 or line.is_vote):
            continue

        if line.is_vote is not False:
            yield from (_acceptance(request, line, request.call) for request in ballots)
            ballots.clear()
        if not line.is_vote:
            yield from (_acceptance(request, line, request.call) for request in appends)
            appends.clear()
            # The reply may also report entries that have come on another connection.
            yield from (_acceptance(request, line, None) for request in reigns.values())


def _acceptance(request: Message, line: OrderedReply, call: int | None) -> Message:
    term = request.body.term
    return Message(
        request.receiver,
        request.sender,
        line.time_ns,
        RequestVoteReply(term, True) if _is_ballot(request) else AppendEntriesReply(term, True),
        request.connection,
        call,
    )


def _asks_at_least(rival: Message | None, least: Message) -> bool:
    """Return whether a node that accepts `rival` promises all that it would by accepting `least`."""
    if rival is None or _is_bare_heartbeat(rival):
        return False
    if not (isinstance(rival.body, AppendEntries) and isinstance(least.body, AppendEntries)):
        return _is_ballot(least) and rival.body == least.body
    has_the_entries = bool(rival.body.entries) and last_index(rival.body) >= last_index(least.body)
    return rival.body.term == least.body.term and (has_the_entries or not least.body.entries)


def _with_own_index(body: Body, line: OrderedReply) -> Body:
    """Return a reply with the index that it names, whichever request it answers."""
    if not isinstance(body, AppendEntriesReply):
        return body
    return replace(body, match_index=line.match_index, reported_index=None)


def _accepts(body: Body) -> bool:
    if isinstance(body, RequestVoteReply):
        return body.vote_granted
    return isinstance(body, AppendEntriesReply) and body.success


def _is_ballot(request: Message | None) -> bool:
    return request is not None and isinstance(request.body, RequestVote)


def _is_bare_heartbeat(request: Message | None) -> bool:
    """Return whether a request may be a heartbeat of its own, whose reply is only a receipt."""
    body = request.body if request else None
    return isinstance(body, AppendEntries) and not (body.entries or body.prev_log_index or body.prev_log_term)
