"""Counts the hard situations that a run of the orchestrator has reached, such as a truncated log.

Most of Raft's code runs only in these situations. A pass says nothing about those that did not occur.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.answers import worker_states
from crosswind.checkers.raft.events import Event
from crosswind.checkers.verdict import Verdict

# {a situation: how often it occurred}. One that could have occurred, but did not, has the count 0.
Situations = dict[str, int]


def situations(history: History, verdicts: Iterable[Verdict] = ()) -> Situations:
    """Count the situations of a run. Return {} if its nodes keep no event logs.

    verdicts: those of the run. A checker adds situations of its own under the key "situations" of its evidence
    """
    if not history.events:
        return {}
    timeline = events.timeline(history)
    candidates = Counter(event["term"] for event in timeline if _stands_for_election(event))
    outcomes = Counter(event["outcome"] for event in _first_applies(timeline))
    snapshots = Counter(event["restored"] for event in timeline if event["event"] == "snapshot")
    boots = [boot for node_boots in history.events.values() for boot in node_boots]
    restarts_from_snapshot = sum(events.recovered_snapshot(boot) is not None for boot in boots)

    counts = {
        "an election with two candidates": sum(number > 1 for number in candidates.values()),
        "an election between unequal logs": len(set(_terms_with_unequal_logs(timeline))),
        "a truncated log": sum(event["event"] == "truncate" for event in timeline),
        "a new snapshot": snapshots[False],
        "an installed snapshot": snapshots[True] - restarts_from_snapshot,
        "a restart from a snapshot": restarts_from_snapshot,
        "a lost unsynced tail": sum(_nodes_that_lost_bytes(fault.evidence) for fault in history.faults()),
        "a repeated command": outcomes["duplicate"],
        "an overtaken command": outcomes["stale"],
        "an offline worker": _workers_gone_offline(history),
        "two kinds of fault at once": _overlapping_faults(history),
    }
    for verdict in verdicts:
        counts |= verdict.evidence.get("situations", {})
    return counts


def added_up(of_runs: Iterable[Mapping[str, int]]) -> Situations:
    """Add up the situations of several runs, and keep those that did not occur."""
    totals: Counter[str] = Counter()
    for counts in of_runs:
        totals.update(counts)
    return dict(totals)


def _stands_for_election(event: Event) -> bool:
    return bool(event["event"] == "vote" and event["for"] == event["node"])


def _first_applies(timeline: list[Event]) -> Iterable[Event]:
    """Return one event for each applied entry, although each node applies it, and again after each restart."""
    return {event["index"]: event for event in reversed(timeline) if event["event"] == "apply"}.values()


def _terms_with_unequal_logs(timeline: list[Event]) -> Iterator[int]:
    """Yield the term of each candidacy at which the nodes' logs ended at different indices."""
    last_indices: dict[str, int] = {}
    for event in timeline:
        node = event["node"]
        if event["event"] == "boot":
            last_indices[node] = event["last_index"]
        elif event["event"] == "append" and event["entries"]:
            last_indices[node] = event["entries"][-1][0]
        elif event["event"] == "truncate":
            last_indices[node] = event["from_index"] - 1
        elif event["event"] == "snapshot":
            last_indices[node] = max(last_indices.get(node, 0), event["index"])
        elif _stands_for_election(event) and len(set(last_indices.values())) > 1:
            yield event["term"]


def _nodes_that_lost_bytes(evidence: object) -> int:
    """Count the reports of lost bytes in a fault's evidence. Each kind of fault nests them in its own way."""
    if not isinstance(evidence, dict):
        return 0
    if evidence.get("lost_bytes"):
        return 1
    return sum(map(_nodes_that_lost_bytes, evidence.values()))


def _workers_gone_offline(history: History) -> int:
    return sum(
        status == "offline" and earlier["workers"].get(worker) == "online"
        for earlier, later in pairwise(worker_states(history))
        for worker, status in later["workers"].items()
    )


def _overlapping_faults(history: History) -> int:
    """Count the proven faults that began while a proven fault of another kind was active."""
    proven_faults = [fault for fault in history.faults() if fault.took_effect]
    active_until_ns: dict[str, int] = {}
    overlaps = 0
    for fault in sorted(proven_faults, key=lambda fault: fault.injected_ns):
        ends_ns = [end_ns for kind, end_ns in active_until_ns.items() if kind != fault.nemesis]
        if any(end_ns > fault.injected_ns for end_ns in ends_ns):
            overlaps += 1
        active_until_ns[fault.nemesis] = max(active_until_ns.get(fault.nemesis, 0), fault.heal_ns or 0)
    return overlaps
