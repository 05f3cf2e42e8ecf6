"""Log matching and state machine safety (Raft, §5.3 and §5.4.3).

If two logs have an entry with the same index and term, the logs are identical up to that entry. Once a node
has applied an entry at an index, no node applies a different entry there.
"""

from __future__ import annotations

from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.guarantees import Entries
from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.raft.state import State
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import name_entry, name_event

NAME = "log-matching"
Event = dict[str, Any]


def log_matching(history: History) -> Verdict:
    """Check that the nodes' logs match, and that all nodes applied the same entries."""
    gaps = events.gaps(history)
    logs = _Logs(complete=not gaps)
    for node in events.nodes(history):
        for boot in history.events.get(node, ()):
            logs.take_boot(node, boot)
    if not logs.anomalies:
        # The replay needs one agreed log, so it is skipped if the nodes' logs already differ.
        logs.check_states()
    summary = f"{len(logs.applied)} committed entries are identical on every node that has them"
    if logs.first_job_index is not None:
        summary += f"; snapshots from index {logs.first_job_index} on hold jobs, and were only compared between nodes"
    return conclude(
        NAME,
        summary,
        anomalies=logs.anomalies,
        unknown=gaps,
        vacuous=[] if logs.applied else ["no node applied an entry"],
        evidence={"entries": len(logs.entries), "applied": len(logs.applied), "applies": logs.applies},
    )


class _Logs:
    """The combined logs of all nodes.

    applied: {index: the first event that applied the entry at this index}
    complete: whether no event is missing. Otherwise the checks that a missing event could mislead are skipped
    """

    def __init__(self, *, complete: bool) -> None:
        self.complete = complete
        self.entries: Entries[Event] = Entries()
        self.applied: dict[int, Event] = {}
        self.applies = 0
        # Where the replay of `check_states` has ended at a job, if it has.
        self.first_job_index: int | None = None
        # index -> the first event with a snapshot of the state after it
        self.snapshots: dict[int, Event] = {}
        self.anomalies: list[Anomaly] = []
        # node -> index -> term of what it applied, over all of its boots.
        self._applied_terms: dict[str, dict[int, int]] = {}

    def take_boot(self, node: str, boot: list[Event]) -> None:
        """Check the events of one boot of a node, in order, and add its entries to the combined logs."""
        log = NodeLog()
        applied_terms = self._applied_terms.setdefault(node, {})
        commit_index = applied_index = 0
        for event in boot:
            kind = event["event"]
            # A truncation is checked before it is applied to `log`, while the deleted entries are still known.
            if kind == "truncate" and self.complete:
                self._check_truncate(log, applied_terms, event)
            log.take(event)
            if kind == "boot":
                commit_index = applied_index = event["base_index"]
            elif kind == "snapshot":
                self._take_snapshot(event, applied_index)
                if event["restored"]:
                    commit_index = max(commit_index, event["index"])
                    applied_index = event["index"]
            elif kind == "append":
                for index, term, _, digest in event["entries"]:
                    # If events are missing, one of them may have replaced the previous entry. The term of the previous
                    # entry then counts as unknown.
                    previous_term = log.term(index - 1) if self.complete else None
                    self._take_entry(index, term, digest, previous_term, event)
            elif kind == "commit":
                commit_index = max(commit_index, event["index"])
            elif kind == "apply":
                if self.complete:
                    self._check_apply_order(event, applied_index, commit_index)
                    self._check_held(log, event)
                applied_index = event["index"]
                applied_terms[event["index"]] = event["term"]
                self._take_apply(event)

    def check_states(self) -> None:
        """Compare each snapshot's digest with a replay of the applied entries, up to the first unknown entry.

        The replay also ends at the first job, which it cannot model. Later snapshots are compared only with each other.
        """
        state = State()
        for index in range(1, max(self.snapshots, default=0) + 1):
            entry = self.applied.get(index)
            if entry is None:
                return
            state.apply(index, entry["kind"], entry["command"])
            if state.has_jobs:
                self.first_job_index = index
                return
            event = self.snapshots.get(index)
            if event is None:
                continue
            digest = state.digest()
            if event["digest"] != digest:
                message = (
                    f"after index {index} the state of {name_event(event)} has digest {event['digest']}; the"
                    f" entries up to there give {digest}"
                )
                self._add("diverged-state", message, event)
                return

    def _take_entry(
        self, index: int, term: int, digest: str, previous_term: int | None, event: Event
    ) -> None:
        """Check that an entry, and the term before it, are the same in each log that has its index and term.

        previous_term: the term of the entry before it in this node's log, or None if that is unknown
        """
        mismatch = self.entries.held(index, term, digest, previous_term, event)
        if mismatch is None:
            return
        kind, known_previous_term, first = mismatch
        if kind == "log-mismatch":
            message = (
                f"{name_event(first)} and {name_event(event)} have different entries with index {index} and term"
                f" {term}; a leader creates one entry per index"
            )
        else:
            message = (
                f"{name_event(first)} and {name_event(event)} both have index {index} of term {term}, but the"
                f" entry before it has term {known_previous_term} on {first['node']} and term {previous_term} on"
                f" {event['node']}; logs with the same entry must be identical before it"
            )
        self._add(kind, message, first, event)

    def _take_apply(self, event: Event) -> None:
        """Check that a node applied the same entry as the first node that applied this index."""
        self.applies += 1
        index = event["index"]
        term = event["term"]
        digest = event["digest"]
        first = self.applied.setdefault(index, event)
        if (first["term"], first["digest"]) != (term, digest):
            message = (
                f"different entries were applied at index {index}: {name_event(first)} applied"
                f" {name_entry(first)}, {name_event(event)} applied {name_entry(event)}"
            )
            self._add("diverged-apply", message, first, event)
        else:
            # The entry must also match those in the logs. An apply event does not show the term before it.
            self._take_entry(index, term, digest, None, event)

    def _take_snapshot(self, event: Event, applied_index: int) -> None:
        """Check that a snapshot equals other nodes' at its index, and that restoring it undid no applied entry."""
        index = event["index"]
        first = self.snapshots.setdefault(index, event)
        if (first["term"], first["digest"]) != (event["term"], event["digest"]):
            message = (
                f"after index {index} the state of {name_event(first)} has digest {first['digest']}, that of"
                f" {name_event(event)} has {event['digest']}; the same log gives the same state"
            )
            self._add("diverged-state", message, first, event)
        if event["restored"] and index < applied_index:
            message = (
                f"{name_event(event)} restored its state after index {index}, though it had applied index"
                f" {applied_index}"
            )
            self._add("state-went-back", message, event)

    def _check_apply_order(self, event: Event, applied_index: int, commit_index: int) -> None:
        index = event["index"]
        if index != applied_index + 1:
            message = f"{name_event(event)} applied index {index} right after index {applied_index}"
            self._add("apply-order", message, event)
        if index > commit_index:
            message = f"{name_event(event)} applied index {index} while its commit index was {commit_index}"
            self._add("applied-uncommitted", message, event)

    def _check_held(self, log: NodeLog, event: Event) -> None:
        """Check that an applied entry has the same term as the entry at that index in the node's own log.

        A missing entry is allowed, because a leader may apply an entry before it is on its own disk.
        """
        held_term = log.term(event["index"])
        if held_term is not None and held_term != event["term"]:
            message = (
                f"{name_event(event)} applied {name_entry(event)} at index {event['index']}, but its own log"
                f" has an entry of term {held_term} there"
            )
            self._add("applied-unheld", message, event)

    def _check_truncate(self, log: NodeLog, applied_terms: dict[int, int], event: Event) -> None:
        for index in range(event["from_index"], log.last_index + 1):
            term = log.term(index)
            if term is not None and applied_terms.get(index) == term:
                message = (
                    f"{name_event(event)} deleted its log from index {event['from_index']} on, although it"
                    f" had applied index {index} (term {term}); committed entries must stay"
                )
                self._add("truncated-committed", message, event)
                return

    def _add(self, kind: str, message: str, *shown_events: Event) -> None:
        time_ns = max(event["time_ns"] for event in shown_events)
        self.anomalies.append(Anomaly(kind, message, (), shown_events, time_ns))
