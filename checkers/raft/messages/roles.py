"""The roles and terms that the nodes' messages show, for charts."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    RequestVote,
)

# A sign that only repeats the one before it is kept this often. It still shows that a node is up again.
_REPEAT_NS = 100_000_000


class Sign(NamedTuple):
    """What one message shows of its sender. `role` is None if a node of any role may have sent it."""

    time_ns: int
    term: int
    role: str | None


def signs_by_node(messages: Iterable[tuple[Message, Message | None]]) -> dict[str, list[Sign]]:
    """Return each node's signs in order of time. Each message comes with its request, if it has one."""
    signs: dict[str, list[Sign]] = {}
    for message, request in messages:
        body = message.body
        term = body.term
        role = None
        if isinstance(body, (AppendEntries, InstallSnapshot)):
            role = "leader"
        elif isinstance(body, RequestVote):
            role = "candidate"
        elif isinstance(body, (AppendEntriesReply, HeartbeatReply)) and body.success:
            role = "follower"
            term = (request or message).body.term
        earlier = signs.setdefault(message.sender, [])
        is_repeat = (
            earlier and earlier[-1][1:] == (term, role) and message.seen_ns < earlier[-1].time_ns + _REPEAT_NS
        )
        if term and not is_repeat:
            earlier.append(Sign(message.seen_ns, term, role))
    return signs
