"""The messages of a stall, as the patterns ask for them."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from types import UnionType
from typing import Any, NamedTuple

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    Body,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind._raft_replication import Replication
from crosswind.checkers.raft.messages.recording import Recording

# A cluster first reacts to its fault, and only then shows what it is stuck in. Patterns skip this share of a stall.
_REACTION_SHARE = 1 / 3
# A pattern needs so many repetitions.
AGAIN_AND_AGAIN = 3


class Exchange(NamedTuple):
    """A request and its reply."""

    request: Message
    reply: Message


class Stall:
    """A time without progress.

    present:   the voters that ran, and were not cut off
    steady_ns: when the cluster had had time to react
    state:     what all messages up to the stall's end show
    """

    def __init__(self, recording: Recording, present: Sequence[str], start_ns: int, end_ns: int) -> None:
        self.present = present
        self.absent = [node for node in recording.setup.voters if node not in present]
        self.majority = len(recording.setup.voters) // 2 + 1
        self.start_ns = start_ns
        self.steady_ns = start_ns + int(_REACTION_SHARE * (end_ns - start_ns))
        self.end_ns = end_ns
        self._pairs = [pair for pair in recording.with_pre_votes if pair[0].seen_ns < end_ns]
        self.state = Replication()
        for message, _ in self._pairs:
            self.state.add(message)

    def sent(
        self,
        kind: type | UnionType = Body,
        sender: str | None = None,
        to: str | None = None,
        *,
        since_ns: int | None = None,
    ) -> list[Message]:
        """Return such messages, by default those since `steady_ns`."""
        since_ns = self.steady_ns if since_ns is None else since_ns
        return [
            message
            for message, _ in self._pairs
            if message.seen_ns >= since_ns
            and isinstance(message.body, kind)
            and sender in (None, message.sender)
            and to in (None, message.receiver)
        ]

    def last(
        self, kind: type | UnionType = Body, sender: str | None = None, to: str | None = None
    ) -> Message | None:
        """Return the last such message, even if it was sent before the stall."""
        messages = self.sent(kind, sender, to, since_ns=0)
        return messages[-1] if messages else None

    @cached_property
    def leader(self) -> str | None:
        """Return the present node that has led last, unless it has given up its term."""
        leader = self.state.leader
        if leader not in self.present:
            return None
        # A candidate's term may depose a leader again and again, between which it still shows what it does wrong.
        if self.sent(AppendEntries | InstallSnapshot, leader):
            return leader
        last_message = self.last(sender=leader)
        if last_message is None or isinstance(last_message.body, RequestVote):
            return None
        return leader if last_message.body.term <= self.state.term else None

    @cached_property
    def appends(self) -> list[Exchange]:
        """Return the answered AppendEntries among the present nodes since `steady_ns`."""
        return self._exchanges(AppendEntries, AppendEntriesReply)

    @cached_property
    def ballots(self) -> list[Exchange]:
        """Return the answered requests for votes and pre-votes, likewise."""
        return self._exchanges(RequestVote, RequestVoteReply)

    def _exchanges(self, request_type: type, reply_type: type) -> list[Exchange]:
        """Pair a reply whose request is not known with the last one on its link. That is good enough for a hint."""
        exchanges = []
        last_requests: dict[tuple[str, str], Message] = {}
        for message, known_request in self._pairs:
            if message.sender not in self.present or message.receiver not in self.present:
                continue
            if isinstance(message.body, request_type) and not is_bare_heartbeat(message):
                last_requests[message.sender, message.receiver] = message
            elif isinstance(message.body, reply_type) and message.seen_ns >= self.steady_ns:
                request = known_request or last_requests.get((message.receiver, message.sender))
                if request:
                    exchanges.append(Exchange(request, message))
        return exchanges


def fields(message: Message) -> Any:
    """Return the body of a message whose kind the caller has chosen."""
    return message.body


def is_bare_heartbeat(message: Message) -> bool:
    """Return whether a request names no entry at all. Its reply tells nothing of the log, and may not be recorded."""
    body = message.body
    return isinstance(body, AppendEntries) and not body.entries and body.prev_log_index <= 0
