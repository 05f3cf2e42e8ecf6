"""The elections and acknowledgements of a run. They come from its messages, or else from its nodes' event logs."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Literal, NamedTuple

from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    HeartbeatReply,
    InstallSnapshotReply,
    RequestVote,
)
from crosswind._raft_replication import Replication
from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.messages.recording import Recording, term_of

Act = Literal["stands", "leads", "follows"]


class Sign(NamedTuple):
    """One action of a node, with its progress at that time.

    reached:      the highest index that the node had shown by then
    commit_index: the highest index that was committed by then, at any node
    """

    time_ns: int
    node: str
    act: Act
    term: int
    reached: int
    commit_index: int


class Timeline(NamedTuple):
    """A run's signs in order of time. From `until_ns` on, some may be missing."""

    signs: Sequence[Sign]
    until_ns: int

    @classmethod
    def of(cls, history: History) -> Timeline:
        end_ns = history.facts["phases"]["end"]
        recording = history.raft
        if recording is None:
            return cls(list(_signs_in_events(history)), end_ns)
        if recording.setup.misfit:
            return cls([], 0)
        return cls(list(_signs_in_messages(recording.possible)), min(end_ns, recording.whole_until_ns))

    def between(self, start_ns: int, end_ns: int) -> Sequence[Sign]:
        time_of = attrgetter("time_ns")
        first = bisect_left(self.signs, start_ns, key=time_of)
        return self.signs[first : bisect_left(self.signs, min(end_ns, self.until_ns), key=time_of)]


def _signs_in_messages(recording: Recording) -> Iterator[Sign]:
    replication = Replication()
    for message, request in recording.messages:
        receiver = message.receiver
        earlier_reached = replication.reached[receiver]
        replication.add(message)
        if (
            reached := replication.reached[receiver]
        ) > earlier_reached:  # An earlier reply of that node counts now.
            yield Sign(
                message.seen_ns, receiver, "follows", replication.term, reached, replication.commit_index
            )

        act: Act
        term = term_of(message, request) or replication.term
        match message.body:
            case RequestVote():
                act = "stands"
            case AppendEntries():
                act = "leads"
            case AppendEntriesReply(term=own_term) | HeartbeatReply(term=own_term) if (
                own_term > replication.term
            ):
                # The node has stood behind a cut, where its requests were not seen.
                act = "stands"
                term = own_term
            case (
                AppendEntriesReply(success=True)
                | HeartbeatReply()
                | InstallSnapshotReply(success=True | None)
            ):
                act = "follows"
            case _:
                continue
        node = message.sender
        yield Sign(message.seen_ns, node, act, term, replication.reached[node], replication.commit_index)


def _signs_in_events(history: History) -> Iterator[Sign]:
    reached: Counter[str] = Counter()
    terms: Counter[str] = Counter()
    for event in events.timeline(history):
        node = event["node"]
        act: Act
        match event:
            case {"event": "role", "role": "candidate"}:
                act = "stands"
            case {"event": "role" | "commit", "role": "leader"}:
                act = "leads"
            case {"event": "commit"} | {"event": "snapshot", "restored": True}:
                act = "follows"
            case _:
                continue
        if event["event"] != "snapshot":  # A snapshot has the term of its last entry.
            terms[node] = event["term"]
        reached[node] = max(reached[node], event.get("index", 0))
        yield Sign(event["time_ns"], node, act, terms[node], reached[node], max(reached.values()))
