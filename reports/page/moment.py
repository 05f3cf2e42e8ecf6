"""Shows the nodes around a given time: their merged event logs, and a comparison of their Raft logs by entry."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.findings import RunFinding
from crosswind.reports.measure import Measured
from crosswind.reports.rows import log_indices

Event = dict[str, Any]
BEFORE_NS = 300_000_000
AFTER_NS = 150_000_000
# Lines of the merged log; around a busy moment the nearest ones are kept.
MOST_BEFORE = 30
MOST_AFTER = 12
# Entries shown on each side of the first one that differs.
_AROUND = 4


@dataclass(frozen=True, slots=True)
class Line:
    """The events that one node logged at one moment.

    offset:   the time relative to the anomaly, such as "−6.1 ms"
    place:    the node's index in the run's list of nodes
    decisive: whether the anomaly is about one of these events
    related:  whether the events involve the anomaly's log index, or remove log entries
    """

    at: str
    offset: str
    node: str
    place: int
    text: str
    decisive: bool
    related: bool


@dataclass(frozen=True, slots=True)
class Window:
    """The merged event log around an anomaly.

    before, after: how many lines were omitted before and after this window
    """

    lines: Sequence[Line]
    before: int
    after: int


@dataclass(frozen=True, slots=True)
class Cell:
    """A node's log entry at one index.

    state:   applied, committed, held or missing
    differs: whether another node has a different entry there
    """

    text: str
    state: str
    differs: bool


@dataclass(frozen=True, slots=True)
class Logs:
    """The nodes' logs side by side. Each log index has a row with one cell per node; None if a node has no log yet."""

    at: str
    nodes: Sequence[str]
    rows: Sequence[tuple[int, Sequence[Cell]]]

    @property
    def differ(self) -> bool:
        return any(cell.differs for _, cells in self.rows for cell in cells)


def window(measured: Measured, finding: RunFinding) -> Window | None:
    """Return the merged event log from BEFORE_NS before an anomaly to AFTER_NS after it.

    Older events are included if they involve the anomaly's log index.
    Return None if the anomaly has no time, or if no node logged an event.
    """
    if finding.time_ns is None:
        return None
    moment_ns = finding.time_ns
    anomaly = finding.anomaly
    events = list(measured.events)
    decisive_ids = {_event_id(event) for event in anomaly.events}
    if events and not any(event.get("time_ns") == moment_ns for event in anomaly.events):
        # No node logged anything at this moment, so add an event that stands for the anomaly itself.
        node = finding.nodes[0] if finding.nodes else "clients"
        stand_in = {"event": "anomaly", "node": node, "time_ns": moment_ns, "message": finding.title}
        decisive_ids = {_event_id(stand_in)}
        events.insert(bisect_right(events, moment_ns, key=lambda event: event["time_ns"]), stand_in)

    # Only the anomaly's first log index, if it has one, marks events as related.
    indices = log_indices(anomaly)[:1]
    groups = _grouped_by_step(_relevant_events(events, anomaly, moment_ns, indices))
    if not groups:
        return None
    lines = [_line(measured, moment_ns, group, decisive_ids, indices) for group in groups]
    # `lines_before` counts the lines up to the anomaly's time. The window reports how many of them it does not show.
    lines_before = bisect_right([group[0]["time_ns"] for group in groups], moment_ns)
    shown_positions = _lines_to_show(lines, lines_before)
    shown_before = sum(position < lines_before for position in shown_positions)
    shown_after = len(shown_positions) - shown_before
    return Window(
        [lines[position] for position in shown_positions],
        before=lines_before - shown_before,
        after=len(lines) - lines_before - shown_after,
    )


def _relevant_events(
    events: Sequence[Event], anomaly: Anomaly, moment_ns: int, indices: Sequence[int]
) -> list[Event]:
    """Return the events near the moment, those that the anomaly lists, and earlier ones that involve its log entry."""
    listed_ids = {_event_id(event) for event in anomaly.events}
    relevant_events = []
    entry_exists = False
    for event in events:
        # A truncation counts only after some event has involved the entry. An earlier one removed other entries.
        involves_entry = _touches(event, indices) and (entry_exists or event["event"] != "truncate")
        if involves_entry:
            entry_exists = True
        is_near = moment_ns - BEFORE_NS <= event["time_ns"] <= moment_ns + AFTER_NS
        if is_near or _event_id(event) in listed_ids or (involves_entry and event["time_ns"] <= moment_ns):
            relevant_events.append(event)
    return relevant_events


def _grouped_by_step(events: Sequence[Event]) -> list[list[Event]]:
    """Group consecutive events that one node wrote in one step."""
    groups: list[list[Event]] = []
    for event in events:
        if groups and _same_step(groups[-1][-1], event):
            groups[-1].append(event)
        else:
            groups.append([event])
    return groups


def _lines_to_show(lines: Sequence[Line], lines_before: int) -> list[int]:
    """Return the positions of the lines about the anomaly, and of the lines closest to it in time.

    lines_before: how many lines are not later than the anomaly
    """
    marked_positions = [position for position, line in enumerate(lines) if line.decisive or line.related]
    near_positions = range(max(0, lines_before - MOST_BEFORE), min(len(lines), lines_before + MOST_AFTER))
    return sorted({*near_positions, *marked_positions[-MOST_BEFORE:]})


def _event_id(event: Event) -> tuple[Any, Any, Any]:
    return event.get("node"), event.get("boot"), event.get("seq")


def _same_step(one: Event, other: Event) -> bool:
    """Return whether a node wrote both events in one step."""
    return one.get("node") == other.get("node") and other["time_ns"] - one["time_ns"] < 500_000


def _touches(event: Event, indices: Sequence[int]) -> bool:
    """Return whether an event appends, removes, commits or applies the entry at an index."""
    kind = event.get("event")
    if kind == "append" and isinstance(event.get("entries"), list):
        return any(entry[0] in indices for entry in event["entries"] if entry)
    if kind == "truncate":
        return any(index >= event.get("from_index", 0) for index in indices)
    return kind in ("commit", "apply") and event.get("index") in indices


def _line(
    measured: Measured,
    moment_ns: int,
    group: Sequence[Event],
    decisive_ids: set[tuple[Any, Any, Any]],
    indices: Sequence[int],
) -> Line:
    """Turn the events of one step of a node into a line of the merged log."""
    ns = group[0]["time_ns"]
    node = str(group[0].get("node"))
    offset_ns = ns - moment_ns
    sign = "−" if offset_ns < 0 else "+"
    return Line(
        at=measured.at(ns),
        offset=f"{sign}{words.duration(abs(offset_ns))}" if offset_ns else "0",
        node=words.compact(node),
        place=measured.nodes.index(node) if node in measured.nodes else 0,
        text=_describe_group(group),
        decisive=any(_event_id(event) in decisive_ids for event in group),
        related=any(event.get("event") == "truncate" or _touches(event, indices) for event in group),
    )


def _describe_group(group: Sequence[Event]) -> str:
    """Describe a group of events that a node logged in one step. If there are many, omit the middle ones."""
    descriptions = [words.describe_event(event) for event in group]
    if len(descriptions) > 6:
        descriptions[3:-2] = [f"… {len(descriptions) - 5} more …"]
    return "; ".join(descriptions)


def logs_at(measured: Measured, anomaly: Anomaly) -> Logs | None:
    """Compare the nodes' Raft logs at the time of an anomaly. Return None if the anomaly has no log index.

    The comparison is centred on the first entry near that index on which the nodes differ.
    """
    indices = log_indices(anomaly)
    nodes = measured.nodes
    if anomaly.time_ns is None or not indices or not nodes:
        return None
    states = [_replay(measured, node, anomaly.time_ns) for node in nodes]
    last_index = max(max(state.log.last_index, state.applied) for state in states)
    anomaly_index = indices[0]
    candidates = range(max(1, anomaly_index - _AROUND), anomaly_index + 1)
    centre = next((index for index in candidates if len(_terms(states, index)) > 1), anomaly_index)

    rows = []
    for index in range(max(1, centre - _AROUND), min(last_index, centre + _AROUND) + 1):
        differs = len(_terms(states, index)) > 1
        rows.append((index, [_cell(state, index, differs=differs) for state in states]))
    return Logs(measured.at(anomaly.time_ns), [words.compact(node) for node in nodes], rows) if rows else None


@dataclass(slots=True)
class _NodeState:
    """A node's log, commit index and applied index at one moment.

    terms:   {log index: term} for the entries that the node has applied
    deleted: {log index: term} for the entries that the node has deleted
    """

    log: NodeLog = field(default_factory=NodeLog)
    commit: int = 0
    applied: int = 0
    terms: dict[int, int] = field(default_factory=dict)
    deleted: dict[int, int | None] = field(default_factory=dict)


def _replay(measured: Measured, node: str, until_ns: int) -> _NodeState:
    """Replay a node's events up to a moment."""
    state = _NodeState()
    for event in chain.from_iterable(measured.history.events.get(node, ())):
        if event["time_ns"] > until_ns:
            break
        if event["event"] == "truncate":
            deleted_indices = range(event["from_index"], state.log.last_index + 1)
            state.deleted |= {index: state.log.term(index) for index in deleted_indices}
        state.log.take(event)
        if event["event"] == "boot":
            state.commit = state.applied = event.get("base_index", 0)
        elif event["event"] == "commit":
            state.commit = max(state.commit, event["index"])
        elif event["event"] == "apply":
            state.applied = event["index"]
            state.terms[state.applied] = event["term"]
    return state


def _terms(states: Sequence[_NodeState], index: int) -> set[int]:
    """Return the set of terms that the nodes have at a log index, either in their logs or in their applied entries."""
    terms = {state.log.term(index) for state in states} | {state.terms.get(index) for state in states}
    return {term for term in terms if term is not None}


def _cell(state: _NodeState, index: int, *, differs: bool) -> Cell:
    term = state.log.term(index)
    if index < state.log.base_index:
        return Cell("in its snapshot", "missing", differs=False)
    if term is None:
        if index in state.deleted:
            return Cell(f"deleted (term {state.deleted[index]})", "missing", differs=True)
        if index in state.terms:
            # The node has applied the entry, but its log lacks it.
            return Cell("missing", "missing", differs=True)
        return Cell("—", "missing", differs=False)
    if index <= state.applied:
        return Cell(f"term {term}", "applied", differs)
    return Cell(f"term {term}", "committed" if index <= state.commit else "held", differs)
