"""Follows how many committed entries each node lacks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

from crosswind._raft_replication import Replication
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Recording


class Distances(NamedTuple):
    """Each node's distance from the commit index, in entries.

    samples: (a time, the distances of `nodes`), which hold until the next sample
    source:  what shows how far a node is, in words
    """

    nodes: Sequence[str]
    samples: list[tuple[int, list[int]]]
    source: str


def distances_of(history: History, interval_ns: int) -> Distances | None:
    """Return the distances, with at most about one sample for each interval; None if the run does not show them."""
    recording = history.raft
    nodes: Sequence[str]
    if recording and not recording.setup.misfit:
        nodes = recording.setup.voters
        samples = list(_by_messages(recording, interval_ns))
        source = "the highest index that each node has acknowledged"
    else:
        nodes = history.facts.get("nodes") or ()
        samples = list(_by_statuses(history, nodes, interval_ns))
        source = "the commit index that each node has reported"
    return Distances(nodes, samples, source) if samples and len(nodes) > 1 else None


def _by_messages(recording: Recording, interval_ns: int) -> Iterator[tuple[int, list[int]]]:
    replication = Replication()
    for _, pairs in groupby(recording.messages, lambda pair: pair[0].seen_ns // interval_ns):
        for message, _ in pairs:
            replication.add(message)
        if message.seen_ns > recording.whole_until_ns:
            return  # An acknowledgement may be missing.
        if commit_index := replication.commit_index:
            reached = (replication.reached[node] for node in recording.setup.voters)
            yield message.seen_ns, [max(0, commit_index - index) for index in reached]


def _by_statuses(history: History, nodes: Sequence[str], interval_ns: int) -> Iterator[tuple[int, list[int]]]:
    # A node that is down, or has just restarted, still has what it last reported.
    reached: Counter[str] = Counter()
    due_ns = 0
    statuses = (status for status in history.observations if isinstance(status.get("commit_index"), int))
    for time_ns, poll in groupby(statuses, itemgetter("time_ns")):
        for status in poll:
            node = str(status.get("node"))
            reached[node] = max(reached[node], status["commit_index"])
        if time_ns >= due_ns:
            due_ns = time_ns + interval_ns
            yield time_ns, [max(reached.values()) - reached[node] for node in nodes]
