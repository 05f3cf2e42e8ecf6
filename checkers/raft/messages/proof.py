"""Turns a violation and the messages that prove it into an anomaly."""

from __future__ import annotations

from typing import Any

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    Body,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.checkers.raft.messages.reigns import last_index
from crosswind.checkers.verdict import Anomaly

# The kind of an anomaly's event that stands for a message.
MESSAGE = "message"


def violation(kind: str, text: str, *proof: Message | None) -> Anomaly:
    """Return an anomaly that has the time of the last message of its proof."""
    events = as_events(*proof)
    return Anomaly(kind, text, (), events, events[-1]["time_ns"])


def as_events(*proof: Message | None) -> tuple[dict[str, Any], ...]:
    """Return messages as an anomaly's events. These never tell what an entry holds, which may be a secret."""
    messages = {id(message): message for message in proof if message}
    return tuple(
        {
            "event": MESSAGE,
            "time_ns": message.seen_ns,
            "node": message.sender,
            "to": message.receiver,
            "call": type(message.body).__name__,
            "text": _describe(message.body),
        }
        for message in sorted(messages.values(), key=lambda message: message.seen_ns)
    )


def messages_of(anomaly: Anomaly) -> list[dict[str, Any]]:
    """Return the messages that prove an anomaly, in order of time."""
    return [event for event in anomaly.events if event.get("event") == MESSAGE]


def _describe(body: Body) -> str:
    """Describe a message. 7@2 is the entry with index 7 and term 2."""
    match body:
        case RequestVote():
            call = "PreVote" if body.is_pre_vote else "RequestVote"
            return f"{call} term={body.term} last={body.last_log_index}@{body.last_log_term}"
        case RequestVoteReply():
            return f"vote {'granted' if body.vote_granted else 'refused'}, term={body.term}"
        case AppendEntries():
            previous = f"{body.prev_log_index}@{body.prev_log_term}"
            return f"AppendEntries term={body.term} prev={previous} [{_entries(body)}] commit={body.leader_commit}"
        case AppendEntriesReply():
            index = body.match_index or body.reported_index
            match_index = f" match={index}" if index else ""
            return f"append {'accepted' if body.success else 'refused'}, term={body.term}{match_index}"
        case InstallSnapshot():
            return (
                f"InstallSnapshot term={body.term} last={body.last_included_index}@{body.last_included_term}"
            )
    request = "heartbeat" if isinstance(body, HeartbeatReply) else "snapshot"
    return f"{request} answered, term={body.term}"


def _entries(request: AppendEntries) -> str:
    if not request.entries:
        return ""
    first = f"{request.prev_log_index + 1}@{request.entries[0].term}"
    if len(request.entries) == 1:
        return first
    return f"{first}..{last_index(request)}@{request.entries[-1].term}"
