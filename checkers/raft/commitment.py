"""Commitment and leader completeness (Raft, §5.4).

A leader commits only entries of its own term that a majority of nodes has on disk, and every later leader has
all committed entries. An `append` event shows that an entry is on a node's disk: nodes write it after the
fsync and before they acknowledge the entry.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.guarantees import majority_of
from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed, name_event

NAME = "leader-completeness"
Event = dict[str, Any]


class _Commit(NamedTuple):
    """An entry that a leader committed, and the event that shows the commit."""

    entry_index: int
    entry_term: int
    event: Event


def leader_completeness(history: History) -> Verdict:
    """Check that each committed entry was on a majority's disks, and in the log of every later leader."""
    gaps = events.gaps(history)
    timeline = events.timeline(history)
    anomalies, highest_commits = _check_commits(timeline, events.nodes(history))
    incomplete_leaders, elections = _check_new_leaders(timeline, highest_commits)
    return conclude(
        NAME,
        f"every entry committed in {count(len(highest_commits), 'term')} was on a majority's disks and in every later"
        " leader's log",
        # If the event logs have gaps, nothing is reported: a missing `append` event may show that an entry was on disk.
        anomalies=[] if gaps else anomalies + incomplete_leaders,
        unknown=gaps,
        vacuous=[] if highest_commits else ["no leader ever committed an entry"],
        evidence={"terms_with_commits": len(highest_commits), "elections": elections},
    )


def _check_commits(timeline: list[Event], nodes: list[str]) -> tuple[list[Anomaly], dict[int, _Commit]]:
    """Check that leaders committed only entries of their own term that a majority had on disk.

    Return the anomalies, and a dict {leader's term: the highest entry that this leader committed}.
    The key is the leader's term, because the leaders of all later terms must have the entry.
    """
    logs = {node: NodeLog() for node in nodes}
    # {(index, term): the nodes that have had this entry on disk}
    held_by: dict[tuple[int, int], set[str]] = {}
    highest_commits: dict[int, _Commit] = {}
    anomalies: list[Anomaly] = []
    for event in timeline:
        node = event["node"]
        kind = event["event"]
        logs[node].take(event)
        if kind == "append":
            for index, term, _, _ in event["entries"]:
                held_by.setdefault((index, term), set()).add(node)
        elif kind == "commit" and event["role"] == "leader":
            index = event["index"]
            term = event["term"]
            entry_term = logs[node].term(index)
            if entry_term is None:
                # The leader has no `append` event for this index yet, since followers may sync an entry before the
                # leader does. Only a new entry can be missing from the leader's disk, so it has the leader's term.
                entry_term = term
            if entry_term != term:
                message = (
                    f"{name_event(event)} led term {term} and committed index {index}, an entry of term"
                    f" {entry_term}, by counting replicas; a leader may do that only for entries of its own"
                    " term (Raft, §5.4.2)"
                )
                anomalies.append(Anomaly("committed-old-term", message, (), (event,), event["time_ns"]))

            holders = held_by.get((index, entry_term), set())
            if len(holders) < majority_of(nodes):
                message = (
                    f"{name_event(event)} committed index {index} (term {entry_term}) while only"
                    f" {len(holders)} of {len(nodes)} nodes had it on disk"
                    f" ({listed(sorted(holders)) or 'none'}); a commit needs a majority"
                )
                anomalies.append(Anomaly("commit-without-majority", message, (), (event,), event["time_ns"]))

            if term not in highest_commits or highest_commits[term].entry_index < index:
                highest_commits[term] = _Commit(index, entry_term, event)
    return anomalies, highest_commits


def _check_new_leaders(
    timeline: list[Event], highest_commits: dict[int, _Commit]
) -> tuple[list[Anomaly], int]:
    """Find new leaders that lack an entry committed in an earlier term.

    highest_commits: {term: the highest entry that the leader of that term committed}

    Return the anomalies, at most one for each election, and the number of elections.
    """
    logs: dict[str, NodeLog] = {}
    anomalies = []
    elections = 0
    for event in timeline:
        log = logs.setdefault(event["node"], NodeLog())
        log.take(event)
        if event["event"] != "role" or event["role"] != "leader":
            continue
        elections += 1
        for term, (index, entry_term, commit) in sorted(highest_commits.items()):
            has_entry = index < log.base_index or log.term(index) == entry_term  # in its snapshot or its log
            if term >= event["term"] or has_entry:
                continue
            held_term = log.term(index)
            held_entry = "no entry" if held_term is None else f"an entry of term {held_term}"
            message = (
                f"{name_event(event)} became leader of term {event['term']} without index {index} (term"
                f" {entry_term}), which {name_event(commit)} had committed in term {term}; its log has"
                f" {held_entry} there"
            )
            anomalies.append(Anomaly("leader-incomplete", message, (), (commit, event), event["time_ns"]))
            break
    return anomalies, elections
