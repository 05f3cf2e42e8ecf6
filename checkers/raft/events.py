"""Reads the nodes' event logs (docs/reference/event-log.md) from disk, and finds gaps in them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from crosswind.checkers.formats.json_text import content, loads
from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.raft.answers import answers

Event = dict[str, Any]

VERSION = 1
_FILE = re.compile(r"events-(\d{4,})\.jsonl")
# What each kind of event must carry besides the fields of every event.
_FIELDS: dict[str, dict[str, type | tuple[type, ...]]] = {
    "boot": {
        "term": int,
        "voted_for": (str, type(None)),
        "base_index": int,
        "base_term": int,
        "last_index": int,
        "last_term": int,
    },
    "term": {"term": int},
    "vote": {"term": int, "for": str},
    "role": {"role": str, "term": int},
    "append": {"entries": list},
    "truncate": {"from_index": int},
    "commit": {"index": int, "term": int, "role": str},
    "snapshot": {"index": int, "term": int, "digest": str, "restored": bool},
    "apply": {"index": int, "term": int, "kind": str, "digest": str, "command": str, "outcome": str},
}


def load_events(folder: Path) -> dict[str, list[list[Event]]]:
    """Read every node's event logs from `folder`/<node>/events-0001.jsonl …: one list per boot, in order.

    Raises HistoryError with path:line for a line that is not an event. Ignores an incomplete last line: the
    node had not acted on it yet.
    """
    events: dict[str, list[list[Event]]] = {}
    for node in sorted(path for path in folder.iterdir() if path.is_dir()):
        files = []
        for path in node.iterdir():
            if match := _FILE.fullmatch(path.name):
                files.append((int(match[1]), path))
        if files:
            events[node.name] = [_load_boot(path, node.name, boot) for boot, path in sorted(files)]
    return events


def _load_boot(path: Path, node: str, boot: int) -> list[Event]:
    *lines, tail = content(path).split(b"\n")
    events = []
    for number, line in enumerate(lines, 1):
        try:
            events.append(_event(loads(line), node, boot))
        except ValueError as error:
            raise HistoryError(f"{path}:{number}: {error}") from None
    try:
        return [*events, _event(loads(tail), node, boot)] if tail else events
    except ValueError:  # the last line is incomplete
        return events


def _event(event: Any, node: str, boot: int) -> Event:
    """Return a decoded line of the node's event log. Raises ValueError if it is not an event of that boot."""
    if not isinstance(event, dict):
        raise ValueError("not an event: expected a JSON object")
    if event.get("v") != VERSION:
        raise ValueError(f"an event of schema {event.get('v')!r}; expected {VERSION}")
    if event.get("node") != node or event.get("boot") != boot:
        raise ValueError(
            f"an event of {event.get('node')!r}, boot {event.get('boot')!r},"
            f" does not belong in the log of {node}, boot {boot}"
        )
    for name in ("seq", "time_ns"):
        if not isinstance(event.get(name), int):
            raise ValueError(f"{name} is missing or not a whole number")
    fields = _FIELDS.get(event.get("event", ""))
    if fields is None:
        raise ValueError(f"an event of unknown kind {event.get('event')!r}; expected {', '.join(_FIELDS)}")
    for name, field_type in fields.items():
        if name not in event or not isinstance(event[name], field_type):
            raise ValueError(
                f"the field `{name}` of a `{event['event']}` event is missing or has the wrong type"
            )
    return event


def nodes(history: History) -> list[str]:
    """Return the control-plane nodes: those in the run's facts, or else those with an event log."""
    return list(history.facts.get("nodes") or history.events)


def stream(history: History, node: str) -> Iterator[Event]:
    """Yield one node's events over all of its boots, in order."""
    for boot in history.events.get(node, ()):
        yield from boot


def timeline(history: History) -> list[Event]:
    """Return all nodes' events in order of time; each node's own order is kept."""
    events = [event for node in nodes(history) for event in stream(history, node)]
    return sorted(events, key=lambda event: event["time_ns"])


def recovered_snapshot(boot: list[Event]) -> Event | None:
    """Return the event of the snapshot that a node read from its own disk when it started, if it had one."""
    first = next((event for event in boot[1:] if not event.get("recovered")), None)
    if first is None or not first.get("restored"):
        return None
    # A leader's snapshot can be the first event too, but it brings entries that the node did not have.
    return first if first["index"] <= boot[0].get("last_index", 0) else None


def gaps(history: History) -> list[str]:
    """Return a description of each part that is missing from the event logs.

    If there is a gap, checkers must not answer yes. They must also not report an anomaly that a missing event could
    explain.
    """
    # The run recorded {node: how often it was started}, and {node: the number of events in the log of each boot}.
    starts = history.facts.get("starts")
    event_counts = history.facts.get("events")
    if starts is None:
        return [
            "the run did not record how often each node was started, so a missing event log would go unnoticed"
        ]
    if event_counts is None:
        return [
            "the run did not record how many events each node wrote, so missing last events would go unnoticed"
        ]

    messages = []
    for node in nodes(history):
        boots = history.events.get(node, [])
        lengths = event_counts.get(node, [])
        if len(boots) != starts.get(node, 0):
            messages.append(
                f"{node} was started {starts.get(node, 0)} times, but has {len(boots)} event logs"
            )
        if len(boots) != len(lengths):
            messages.append(f"{node} has {len(boots)} event logs, but the run collected {len(lengths)}")
        for number, boot in enumerate(boots, 1):
            length = lengths[number - 1] if number <= len(lengths) else 0
            messages += _gaps_in_boot(_name(node, number), number, boot, length)
    return [*messages, *_unwritten(history)]


def _name(node: str, boot: int) -> str:
    return f"{node}'s event log of boot {boot}"


def _gaps_in_boot(name: str, number: int, boot: list[Event], length: int) -> Iterator[str]:
    """Yield a message for each part that is missing from the event log of one boot.

    name:   how the messages refer to this event log
    number: which boot of the node it should be, counted from 1
    boot:   its events
    length: the number of events that the log had when it was collected
    """
    if not boot:
        yield f"{name} is empty"
        return
    if boot[0]["event"] != "boot":
        yield f"{name} does not start with a boot event"
    if boot[0]["boot"] != number:
        yield f"{name} is missing: its file holds events of boot {boot[0]['boot']}"
    for expected, event in enumerate(boot):
        if event["seq"] != expected:
            yield f"{name} has event {event['seq']} where event {expected} belongs"
            return
    if len(boot) < length:
        yield f"{name} ends after {len(boot)} of {length} events"


def _unwritten(history: History) -> Iterator[str]:
    """Yield a message for each boot in which a node's Status showed a higher applied index than its event log.

    A node reports only what it has already written to its event log, so some events must have been lost.
    """
    # Both dicts map (node, the number of a boot) to the highest applied index.
    written = {
        (node, number): _last_applied(boot)
        for node in nodes(history)
        for number, boot in enumerate(history.events.get(node, ()), 1)
    }
    reported: dict[tuple[str, int], int] = {}
    for answer in answers(history):
        key = answer["node"], answer["boot"]
        reported[key] = max(reported.get(key, 0), answer["applied_index"])
    for (node, boot), index in reported.items():
        written_index = written.get((node, boot), 0)
        if index > written_index:
            yield (
                f"{_name(node, boot)} ends at applied index {written_index}, but the node had answered Status with"
                f" applied index {index}"
            )


def _last_applied(boot: list[Event]) -> int:
    base = boot[0].get("base_index", 0) if boot else 0
    return next((event["index"] for event in reversed(boot) if _changes_state(event)), base)


def _changes_state(event: Event) -> bool:
    return event["event"] == "apply" or (event["event"] == "snapshot" and event["restored"] is True)
