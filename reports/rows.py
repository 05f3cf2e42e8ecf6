"""The operations and events of an anomaly, as rows of text."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.history import NEMESIS, Call, Op
from crosswind.checkers.runs.progress import has_leaders
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.measure import Measured, outcome
from crosswind.reports.rules import QUOTING
from crosswind.reports.spans import leaders_at

Event = dict[str, Any]
# Rows that the first screen has room for, and how long before an anomaly a change of role may explain it.
FIRST_ROWS = 4
_SHORTLY_NS = 1_000_000_000
# Characters of a process and its node: their column does not wrap.
_MOST_OF_NAME = 48


@dataclass(frozen=True, slots=True)
class Row:
    """One operation or event of an anomaly, formatted for display.

    kind: the outcome of an operation, "event" for an event, or "before" for an earlier event that is shown as context
    """

    start_ns: int
    end_ns: int | None
    kind: str
    name: str
    at: str
    who: str
    what: str
    outcome: str = ""
    took: str = ""


def time_of(anomaly: Anomaly) -> float:
    """Return an anomaly's time as a sort key. If it has no time, return infinity."""
    return float("inf") if anomaly.time_ns is None else anomaly.time_ns


def deletions(measured: Measured, anomaly: Anomaly, ns: int) -> list[Row]:
    """Return rows for the events in which nodes deleted the anomaly's log entry shortly before the anomaly."""
    index = next(iter(log_indices(anomaly)), 0)
    held = set()
    found = []
    for event in measured.events if index else ():
        if event["time_ns"] > ns:
            break
        if event.get("event") == "append" and any(entry[0] == index for entry in event["entries"]):
            held.add(event["node"])
        elif event.get("event") == "truncate" and event["from_index"] <= index and event["node"] in held:
            held.remove(event["node"])
            if event["time_ns"] > ns - _SHORTLY_NS and event not in anomaly.events:
                found.append(event)
    return [_event_row(measured, event, "before") for event in found[-2:]]


def changes_before(
    measured: Measured, anomaly: Anomaly, nodes: Sequence[str], ns: int, most: int
) -> list[Row]:
    """Return rows for the last change of each given node and each leader, if it was shortly before the anomaly.

    A change is a new role, a restart or a restored snapshot.
    """
    concerned = {*nodes, *(node for node, _ in leaders_at(measured, ns))}
    last = {
        event["node"]: event
        for event in measured.events
        if event.get("node") in concerned and event["time_ns"] <= ns and _is_change(event)
    }
    recent = [
        event
        for event in last.values()
        if event["time_ns"] > ns - _SHORTLY_NS and event not in anomaly.events
    ]
    recent.sort(key=lambda event: -event["time_ns"])
    return [_event_row(measured, event, "before") for event in recent[: max(0, most)]]


def _is_change(event: Event) -> bool:
    is_restart = event.get("event") == "boot" and event.get("boot", 1) > 1
    return is_restart or event.get("event") == "role" or bool(event.get("restored"))


def log_indices(anomaly: Anomaly) -> list[int]:
    """Return the log indices that an anomaly refers to. Those that its message names come first."""
    said = re.findall(r"\b(?:ind(?:ex|ices)|entr(?:y|ies)(?: up to)?) (\d{1,15})\b", anomaly.message)
    given = [event.get("index", event.get("from_index")) for event in anomaly.events]
    found = [*map(int, said), *(index for index in given if isinstance(index, int))]
    return list(dict.fromkeys(index for index in found if index > 0))


def rows_of(measured: Measured, anomaly: Anomaly) -> list[Row]:
    """Return rows for an anomaly's operations and events. Those that its message describes come first.

    An anomaly inside a node lists no operations, so the commands at its log indices are shown instead.
    If there are neither operations nor events, the rows show each node's last change of role.
    """
    calls = _calls(measured, anomaly)
    events: Iterable[Event] = anomaly.events
    if anomaly.kind == "stale-answer":
        events = [
            *_missed(measured, anomaly),
            *(event for event in events if _is_role(event, time_of(anomaly))),
        ]
    if not calls and not anomaly.events:
        until = time_of(anomaly)
        roles = {e.get("node"): e for e in measured.events if _is_role(e, until)}
        events = roles.values()
    # An anomaly that no node logged has only what the node had become.
    known = not anomaly.events or any(event.get("time_ns") == anomaly.time_ns for event in anomaly.events)
    kind = "event" if known else "before"
    rows = [call_row(measured, call) for call in calls]
    rows += [_nemesis_row(measured, op) for op in measured.history.nemesis_ops if op.index in anomaly.ops]
    rows += [_event_row(measured, event, kind) for event in events]
    named = set(re.findall(r"(?:#|append |read |write |cas |at )(\d+)", anomaly.message.lower()))
    told = _terms(anomaly.message)
    return sorted(
        rows,
        key=lambda row: (
            row.kind in ("event", "before"),
            row.name.lstrip("#") not in named,
            row.what.partition(" ")[0].lower() not in told,
            -len(told & _terms(row.what)) if row.kind in ("event", "before") else 0,
            row.start_ns,
        ),
    )


def _terms(text: str) -> set[str]:
    """Return the words and numbers in a text. They are used to match a message with the events that it describes."""
    return set(re.findall(r"[a-z]{4,}|\d+", text.lower()))


def _missed(measured: Measured, anomaly: Anomaly) -> list[Event]:
    """Return the first event that committed the log entry which is missing from a stale answer."""
    last = max(log_indices(anomaly), default=0)
    commits = (event for event in measured.events if event.get("event") == "commit")
    return [event for event in commits if event.get("index", 0) >= last][:1]


def _is_role(event: Event, until: float) -> bool:
    return event.get("event") in ("boot", "role") and event["time_ns"] <= until


def _calls(measured: Measured, anomaly: Anomaly) -> list[Call]:
    if named := calls_named(measured, anomaly):
        return named
    wanted = set()
    indices = set(log_indices(anomaly))
    if anomaly.kind == "stale-answer":
        indices -= {min(indices, default=0)}  # the answer shows this entry; it lacks the others
    for event in measured.events if indices else ():
        if event.get("event") == "apply" and event.get("index") in indices:
            wanted.add(words.command(event))
    wanted.discard("")
    return [call for call in measured.calls if wanted and _command(call) in wanted]


def _command(call: Call) -> str:
    value = call.invoke.value
    if call.invoke.f not in ("append", "write", "cas") or not isinstance(value, list) or len(value) != 2:
        return ""
    key, argument = value
    argument = argument[1] if call.invoke.f == "cas" and isinstance(argument, list) else argument
    return f"{'put' if call.invoke.f == 'write' else call.invoke.f} {argument} to {key}"


def calls_named(measured: Measured, anomaly: Anomaly) -> list[Call]:
    """Return the operations that an anomaly lists, and those that its message names, such as #133."""
    message = "" if anomaly.kind in QUOTING else anomaly.message
    indices = {*anomaly.ops, *(int(digits) for digits in re.findall(r"#(\d{1,15})\b", message))}
    found = {
        id(call): call for index in sorted(indices) if (call := measured.by_index.get(index)) is not None
    }
    return list(found.values())


def call_row(measured: Measured, call: Call) -> Row:
    """Format an operation as a `Row`."""
    op = call.invoke
    done = call.completion
    node = (done.node if done is not None else None) or op.node
    return Row(
        op.time_ns,
        None if done is None else done.time_ns,
        outcome(call),
        f"#{op.index}",
        measured.at(op.time_ns),
        words.shorten(f"process {op.process}" + (f" at {node}" if node else ""), _MOST_OF_NAME),
        measured.describe(call),
        words.describe_outcome(call),
        "" if done is None else measured.took(done.time_ns - op.time_ns),
    )


def _nemesis_row(measured: Measured, op: Op) -> Row:
    at = measured.at(op.time_ns)
    what = words.describe_nemesis(op, leaders=has_leaders(measured.history))
    return Row(op.time_ns, op.time_ns, "event", f"#{op.index}", at, NEMESIS, what)


def _event_row(measured: Measured, event: Event, kind: str) -> Row:
    ns = event.get("time_ns")
    ns = ns if isinstance(ns, int) else measured.start_ns
    where = (
        f"boot {words.compact(event['boot'])}, event {words.compact(event['seq'])}" if "seq" in event else ""
    )
    who = words.shorten(str(event.get("node", "?")), _MOST_OF_NAME)
    return Row(ns, ns, kind, "", measured.at(ns), who, words.describe_event(event), where)
