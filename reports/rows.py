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
_MAX_NAME_LENGTH = 48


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
    """Return rows for the last two events in which nodes deleted the anomaly's log entry shortly before the anomaly.

    ns: the time of the anomaly
    """
    index = next(iter(log_indices(anomaly)), 0)  # Log indices begin at 1, so 0 means that there is none.
    if not index:
        return []
    nodes_with_entry = set()
    truncations = []
    for event in measured.events:
        if event["time_ns"] > ns:
            break
        kind = event.get("event")
        if kind == "append" and any(entry_index == index for entry_index, *_ in event["entries"]):
            nodes_with_entry.add(event["node"])
        elif kind == "truncate" and event["from_index"] <= index and event["node"] in nodes_with_entry:
            nodes_with_entry.remove(event["node"])
            if event["time_ns"] > ns - _SHORTLY_NS and event not in anomaly.events:
                truncations.append(event)
    return [_event_row(measured, event, "before") for event in truncations[-2:]]


def changes_before(
    measured: Measured, anomaly: Anomaly, nodes: Sequence[str], ns: int, most: int
) -> list[Row]:
    """Return rows for the last change of each given node and each leader, if it was shortly before the anomaly.

    A change is a new role, a restart or a restored snapshot.
    ns: the time of the anomaly. most: the maximum number of rows; the latest changes are kept
    """
    relevant_nodes = {*nodes, *(node for node, _ in leaders_at(measured, ns))}
    last_changes = {
        event["node"]: event
        for event in measured.events
        if event.get("node") in relevant_nodes and event["time_ns"] <= ns and _is_change(event)
    }
    recent_changes = [
        event
        for event in last_changes.values()
        if event["time_ns"] > ns - _SHORTLY_NS and event not in anomaly.events
    ]
    recent_changes.sort(key=lambda event: -event["time_ns"])
    return [_event_row(measured, event, "before") for event in recent_changes[: max(0, most)]]


def _is_change(event: Event) -> bool:
    is_restart = event.get("event") == "boot" and event.get("boot", 1) > 1
    return is_restart or event.get("event") == "role" or bool(event.get("restored"))


def log_indices(anomaly: Anomaly) -> list[int]:
    """Return the log indices that an anomaly refers to. Those that its message names come first."""
    in_message = re.findall(r"\b(?:ind(?:ex|ices)|entr(?:y|ies)(?: up to)?) (\d{1,15})\b", anomaly.message)
    in_events = [event.get("index", event.get("from_index")) for event in anomaly.events]
    indices = [*map(int, in_message), *(index for index in in_events if isinstance(index, int))]
    return list(dict.fromkeys(index for index in indices if index > 0))


def rows_of(measured: Measured, anomaly: Anomaly) -> list[Row]:
    """Return rows for an anomaly's operations and events. Those that its message describes come first.

    An anomaly inside a node lists no operations, so the commands at its log indices are shown instead.
    If there are neither operations nor events, the rows show each node's last change of role.
    """
    calls = _calls(measured, anomaly)
    events: Iterable[Event] = anomaly.events
    if anomaly.kind == "stale-answer":
        # A node has answered from an old state. Show the commit that it missed, and the changes of role.
        role_changes = [event for event in anomaly.events if _is_role(event, time_of(anomaly))]
        events = [*_missed_commit(measured, anomaly), *role_changes]
    if not calls and not anomaly.events:
        until_ns = time_of(anomaly)
        last_role_changes = {
            event.get("node"): event for event in measured.events if _is_role(event, until_ns)
        }
        events = last_role_changes.values()

    # If none of the anomaly's events is at the anomaly's time, they are shown as context (the kind "before").
    has_event_at_its_time = any(event.get("time_ns") == anomaly.time_ns for event in anomaly.events)
    event_kind = "before" if anomaly.events and not has_event_at_its_time else "event"
    rows = [call_row(measured, call) for call in calls]
    rows += [_nemesis_row(measured, op) for op in measured.history.nemesis_ops if op.index in anomaly.ops]
    rows += [_event_row(measured, event, event_kind) for event in events]
    return _by_relevance(rows, anomaly.message)


def _by_relevance(rows: list[Row], message: str) -> list[Row]:
    """Sort rows so that operations come before events, and those that the message describes come first in each.

    Operations keep the message's order. A terminal may have room for only two, and a message begins with the one that
    went wrong, such as a stale read.
    """
    mentioned_numbers = re.findall(r"(?:#|append |read |write |cas |at )(\d+)", message.lower())
    mention_ranks = {number: rank for rank, number in enumerate(dict.fromkeys(mentioned_numbers))}
    message_terms = _terms(message)

    def sort_key(row: Row) -> tuple[bool, int, bool, int, int]:
        is_event = row.kind in ("event", "before")
        mention_rank = mention_ranks.get(row.name.lstrip("#"), len(mention_ranks))
        first_word, _, _ = row.what.partition(" ")
        is_action_mentioned = first_word.lower() in message_terms
        shared_terms = len(message_terms & _terms(row.what)) if is_event else 0
        return is_event, mention_rank, not is_action_mentioned, -shared_terms, row.start_ns

    return sorted(rows, key=sort_key)


def _terms(text: str) -> set[str]:
    """Return the words and numbers in a text. They are used to match a message with the events that it describes."""
    return set(re.findall(r"[a-z]{4,}|\d+", text.lower()))


def _missed_commit(measured: Measured, anomaly: Anomaly) -> list[Event]:
    """Return the first event that committed the log entry which is missing from a stale answer."""
    last_index = max(log_indices(anomaly), default=0)
    commits = (event for event in measured.events if event.get("event") == "commit")
    return [event for event in commits if event.get("index", 0) >= last_index][:1]


def _is_role(event: Event, until: float) -> bool:
    return event.get("event") in ("boot", "role") and event["time_ns"] <= until


def _calls(measured: Measured, anomaly: Anomaly) -> list[Call]:
    """Return the operations that an anomaly names, or else those whose commands are at its log indices."""
    if named_calls := calls_named(measured, anomaly):
        return named_calls
    indices = set(log_indices(anomaly))
    if anomaly.kind == "stale-answer":
        # The lowest index is the state from which the node answered. Only the later entries were missing.
        indices -= {min(indices, default=0)}
    if not indices:
        return []

    # Match the applied log entries with the clients' writes, by a description that is the same for both.
    commands = {
        words.command(event)
        for event in measured.events
        if event.get("event") == "apply" and event.get("index") in indices
    }
    commands.discard("")
    if not commands:
        return []
    return [call for call in measured.calls if _command(call) in commands]


def _command(call: Call) -> str:
    """Describe a write in the same words as `words.command` describes its log entry. Return "" for other calls."""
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
    calls = [measured.by_index[index] for index in sorted(indices) if index in measured.by_index]
    # A call appears twice if both its invocation and its completion are named.
    return list({id(call): call for call in calls}.values())


def call_row(measured: Measured, call: Call) -> Row:
    """Format an operation as a `Row`."""
    invocation = call.invoke
    completion = call.completion
    node = completion.node if completion is not None and completion.node else invocation.node
    who = f"process {invocation.process} at {node}" if node else f"process {invocation.process}"
    return Row(
        start_ns=invocation.time_ns,
        end_ns=None if completion is None else completion.time_ns,
        kind=outcome(call),
        name=f"#{invocation.index}",
        at=measured.at(invocation.time_ns),
        who=words.shorten(who, _MAX_NAME_LENGTH),
        what=measured.describe(call),
        outcome=words.describe_outcome(call),
        took="" if completion is None else measured.took(completion.time_ns - invocation.time_ns),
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
    who = words.shorten(str(event.get("node", "?")), _MAX_NAME_LENGTH)
    return Row(ns, ns, kind, "", measured.at(ns), who, words.describe_event(event), where)
