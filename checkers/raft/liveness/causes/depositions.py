"""The patterns in which leaders are elected, and soon lose their terms."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

from crosswind._raft_messages import AppendEntries, InstallSnapshot, Message, RequestVote
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.raft.liveness.causes.stall import AGAIN_AND_AGAIN, Stall, fields

# No usual election timeout is shorter. A node that stands sooner after a request has not reset its timer for it.
_MIN_TIMEOUT_NS = 100_000_000
_NS_PER_MS = 1_000_000


def leaders_change(stall: Stall) -> Cause | None:
    """Find a stall in which one leader follows the other."""
    leaders = {
        request.body.term: request.sender
        for request in stall.sent(AppendEntries)
        if request.sender in stall.present
    }
    if len(leaders) < AGAIN_AND_AGAIN:
        return None
    requests = [
        request
        for request in stall.sent(RequestVote)
        if request.sender in stall.present and not fields(request).is_pre_vote
    ]
    depositions = []
    for term, leader in sorted(leaders.items())[:AGAIN_AND_AGAIN]:
        if candidacy := next((request for request in requests if request.body.term > term), None):
            depositions.append((leader, candidacy))
    return most_common(stall, depositions)


def most_common(stall: Stall, depositions: Sequence[tuple[str, Message]]) -> Cause | None:
    """Return the most common cause of these elections. Each is the old leader, and the first request for a vote."""
    causes = [_explain(stall, leader, candidacy) for leader, candidacy in depositions]
    counts = Counter(cause.pattern for cause in causes)
    return max(causes, key=lambda cause: counts[cause.pattern], default=None)


def _explain(stall: Stall, leader: str, candidacy: Message) -> Cause:
    node = candidacy.sender
    requests = stall.sent(AppendEntries | InstallSnapshot, leader, since_ns=0)
    requests = [request for request in requests if request.seen_ns < candidacy.seen_ns]
    requests = [request for request in requests if request.body.term == requests[-1].body.term]
    if node == leader:
        return Cause(
            "leader-stands", f"{leader} led, and then stood for election itself", [*requests[-2:], candidacy]
        )

    heard = [request for request in requests if request.receiver == node]
    if not heard:
        text = f"{node} stood for election, because the leader {leader} had sent it nothing in that term"
        return Cause("late-heartbeats", text, [*requests[-1:], candidacy], leader)
    silence_ns = candidacy.seen_ns - heard[-1].seen_ns
    max_interval_ns = max((later.seen_ns - earlier.seen_ns for earlier, later in pairwise(heard)), default=0)
    if silence_ns < max(_MIN_TIMEOUT_NS, 0.7 * max_interval_ns):
        text = f"{node} stood for election only {silence_ns // _NS_PER_MS} ms after a request of the leader {leader}"
        return Cause("timer-not-reset", text, [*heard[-3:], candidacy])
    text = f"{node} stood for election after the leader {leader} had sent it nothing for {silence_ns // _NS_PER_MS} ms"
    return Cause("late-heartbeats", text, [*heard[-3:], requests[-1], candidacy], leader)
