"""Decides which of Raft's messages pass while a scenario runs, and remembers all that were sent.

It does only what a network can do to TCP. A message waits behind all earlier ones on its connection, and it is lost
only together with that connection.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Literal, get_args

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    Request,
    RequestVote,
    RequestVoteReply,
)
from crosswind.nemesis.raft.ports import Parcel

Kind = Literal[
    "pre-vote", "pre-vote-reply", "vote", "vote-reply", "append", "append-reply", "snapshot", "snapshot-reply"
]
KINDS: tuple[Kind, ...] = get_args(Kind)
# One node, several nodes, or None for any.
Nodes = str | Collection[str] | None


@dataclass(frozen=True, eq=False)
class Sent:
    """A message that a node has sent during a scenario.

    number:  counts the scenario's messages in the order in which they were seen
    request: the request that a reply answers; None if that is not known
    """

    number: int
    kind: Kind
    message: Message
    parcel: Parcel
    request: Sent | None = None

    @property
    def sender(self) -> str:
        return self.message.sender

    @property
    def receiver(self) -> str:
        return self.message.receiver

    @property
    def body(self) -> Any:
        """Return the message's fields, under the names of the paper's figure 2."""
        return self.message.body

    @property
    def term(self) -> int:
        """Return the term of a request. For a reply, return that of its request if that is known."""
        return (self.request or self).message.body.term

    @property
    def last_index(self) -> int | None:
        """Return the last index that an AppendEntries carries or follows, or that a reply acknowledges."""
        body = self.message.body
        if isinstance(body, AppendEntries):
            return body.prev_log_index + len(body.entries)
        if not isinstance(body, AppendEntriesReply) or not body.success:
            return None
        if body.match_index is None and self.request:
            return self.request.last_index
        return body.match_index

    def reaches(self, index: int) -> bool:
        """Return whether `last_index` is this index or a later one."""
        return self.last_index is not None and self.last_index >= index


@dataclass(frozen=True)
class Match:
    """Chooses messages. Without `kinds`, it chooses all kinds."""

    kinds: Collection[Kind] = ()
    sender: Nodes = None
    to: Nodes = None
    where: Callable[[Sent], object] | None = None

    def __post_init__(self) -> None:
        for kind in self.kinds:
            if kind not in KINDS:
                raise ValueError(f"{kind!r} is no kind of message; there are: {', '.join(KINDS)}")

    def fits(self, sent: Sent) -> bool:
        if self.kinds and sent.kind not in self.kinds:
            return False
        if not (_is_among(sent.sender, self.sender) and _is_among(sent.receiver, self.to)):
            return False
        return self.where is None or bool(self.where(sent))


class Fate(IntEnum):
    """A decision to pass, cut or hold a message. A parcel with several messages gets the greatest of theirs."""

    PASS = 0
    CUT = 1
    HOLD = 2


@dataclass(eq=False)
class _Waiting:
    parcel: Parcel
    messages: list[Sent]
    fate: Fate


class Traffic:
    """The messages of one attempt at a scenario.

    on_message: is called after each parcel
    sent:       all messages so far
    kept_count: how many parcels have been held or cut
    """

    def __init__(self, voters: Collection[str], on_message: Callable[[], None]) -> None:
        self.sent: list[Sent] = []
        self.kept_count = 0
        self._voters = voters
        self._on_message = on_message
        # The last rule that fits a message decides.
        self._rules: list[tuple[Match, Fate]] = []
        # {connection: the parcels that wait on it in either direction, oldest first}
        self._waiting: dict[int, list[_Waiting]] = {}
        self._requests: dict[tuple[int, int | None], Sent] = {}

    def add(self, parcel: Parcel) -> None:
        """Decide on a new parcel. Those of learners always pass."""
        first = parcel.messages[0]
        if first.sender not in self._voters or first.receiver not in self._voters:
            parcel.release()
            return
        messages = [self._note(message, parcel) for message in parcel.messages]
        fate = max(map(self._fate_of, messages))
        if fate != Fate.PASS:
            self.kept_count += 1
            parcel.make_way(may_be_lost=fate == Fate.CUT)
        self._waiting.setdefault(first.connection, []).append(_Waiting(parcel, messages, fate))
        self._advance(first.connection)
        self._on_message()

    def add_rule(self, match: Match, fate: Fate) -> None:
        """Decide the fate of later messages. A rule that lets messages pass also ends the wait of earlier ones."""
        self._rules.append((match, fate))
        if fate != Fate.PASS:
            return
        for connection, queue in list(self._waiting.items()):
            freed = [waiting for waiting in queue if all(map(match.fits, waiting.messages))]
            for waiting in freed:
                if waiting.fate == Fate.HOLD:
                    waiting.fate = Fate.PASS
            # The sender of a message that was cut may still wait for its reply, and would not send another.
            self._advance(connection, is_needed=any(waiting.fate == Fate.CUT for waiting in freed))

    def deliver(self, sent: Sent) -> None:
        """Release a message, after all that wait before it on its connection."""
        connection = sent.message.connection
        for waiting in self._waiting.get(connection, ()):
            first = waiting.messages[0]
            if first.sender == sent.sender and first.number <= sent.number:
                waiting.fate = Fate.PASS
        self._advance(connection)

    def _note(self, message: Message, parcel: Parcel) -> Sent:
        call = (message.connection, message.call)
        is_request = isinstance(message.body, Request)
        request = None if is_request else self._requests.get(call)
        sent = Sent(len(self.sent), _kind_of(message, request), message, parcel, request)
        if is_request and message.call is not None:
            self._requests[call] = sent
        self.sent.append(sent)
        return sent

    def _fate_of(self, sent: Sent) -> Fate:
        return next((fate for match, fate in reversed(self._rules) if match.fits(sent)), Fate.PASS)

    def _advance(self, connection: int, *, is_needed: bool = False) -> None:
        """Release the parcels that may pass, in order. Reset the connection if only cut messages are in the way.

        is_needed: whether to reset it even if no message is stuck behind those
        """
        remaining = []
        blocked_senders = []
        for waiting in self._waiting.pop(connection, ()):
            sender = waiting.messages[0].sender
            if waiting.parcel.state != "waiting":
                continue
            if waiting.fate == Fate.PASS and sender not in blocked_senders:
                waiting.parcel.release()
            else:
                remaining.append(waiting)
                blocked_senders.append(sender)

        fates = {waiting.fate for waiting in remaining}
        is_in_the_way = Fate.CUT in fates and (is_needed or Fate.PASS in fates)
        if is_in_the_way and Fate.HOLD not in fates:
            remaining[0].parcel.reset_connection()
        elif remaining:
            self._waiting[connection] = remaining


def _kind_of(message: Message, request: Sent | None) -> Kind:
    match message.body:
        case RequestVote(is_pre_vote=is_pre_vote):
            return "pre-vote" if is_pre_vote else "vote"
        case RequestVoteReply(is_pre_vote=is_pre_vote):
            answers_pre_vote = request.kind == "pre-vote" if request else is_pre_vote
            return "pre-vote-reply" if answers_pre_vote else "vote-reply"
        case AppendEntries():
            return "append"
        case AppendEntriesReply() | HeartbeatReply():
            return "append-reply"
        case InstallSnapshot():
            return "snapshot"
        case InstallSnapshotReply():
            return "snapshot-reply"


def _is_among(node: str, nodes: Nodes) -> bool:
    if nodes is None:
        return True
    return node == nodes if isinstance(nodes, str) else node in nodes
