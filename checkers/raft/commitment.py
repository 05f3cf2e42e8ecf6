"""Commitment and leader completeness (Raft, §5.4).

This file passes the event logs to the rules in guarantees.py. An `append` event shows that an entry is on a node's
disk: nodes write it after the fsync and before they acknowledge the entry.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.guarantees import BrokenRule, Commit, Commits
from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, name_event

NAME = "leader-completeness"
Event = dict[str, Any]


def leader_completeness(history: History) -> Verdict:
    """Check that each committed entry was on a majority's disks, and in the log of every later leader."""
    gaps = events.gaps(history)
    timeline = events.timeline(history)
    commits: Commits[Event] = Commits(events.nodes(history))
    anomalies = _check_commits(timeline, commits)
    incomplete_leaders, elections = _check_new_leaders(timeline, commits)
    return conclude(
        NAME,
        f"every entry committed in {count(len(commits.highest), 'term')} was on a majority's disks and in every later"
        " leader's log",
        # If the event logs have gaps, nothing is reported: a missing `append` event may show that an entry was on disk.
        anomalies=[] if gaps else anomalies + incomplete_leaders,
        unknown=gaps,
        vacuous=[] if commits.highest else ["no leader ever committed an entry"],
        evidence={"terms_with_commits": len(commits.highest), "elections": elections},
    )


def _check_commits(timeline: list[Event], commits: Commits[Event]) -> list[Anomaly]:
    """Pass each commit of a leader to `commits`, and return the anomalies."""
    logs: dict[str, NodeLog] = defaultdict(NodeLog)
    # {(index, term): the nodes that have had this entry on disk}
    held_by: dict[tuple[int, int], set[str]] = defaultdict(set)
    anomalies: list[Anomaly] = []
    for event in timeline:
        node = event["node"]
        kind = event["event"]
        logs[node].take(event)
        if kind == "append":
            for index, term, _, _ in event["entries"]:
                held_by[index, term].add(node)
        elif kind == "commit" and event["role"] == "leader":
            index = event["index"]
            entry_term = logs[node].term(index)
            if entry_term is None:
                # The leader has no `append` event for this index yet, since followers may sync an entry before the
                # leader does. Only a new entry can be missing from the leader's disk, so it has the leader's term.
                entry_term = event["term"]
            commit = Commit(index, entry_term, event["term"], event)
            if broken := commits.counted(commit):
                anomalies.append(_anomaly(broken, event))
            if broken := commits.committed(commit, held_by[index, entry_term]):
                anomalies.append(_anomaly(broken, event))
    return anomalies


def _check_new_leaders(timeline: list[Event], commits: Commits[Event]) -> tuple[list[Anomaly], int]:
    """Pass each election to `commits`. Return the anomalies, and the number of elections."""
    logs: dict[str, NodeLog] = defaultdict(NodeLog)
    anomalies = []
    elections = 0
    for event in timeline:
        log = logs[event["node"]]
        log.take(event)
        if event["event"] != "role" or event["role"] != "leader":
            continue
        elections += 1
        # The term of the snapshot's last entry is still known.
        if broken := commits.elected(event["term"], log.term, log.base_index - 1):
            anomalies.append(_anomaly(broken, event))
    return anomalies, elections


def _anomaly(broken: BrokenRule[Event], event: Event) -> Anomaly:
    shown_events = (event,) if broken.proof is event else (broken.proof, event)
    return Anomaly(broken.kind, f"{name_event(event)} {broken.text}", (), shown_events, event["time_ns"])
