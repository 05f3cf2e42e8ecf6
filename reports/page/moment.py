"""Shows the nodes around a given time: their merged event logs, and a comparison of their Raft logs by entry."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.raft.node_log import NodeLog
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.findings import Finding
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


def window(measured: Measured, finding: Finding) -> Window | None:
    """Return the merged event log from BEFORE_NS before an anomaly to AFTER_NS after it.

    Older events are included if they involve the anomaly's log index.
    Return None if the anomaly has no time, or if no node logged an event.
    """
    if finding.time_ns is None:
        return None
    moment_ns = finding.time_ns
    anomaly = finding.anomaly
    listed = decisive = {_id(event) for event in anomaly.events}
    events = list(measured.events)
    if events and not any(event.get("time_ns") == moment_ns for event in anomaly.events):
        # No node logged anything at this moment.
        node = finding.nodes[0] if finding.nodes else "clients"
        itself = {"event": "anomaly", "node": node, "time_ns": moment_ns, "message": finding.title}
        decisive = {_id(itself)}
        events.insert(bisect_right(events, moment_ns, key=lambda event: event["time_ns"]), itself)
    indices = log_indices(anomaly)[:1]
    groups: list[list[Event]] = []
    exists = False
    for event in events:
        near = moment_ns - BEFORE_NS <= event["time_ns"] <= moment_ns + AFTER_NS
        # What nodes deleted before any of them had the entry has nothing to do with it.
        concerns = _touches(event, indices) and (exists or event["event"] != "truncate")
        exists |= concerns
        if not (near or _id(event) in listed or (event["time_ns"] <= moment_ns and concerns)):
            continue
        last = groups[-1] if groups else []
        if last and _same_step(last[-1], event):
            last.append(event)
        else:
            groups.append([event])
    lines = [_line(measured, moment_ns, group, decisive, indices) for group in groups]
    split = bisect_right([group[0]["time_ns"] for group in groups], moment_ns)
    kept = _kept(lines, split)
    return Window([lines[at] for at in kept], split - sum(at < split for at in kept), 0) if lines else None


def _kept(lines: Sequence[Line], split: int) -> list[int]:
    """Return the indices of the lines to show: the lines about the anomaly, and the lines closest to it in time."""
    marked = {at for at, line in enumerate(lines) if line.decisive or line.related}
    near = set(range(max(0, split - MOST_BEFORE), min(len(lines), split + MOST_AFTER)))
    return sorted(near | set(sorted(marked)[-MOST_BEFORE:]))


def _id(event: Event) -> tuple[Any, Any, Any]:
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
    decisive: set[tuple[Any, Any, Any]],
    indices: Sequence[int],
) -> Line:
    ns = group[0]["time_ns"]
    node = str(group[0].get("node"))
    offset_ns = ns - moment_ns
    sign = "−" if offset_ns < 0 else "+"
    return Line(
        measured.at(ns),
        f"{sign}{words.duration(abs(offset_ns))}" if offset_ns else "0",
        words.compact(node),
        measured.nodes.index(node) if node in measured.nodes else 0,
        _together(group),
        any(_id(event) in decisive for event in group),
        any(event.get("event") == "truncate" or _touches(event, indices) for event in group),
    )


def _together(group: Sequence[Event]) -> str:
    """Describe a group of events that a node logged in one step. If there are many, omit the middle ones."""
    said = [words.describe_event(event) for event in group]
    if len(said) > 6:
        said[3:-2] = [f"… {len(said) - 5} more …"]
    return "; ".join(said)


def logs_at(measured: Measured, anomaly: Anomaly) -> Logs | None:
    """Compare the nodes' Raft logs at the time of an anomaly. Return None if the anomaly has no log index.

    The comparison is centred on the first entry near that index on which the nodes differ.
    """
    indices = log_indices(anomaly)
    nodes = measured.nodes
    if anomaly.time_ns is None or not indices or not nodes:
        return None
    states = [_state(measured, node, anomaly.time_ns) for node in nodes]
    last = max(max(state.log.last_index, state.applied) for state in states)
    focus = indices[0]
    differing = [i for i in range(max(1, focus - _AROUND), focus + 1) if len(_terms(states, i)) > 1]
    focus = min(differing, default=focus)
    rows = []
    for index in range(max(1, focus - _AROUND), min(last, focus + _AROUND) + 1):
        differs = len(_terms(states, index)) > 1
        rows.append((index, [_cell(state, index, differs=differs) for state in states]))
    return Logs(measured.at(anomaly.time_ns), [words.compact(node) for node in nodes], rows) if rows else None


@dataclass(slots=True)
class _State:
    """A node's log, commit index and applied index at one moment.

    terms:   {log index: term} for the entries that the node has applied
    deleted: {log index: term} for the entries that the node has deleted
    """

    log: NodeLog = field(default_factory=NodeLog)
    commit: int = 0
    applied: int = 0
    terms: dict[int, int] = field(default_factory=dict)
    deleted: dict[int, int | None] = field(default_factory=dict)


def _state(measured: Measured, node: str, until_ns: int) -> _State:
    """Replay a node's events up to a moment."""
    state = _State()
    for event in (event for boot in measured.history.events.get(node, ()) for event in boot):
        if event["time_ns"] > until_ns:
            break
        if event["event"] == "truncate":
            gone = range(event["from_index"], state.log.last_index + 1)
            state.deleted |= {index: state.log.term(index) for index in gone}
        state.log.take(event)
        if event["event"] == "boot":
            state.commit = state.applied = event.get("base_index", 0)
        elif event["event"] == "commit":
            state.commit = max(state.commit, event["index"])
        elif event["event"] == "apply":
            state.applied = event["index"]
            state.terms[state.applied] = event["term"]
    return state


def _terms(states: Sequence[_State], index: int) -> set[int]:
    """Return the set of terms that the nodes have at a log index, either in their logs or in their applied entries."""
    found = {state.log.term(index) for state in states} | {state.terms.get(index) for state in states}
    return {term for term in found if term is not None}


def _cell(state: _State, index: int, *, differs: bool) -> Cell:
    term = state.log.term(index)
    if index < state.log.base_index:
        return Cell("in its snapshot", "missing", differs=False)
    if term is None:
        deleted = index in state.deleted
        applied = index in state.terms
        text = f"deleted (term {state.deleted[index]})" if deleted else "missing" if applied else "—"
        return Cell(text, "missing", deleted or applied)
    reached = "applied" if index <= state.applied else "committed" if index <= state.commit else "held"
    return Cell(f"term {term}", reached, differs)
