"""Commitment and leader completeness (Raft, §5.4).

A leader commits only entries of its own term that a majority of nodes has on disk, and every later leader has
all committed entries. An `append` event shows that an entry is on a node's disk: nodes write it after the
fsync and before they acknowledge the entry.
"""

from __future__ import annotations

from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed, name_event

NAME = "leader-completeness"
Event = dict[str, Any]


def leader_completeness(history: History) -> Verdict:
    gaps = events.gaps(history)
    timeline = events.timeline(history)
    anomalies, ledger = _commits(timeline, events.nodes(history))
    missing, elections = _missing(timeline, ledger)
    return conclude(
        NAME,
        f"every entry committed in {count(len(ledger), 'term')} was on a majority's disks and in every later"
        " leader's log",
        # A missing event may be the append that would show that an entry was on disk.
        anomalies=[] if gaps else anomalies + missing,
        unknown=gaps,
        vacuous=[] if ledger else ["no leader ever committed an entry"],
        evidence={"terms_with_commits": len(ledger), "elections": elections},
    )


def _commits(
    timeline: list[Event], nodes: list[str]
) -> tuple[list[Anomaly], dict[int, tuple[int, int, Event]]]:
    """Check that leaders committed only entries of their own term that a majority had on disk.

    Return the anomalies, and a dict {leader's term: (index, entry's term, event)} with the highest entry that each
    leader committed. The key is the leader's term, because the leaders of all later terms must have the entry.
    """
    logs = {node: NodeLog() for node in nodes}
    held_by: dict[tuple[int, int], set[str]] = {}
    ledger: dict[int, tuple[int, int, Event]] = {}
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
            # A majority of followers may have it on disk before the leader does.
            entry_term = logs[node].term(index)
            entry_term = term if entry_term is None else entry_term
            if entry_term != term:
                message = (
                    f"{name_event(event)} led term {term} and committed index {index}, an entry of term"
                    f" {entry_term}, by counting replicas; a leader may do that only for entries of its own"
                    " term (Raft, §5.4.2)"
                )
                anomalies.append(Anomaly("committed-old-term", message, (), (event,), event["time_ns"]))
            holders = held_by.get((index, entry_term), set())
            if len(holders) <= len(nodes) // 2:
                message = (
                    f"{name_event(event)} committed index {index} (term {entry_term}) while only"
                    f" {len(holders)} of {len(nodes)} nodes had it on disk"
                    f" ({listed(sorted(holders)) or 'none'}); a commit needs a majority"
                )
                anomalies.append(Anomaly("commit-without-majority", message, (), (event,), event["time_ns"]))
            if term not in ledger or ledger[term][0] < index:
                ledger[term] = (index, entry_term, event)
    return anomalies, ledger


def _missing(timeline: list[Event], ledger: dict[int, tuple[int, int, Event]]) -> tuple[list[Anomaly], int]:
    """Find new leaders that lack an entry committed in an earlier term.

    Return the anomalies and the number of elections.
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
        for term, (index, entry_term, commit) in sorted(ledger.items()):
            if term >= event["term"] or index < log.base_index or log.term(index) == entry_term:
                continue
            has = log.term(index)
            message = (
                f"{name_event(event)} became leader of term {event['term']} without index {index} (term"
                f" {entry_term}), which {name_event(commit)} had committed in term {term}; its log has"
                f" {'no entry' if has is None else f'an entry of term {has}'} there"
            )
            anomalies.append(Anomaly("leader-incomplete", message, (), (commit, event), event["time_ns"]))
            break
    return anomalies, elections
