"""Checks that a node's state never goes backwards (Raft, figure 2: persistent state).

Its term, and its vote in that term, must survive restarts. Its commit index must not decrease within one boot.
Its log on disk must not shrink, except by truncation. A durable snapshot must survive restarts too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.answers import answers
from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, name_event

NAME = "monotone"
Event = dict[str, Any]


def monotone(history: History) -> Verdict:
    """Check that no node lost a term, a vote, a commit index or a durable entry."""
    anomalies: list[Anomaly] = []
    event_count = restarts = 0
    gaps = events.gaps(history)
    for node in events.nodes(history):
        state = _PersistentState(complete=not gaps)
        for event in events.stream(history, node):
            event_count += 1
            state.take(event)
        anomalies += state.anomalies
        if not gaps:
            anomalies += _lost_snapshots(history.events.get(node, ()))
        restarts += max(0, len(history.events.get(node, ())) - 1)
    anomalies += _fallen_answers(history)
    return conclude(
        NAME,
        f"no term, vote, commit index or durable entry was lost in {count(event_count, 'event')} and"
        f" {count(restarts, 'restart')}",
        anomalies=anomalies,
        unknown=gaps,
        vacuous=[] if event_count else ["no node wrote an event"],
        evidence={"events": event_count, "restarts": restarts, "observations": len(history.observations)},
    )


class _PersistentState:
    """Tracks one node's persistent state through its events. `complete` is true if no event is missing."""

    def __init__(self, *, complete: bool) -> None:
        self._complete = complete
        self.anomalies: list[Anomaly] = []
        self._term = 0
        self._voted_for: str | None = None
        self._term_event: Event | None = None
        self._last_commit: Event | None = None
        self._log = NodeLog()

    def take(self, event: Event) -> None:
        kind = event["event"]
        if kind == "boot":
            self._take_boot(event)
        elif kind in ("term", "vote", "role"):
            self._take_term(event)
        elif kind == "commit":
            self._take_commit(event)
        self._log.take(event)

    def _take_boot(self, event: Event) -> None:
        """Check that a node restarts with its term, its vote and its durable entries."""
        self._take_term(event)
        # Within the same term, a node that had voted must come back with the same vote.
        if event["term"] == self._term and self._voted_for not in (None, event["voted_for"]):
            vote = f"its vote for {event['voted_for']}" if event["voted_for"] else "no vote"
            message = (
                f"{name_event(event)} restarted in term {self._term} with {vote}, but it had"
                f" voted for {self._voted_for}; a vote must survive a restart"
            )
            self._add("vote-lost", message, event)
        self._voted_for = event["voted_for"]
        self._last_commit = None  # the commit index is not persistent, so it may start lower after a boot

        last_index = event["last_index"]
        lost_count = self._log.last_index - event["last_index"]
        # Report lost entries only if the recovered log is a prefix of the old log. If the recovered log ends in an
        # entry that the old log did not have, the node may have truncated and overwritten its log, and then been killed
        # before it wrote the events for that.
        # Report nothing if events are missing, since one of them may be a truncation.
        if self._complete and lost_count > 0 and self._log.term(last_index) == event["last_term"]:
            message = (
                f"{name_event(event)} restarted with a log up to index {last_index}, but entries up to index"
                f" {self._log.last_index} had been durable; {lost_count} are lost"
            )
            self._add("log-lost", message, event)

    def _take_term(self, event: Event) -> None:
        """Check the term of a boot, term, vote or role event. Nodes write these events once the term is durable."""
        term = event["term"]
        if term < self._term:
            how = "restarted in" if event["event"] == "boot" else "went to"
            message = f"{name_event(event)} {how} term {term} after term {self._term}; a term never decreases"
            if self._term_event:
                self._add("term-fell", message, self._term_event, event)
            else:
                self._add("term-fell", message, event)
        if term != self._term:
            # A vote holds for one term only.
            self._term = term
            self._voted_for = None
        if event["event"] == "vote" and term == self._term:
            self._voted_for = event["for"]
        self._term_event = event

    def _take_commit(self, event: Event) -> None:
        """Check that neither the index nor the term of a node's commits falls within one boot."""
        previous = self._last_commit
        if previous is not None and previous["boot"] != event["boot"]:
            # The node has restarted, though the boot event is missing. Commits of two boots are not comparable.
            previous = None
        if previous is not None and event["index"] < previous["index"]:
            message = (
                f"{name_event(event)} lowered its commit index from {previous['index']} to {event['index']}"
                " within one boot"
            )
            self._add("commit-fell", message, previous, event)
        if previous is not None and event["term"] < previous["term"]:
            after = f"after a commit in term {previous['term']}"
            message = f"{name_event(event)} committed in term {event['term']} {after}"
            self._add("term-fell", message, previous, event)
        self._last_commit = event

    def _add(self, kind: str, message: str, *shown_events: Event) -> None:
        self.anomalies.append(Anomaly(kind, message, (), shown_events, shown_events[-1]["time_ns"]))


def _lost_snapshots(boots: Sequence[list[Event]]) -> Iterator[Anomaly]:
    """Yield an anomaly for each restart without the last snapshot that the node took for durable, or a newer one.

    A node deletes the entries of such a snapshot, so a slightly later crash could have left it with neither.
    """
    for earlier, later in pairwise(boots):
        durable = next((event for event in reversed(earlier) if event["event"] == "snapshot"), None)
        recovered = events.recovered_snapshot(later)
        if durable is not None and (recovered is None or recovered["index"] < durable["index"]):
            found = "no snapshot" if recovered is None else f"the snapshot of index {recovered['index']}"
            message = (
                f"{name_event(later[0])} restarted with {found}, but it had taken that of index"
                f" {durable['index']} for durable"
            )
            yield Anomaly("snapshot-fell", message, (), (durable, later[0]), later[0]["time_ns"])


def _fallen_answers(history: History) -> list[Anomaly]:
    """Return an anomaly for each Status response with a lower term or commit index than the one before.

    Responses are compared only within one boot, because a reported term may not have been durable yet.
    """
    anomalies = []
    latest: dict[tuple[str, int], Event] = {}
    for status in answers(history):
        previous = latest.get((status["node"], status["boot"]))
        latest[status["node"], status["boot"]] = status
        for kind, field in (("term-fell", "term"), ("commit-fell", "commit_index")):
            if previous is not None and status[field] < previous[field]:
                message = (
                    f"{status['node']} (boot {status['boot']}) answered Status with {field} {previous[field]}, and"
                    f" later with {status[field]}"
                )
                anomalies.append(Anomaly(kind, message, (), (previous, status), status["time_ns"]))
    return anomalies
