"""Watches: every subscription delivers the same log of events, in order, without gaps or repeats.

`publish` takes a unique element and returns its position. Positions increase, with possible gaps. `poll` returns
a list of batches, each from one subscription:

    from:      the first position that the watcher had not received yet
    events:    [[position, element], ...], as they arrived
    compacted: optional; after the events, the system refused to deliver anything before this position
    silent_s:  optional; after the events, the watcher waited this many seconds and received nothing

The log consists of all events that were reported to publishers or watchers. Each batch must be a slice of the log.

The checker reports these anomalies:

- skipped-event: a watcher skipped an event that was acknowledged, or that another watcher received.
- duplicate-event: a watcher received an event twice.
- old-event: a watcher received an event from before its position.
- reordered-event: events came out of order, or their positions contradict real time.
- conflicting-events: two events have the same position.
- unexpected-event: the event was never published, or its publish failed.
- stalled-watch: a subscription delivered nothing for catch_up_s at the end, but a new subscription worked.
- lost-event: the final replay ended before a known event.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.classics.calls import identity, named, precedes, whole_number
from crosswind.checkers.history import Call, History, HistoryError, Op, order
from crosswind.checkers.op import is_list
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import asker, count

NAME = "watch"
# Arguments of the last polls: one finishes an open subscription, the other reads the whole log after the faults.
CATCH_UP = "catch-up"
REPLAY = "replay"


@dataclass(frozen=True, slots=True)
class _Event:
    """An event, and the first call that reported it."""

    position: int
    element: Any
    call: Call

    def __str__(self) -> str:
        return f"event {self.element!r:.60} at position {self.position}"

    @property
    def source(self) -> str:
        verb = "acknowledged to" if self.call.invoke.f == "publish" else "delivered to"
        return f"{self} was {verb} {_who(self.call)}"


def watch(history: History) -> Verdict:
    """Check the events that watchers received, including those from polls that were interrupted."""
    calls = sorted(history.calls(), key=lambda call: order(_end(call)))
    log = _Log([call for call in calls if call.invoke.f == "publish"])
    polls = [(call, _batches(call)) for call in calls if call.invoke.f == "poll"]
    batches = [(call, batch) for call, its in polls for batch in its]
    delivered = set()
    for call, batch in batches:
        for position, element in batch["events"]:
            log.learn(position, element, call)
            delivered.add(position)
    log.close()
    anomalies = [*log.anomalies, *_against_real_time(log)]
    for call, batch in batches:
        anomalies += _disorder(call, batch) or _skipped(log, call, batch)
    unknown = []
    for call, its in polls:
        for found in _silences(log, call, its):
            if isinstance(found, Anomaly):
                anomalies.append(found)
            elif "stopped_early" not in history.facts:  # then faults were still in force
                unknown.append(found)
    deliveries = sum(len(batch["events"]) for _, batch in batches)
    refusals = sum("compacted" in batch for _, batch in batches)
    unseen = len(log.events.keys() - delivered)
    return conclude(
        NAME,
        f"{count(len(delivered), 'event')} delivered {count(deliveries, 'time')}, in order and without gaps"
        + (f"; {count(refusals, 'refusal')} of compacted positions" if refusals else ""),
        anomalies=sorted(anomalies, key=lambda anomaly: anomaly.time_ns or 0),
        unknown=unknown,
        vacuous=[f"{count(len(delivered), 'event')} delivered; at least two are needed"]
        if len(delivered) < 2
        else [],
        warnings=[f"no watcher got {unseen} of {len(log.events)} events"] if unseen > len(delivered) else [],
        evidence={
            "events": len(log.events),
            "deliveries": deliveries,
            "compacted": refusals,
            "unseen": unseen,
        },
    )


class _Log:
    """All known events by position, and the contradictions among them."""

    def __init__(self, publishes: Sequence[Call]) -> None:
        self.publishes = {identity(call.invoke.value): call for call in publishes}
        if len(self.publishes) < len(publishes):
            raise HistoryError("an element was published twice; the `watch` model needs unique elements")
        self.events: dict[int, _Event] = {}
        self.anomalies: list[Anomaly] = []
        self.positions: list[int] = []
        self._by_element: dict[Hashable, _Event] = {}
        self._told: set[tuple[int, Hashable]] = set()
        for call in publishes:
            if call.type == "ok":
                self.learn(whole_number(_end(call)), call.invoke.value, call)

    def learn(self, position: int, element: Any, call: Call) -> None:
        key = identity(element)
        if (position, key) in self._told:
            return
        self._told.add((position, key))
        event = _Event(position, element, call)
        publish = self.publishes.get(key)
        if publish is None or precedes(_end(call), publish.invoke):
            found = _anomaly("unexpected-event", f"{event.source}, but no client had published it", call)
        elif publish.type == "fail":
            said = f"{event.source}, but {named(publish.invoke)} of it had failed"
            found = _anomaly("unexpected-event", said, publish, call)
        elif other := self._by_element.get(key) or self.events.get(position):
            kind = "conflicting-events" if other.position == position else "duplicate-event"
            found = _anomaly(kind, f"{other.source}, but {event.source}", other.call, call)
        else:
            self.events[position] = self._by_element[key] = event
            return
        self.anomalies.append(found)

    def close(self) -> None:
        self.positions = sorted(self.events)

    def first_from(self, position: int) -> _Event | None:
        at = bisect_left(self.positions, position)
        return self.events[self.positions[at]] if at < len(self.positions) else None


def _against_real_time(log: _Log) -> Iterator[Anomaly]:
    """Yield an anomaly for each event whose position contradicts the real-time order.

    That is the case if an event with a higher position was already known before this event's publish started.
    """
    earliest: _Event | None = None  # of those at higher positions
    for position in reversed(log.positions):
        event = log.events[position]
        publish = log.publishes[identity(event.element)]
        if earliest and precedes(_end(earliest.call), publish.invoke):
            said = f"{earliest.source}; {named(publish.invoke)} started later, but became {event}"
            yield _anomaly("reordered-event", said, earliest.call, publish, event.call)
        if earliest is None or precedes(_end(event.call), _end(earliest.call)):
            earliest = event


def _disorder(call: Call, batch: dict[str, Any]) -> list[Anomaly]:
    wanted = batch["from"]
    for at, (position, element) in enumerate(batch["events"]):
        if position < wanted:
            got = f"{_who(call)} got {_Event(position, element, call)}"
            if any(earlier == position for earlier, _ in batch["events"][:at]):
                return [_anomaly("duplicate-event", f"{got} twice", call)]
            if position < batch["from"]:
                return [_anomaly("old-event", f"{got}, but was watching from position {wanted} on", call)]
            return [_anomaly("reordered-event", f"{got} after position {wanted - 1}", call)]
        wanted = position + 1
    return []


def _skipped(log: _Log, call: Call, batch: dict[str, Any]) -> list[Anomaly]:
    wanted = batch["from"]
    for position, _ in batch["events"]:
        if position > wanted and (due := log.first_from(wanted)) and due.position < position:
            said = (
                f"{due.source}, but {_who(call)} skipped it: it was watching from position {wanted} on, and got"
                f" position {position} next"
            )
            return [_anomaly("skipped-event", said, due.call, call)]
        wanted = position + 1
    return []


def _silences(log: _Log, call: Call, batches: Sequence[dict[str, Any]]) -> Iterator[Anomaly | str]:
    """Yield a finding for each time that a watcher waited for a known event and did not receive it.

    The finding is an Anomaly if it proves a violation, and otherwise a string with a reason for an unknown verdict.
    """
    for at, batch in enumerate(batches):
        if "silent_s" not in batch:
            continue
        due = log.first_from(max([batch["from"], *(position + 1 for position, _ in batch["events"])]))
        if due is None or not precedes(_end(due.call), call.invoke):
            continue
        said = f"{due.source}, but {_who(call)} waited {batch['silent_s']:g} s for it in vain"
        if call.invoke.value == REPLAY:
            yield _anomaly("lost-event", f"{said}, with a new subscription after all faults", due.call, call)
        elif at + 1 == len(batches):
            yield said
        elif batches[at + 1]["events"] or "compacted" in batches[at + 1]:
            yield _anomaly("stalled-watch", f"{said}; a new subscription there was served", due.call, call)


def _batches(call: Call) -> Sequence[dict[str, Any]]:
    value = _end(call).value
    if call.type != "ok" and not isinstance(value, list):
        return ()
    if not is_list(value) or not all(map(_is_batch, value)):
        raise HistoryError(
            f"op {_end(call).index}: poll returned {value!r:.60}; expected a list of batches, such as"
            ' [{"from": 0, "events": [[position, element]]}]'
        )
    return list(value)


def _is_batch(batch: Any) -> bool:
    match batch:
        case {"from": int(), "events": list(events)} if isinstance(batch.get("silent_s", 0), int | float):
            return is_list(events) and all(
                is_list(one) and len(one) == 2 and type(one[0]) is int for one in events
            )
    return False


def _anomaly(kind: str, message: str, *calls: Call) -> Anomaly:
    ops = tuple(dict.fromkeys(call.invoke.index for call in calls))
    return Anomaly(kind, message, ops, time_ns=max(_end(call).time_ns for call in calls))


def _end(call: Call) -> Op:
    return call.completion or call.invoke


def _who(call: Call) -> str:
    return f"{named(call.invoke)} ({asker(call)})"
