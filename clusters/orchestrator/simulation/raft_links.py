"""Keeps the simulated nodes' messages until a scenario (nemesis/raft/) releases them.

The simulated network has no connections, so this module adds those that real nodes have: one from each caller to each
server, and a second one for snapshots. A scenario then meets the same limits here as behind proxies.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Literal, NamedTuple

from crosswind import _raft_messages as recorded
from crosswind._raft_replication import Replication
from crosswind.system.orchestrator.raft import messages as raft

# Sends a message over the simulated network, and calls its argument when the message arrives.
Send = Callable[[Callable[[], None]], None]


class _Route(NamedTuple):
    caller: str
    server: str
    is_for_snapshots: bool


@dataclass(eq=False)
class Parcel:
    """One message on its way. nemesis/raft/ports.py describes the methods."""

    links: SimRaftLinks
    messages: Sequence[recorded.Message]
    send: Send
    state: Literal["waiting", "released", "delivered", "lost"] = "waiting"

    def release(self) -> None:
        if self.state == "waiting":
            self.state = "released"
            self.send(self._arrive)

    def reset_connection(self) -> None:
        self.links.reset(self.messages[0].connection)

    def disconnect_caller(self) -> None:
        self.links.forget(self.messages[0].connection)

    def disconnect_sender(self) -> None:
        self.disconnect_caller()

    def make_way(self, *, may_be_lost: bool) -> None:
        """Do nothing, because these nodes send their replies on other connections than their requests."""

    def _arrive(self) -> None:
        self.state = "delivered"


class SimRaftLinks:
    """Implements the protocol RaftLinks of nemesis/raft/ports.py.

    on_change: is called when interception has begun or ended
    """

    def __init__(
        self, voters: Sequence[str], now_ns: Callable[[], int], on_change: Callable[[], None]
    ) -> None:
        self.voters = voters
        self._now_ns = now_ns
        self._on_change = on_change
        self._on_parcel: Callable[[Parcel], None] | None = None
        self._parcels: list[Parcel] = []
        self._connections: dict[_Route, int] = {}
        self._numbers = count(1)
        # Only the tests of liveness pay for this.
        self.replication: Replication | None = None

    @property
    def is_intercepting(self) -> bool:
        return self._on_parcel is not None

    def follow(self) -> Replication:
        if self.replication is None:
            self.replication = Replication()
        return self.replication

    async def catch_up(self) -> None:
        """Do nothing, since each message is noted when it is sent."""

    def note(self, sender: str, receiver: str, message: raft.Message) -> None:
        """Take a message into the state that `follow` has returned."""
        self.follow().add(recorded.Message(sender, receiver, self._now_ns(), body_of(message)))

    async def intercept(self, on_parcel: Callable[[Parcel], None]) -> None:
        self._on_parcel = on_parcel
        self._on_change()

    async def stop_intercepting(self) -> None:
        self._on_parcel = None
        for parcel in self._parcels:
            parcel.release()
        self._parcels.clear()
        self._on_change()

    def add(self, sender: str, receiver: str, message: raft.Message, send: Send) -> None:
        """Take a message that a node sends while traffic is intercepted."""
        assert self._on_parcel is not None
        body = body_of(message)
        if isinstance(body, recorded.Request):
            route = _Route(sender, receiver, isinstance(body, recorded.InstallSnapshot))
        else:
            route = _Route(receiver, sender, False)
        if route not in self._connections:
            self._connections[route] = next(self._numbers)

        seen = recorded.Message(sender, receiver, self._now_ns(), body, self._connections[route])
        self._parcels.append(Parcel(self, [seen], send))
        self._on_parcel(self._parcels[-1])

    def note_crash(self, node: str) -> None:
        """End a node's connections. What it has sent is still on its way."""
        self._lose(lambda message: message.receiver == node)
        for route, connection in list(self._connections.items()):
            if node in (route.caller, route.server):
                self.forget(connection)

    def reset(self, connection: int) -> None:
        self._lose(lambda message: message.connection == connection)
        self.forget(connection)

    def forget(self, connection: int) -> None:
        """Make later messages take a new connection."""
        self._connections = {
            route: other for route, other in self._connections.items() if other != connection
        }

    def _lose(self, is_lost: Callable[[recorded.Message], bool]) -> None:
        for parcel in self._parcels:
            if parcel.state == "waiting" and is_lost(parcel.messages[0]):
                parcel.state = "lost"


def body_of(message: raft.Message) -> recorded.Body:
    """Return a node's message as a recording has it."""
    match message:
        case raft.RequestVote():
            return recorded.RequestVote(
                message.term, message.last_log_index, message.last_log_term, message.pre_vote
            )
        case raft.RequestVoteReply():
            return recorded.RequestVoteReply(message.term, message.vote_granted, message.pre_vote)
        case raft.AppendEntries():
            entries = tuple(
                recorded.Entry(entry.term, entry.digest, entry.index) for entry in message.entries
            )
            return recorded.AppendEntries(
                message.term, message.prev_log_index, message.prev_log_term, message.leader_commit, entries
            )
        case raft.AppendEntriesReply():
            return recorded.AppendEntriesReply(message.term, message.success, message.match_index)
        case raft.InstallSnapshot():
            return recorded.InstallSnapshot(message.term, message.snapshot.index, message.snapshot.term)
