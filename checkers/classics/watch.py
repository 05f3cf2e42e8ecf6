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
from itertools import zip_longest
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
        how = "acknowledged to" if self.call.invoke.f == "publish" else "delivered to"
        return f"{self} was {how} {_name_call(self.call)}"


def watch(history: History) -> Verdict:
    """Check the events that watchers received, including those from polls that were interrupted."""
    calls = sorted(history.calls(), key=lambda call: order(_end(call)))
    log = _Log([call for call in calls if call.invoke.f == "publish"])
    polls = [(call, _batches(call)) for call in calls if call.invoke.f == "poll"]
    batches = [(call, batch) for call, poll_batches in polls for batch in poll_batches]

    # Reconstruct the log from the positions reported to publishers (done by `_Log`) and to watchers.
    delivered_positions = set()
    for call, batch in batches:
        for position, element in batch["events"]:
            log.learn(position, element, call)
            delivered_positions.add(position)
    log.close()

    anomalies = [*log.anomalies, *_against_real_time(log)]
    for call, batch in batches:
        disorder = _disorder(call, batch)
        if disorder:
            anomalies += disorder
        else:
            # Skipped events can be found only in a batch that is in order.
            anomalies += _skipped(log, call, batch)
    unknown = []
    for call, poll_batches in polls:
        for finding in _silences(log, call, poll_batches):
            if isinstance(finding, Anomaly):
                anomalies.append(finding)
            elif "stopped_early" not in history.facts:
                # In a run that stopped early, faults may explain a silence, so it is not reported there.
                unknown.append(finding)

    event_count = len(delivered_positions)
    delivery_count = sum(len(batch["events"]) for _, batch in batches)
    refusal_count = sum("compacted" in batch for _, batch in batches)
    unseen_count = len(log.events.keys() - delivered_positions)
    summary = (
        f"{count(event_count, 'event')} delivered {count(delivery_count, 'time')}, in order and without gaps"
    )
    if refusal_count:
        summary += f"; {count(refusal_count, 'refusal')} of compacted positions"
    vacuous = []
    if event_count < 2:
        vacuous.append(f"{count(event_count, 'event')} delivered; at least two are needed")
    warnings = []
    # A few undelivered events at the end are normal. Warn only if they are the majority.
    if unseen_count > event_count:
        warnings.append(f"no watcher got {unseen_count} of {len(log.events)} events")
    return conclude(
        NAME,
        summary,
        anomalies=sorted(anomalies, key=lambda anomaly: anomaly.time_ns or 0),
        unknown=unknown,
        vacuous=vacuous,
        warnings=warnings,
        evidence={
            "events": len(log.events),
            "deliveries": delivery_count,
            "compacted": refusal_count,
            "unseen": unseen_count,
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
        self._reported: set[tuple[int, Hashable]] = set()
        for call in publishes:
            if call.type == "ok":
                self.learn(whole_number(_end(call)), call.invoke.value, call)

    def learn(self, position: int, element: Any, call: Call) -> None:
        """Add an event that `call` has reported, or record an anomaly if it contradicts what is known."""
        key = identity(element)
        if (position, key) in self._reported:
            return
        self._reported.add((position, key))

        event = _Event(position, element, call)
        publish = self.publishes.get(key)
        # A rival is a known event that has the same element at another position, or another element at this position.
        rival = self._by_element.get(key) or self.events.get(position)
        if publish is None or precedes(_end(call), publish.invoke):
            message = f"{event.source}, but no client had published it"
            self.anomalies.append(_anomaly("unexpected-event", message, call))
        elif publish.type == "fail":
            message = f"{event.source}, but {named(publish.invoke)} of it had failed"
            self.anomalies.append(_anomaly("unexpected-event", message, publish, call))
        elif rival is not None:
            kind = "conflicting-events" if rival.position == position else "duplicate-event"
            self.anomalies.append(_anomaly(kind, f"{rival.source}, but {event.source}", rival.call, call))
        else:
            self.events[position] = event
            self._by_element[key] = event

    def close(self) -> None:
        """Sort the positions for `first_from`. Call this after the last event has been added."""
        self.positions = sorted(self.events)

    def first_from(self, position: int) -> _Event | None:
        index = bisect_left(self.positions, position)
        return self.events[self.positions[index]] if index < len(self.positions) else None


def _against_real_time(log: _Log) -> Iterator[Anomaly]:
    """Yield an anomaly for each event whose position contradicts the real-time order.

    That is the case if an event with a higher position was already known before this event's publish started.
    """
    # Among the events at higher positions, the one that became known first.
    earliest: _Event | None = None
    for position in reversed(log.positions):
        event = log.events[position]
        publish = log.publishes[identity(event.element)]
        if earliest and precedes(_end(earliest.call), publish.invoke):
            message = f"{earliest.source}; {named(publish.invoke)} started later, but became {event}"
            yield _anomaly("reordered-event", message, earliest.call, publish, event.call)
        if earliest is None or precedes(_end(event.call), _end(earliest.call)):
            earliest = event


def _disorder(call: Call, batch: dict[str, Any]) -> list[Anomaly]:
    """Return an anomaly for the first event of a batch that goes back, if there is one."""
    next_position = batch["from"]
    for index, (position, element) in enumerate(batch["events"]):
        if position < next_position:
            delivery = f"{_name_call(call)} got {_Event(position, element, call)}"
            if any(earlier == position for earlier, _ in batch["events"][:index]):
                return [_anomaly("duplicate-event", f"{delivery} twice", call)]
            if position < batch["from"]:
                return [
                    _anomaly(
                        "old-event", f"{delivery}, but was watching from position {next_position} on", call
                    )
                ]
            return [_anomaly("reordered-event", f"{delivery} after position {next_position - 1}", call)]
        next_position = position + 1
    return []


def _skipped(log: _Log, call: Call, batch: dict[str, Any]) -> list[Anomaly]:
    """Return an anomaly for the first known event that a batch jumps over, if there is one."""
    next_position = batch["from"]
    for position, _ in batch["events"]:
        due_event = log.first_from(next_position) if position > next_position else None
        if due_event is not None and due_event.position < position:
            message = (
                f"{due_event.source}, but {_name_call(call)} skipped it: it was watching from position"
                f" {next_position} on, and got position {position} next"
            )
            return [_anomaly("skipped-event", message, due_event.call, call)]
        next_position = position + 1
    return []


def _silences(log: _Log, call: Call, batches: Sequence[dict[str, Any]]) -> Iterator[Anomaly | str]:
    """Yield a finding for each time that a watcher waited for a known event and did not receive it.

    The finding is an Anomaly if it proves a violation, and otherwise a string with a reason for an unknown verdict.

    batches: what one poll received. A batch has "silent_s" if it ended because nothing came for that many seconds;
        the next batch then comes from a new subscription at the same position
    """
    for batch, next_batch in zip_longest(batches, batches[1:]):
        if "silent_s" not in batch:
            continue
        next_position = max([batch["from"], *(position + 1 for position, _ in batch["events"])])
        due_event = log.first_from(next_position)
        if due_event is None or not precedes(_end(due_event.call), call.invoke):
            continue  # There was no known event to wait for.

        message = f"{due_event.source}, but {_name_call(call)} waited {batch['silent_s']:g} s for it in vain"
        if call.invoke.value == REPLAY:
            yield _anomaly(
                "lost-event", f"{message}, with a new subscription after all faults", due_event.call, call
            )
        elif next_batch is None:
            # No second subscription was tried, so the system may only have been slow.
            yield message
        elif next_batch["events"] or "compacted" in next_batch:
            # The new subscription got an answer, so the first subscription had stalled. (If the new subscription was
            # silent too, nothing is reported here. The next round of the loop judges that second silence.)
            yield _anomaly(
                "stalled-watch", f"{message}; a new subscription there was served", due_event.call, call
            )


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
                is_list(event) and len(event) == 2 and type(event[0]) is int for event in events
            )
    return False


def _anomaly(kind: str, message: str, *calls: Call) -> Anomaly:
    ops = tuple(dict.fromkeys(call.invoke.index for call in calls))
    return Anomaly(kind, message, ops, time_ns=max(_end(call).time_ns for call in calls))


def _end(call: Call) -> Op:
    return call.completion or call.invoke


def _name_call(call: Call) -> str:
    return f"{named(call.invoke)} ({asker(call)})"
