"""Queues that are drained at the end: each element must be dequeued as often as it was enqueued.

This follows Jepsen's total-queue. Elements are counted, and their order does not matter. A `drain` counts as a dequeue
of each element that it returned. There are three differences from Jepsen:

- An element must not be dequeued more often than enqueued, unless the queue promises only at-least-once delivery.
- An element must not be dequeued before it was enqueued.
- An element counts as lost only if the queue was found empty after its enqueue: by a drain, or by a dequeue that
  returned nil or failed because the queue was empty.

An at-least-once queue must redeliver an element that a crashed dequeue removed, so a crash cannot explain a loss.
In other queues, each dequeue that crashed before the queue was last found empty may have removed one element. If such
dequeues can explain all missing elements, the verdict is unknown. With the option `auto_ack`, it is yes with a warning
instead. That option means that the queue deletes an element as soon as it has sent the element.

A crashed drain that recorded a list has removed those elements, and also counts as one crashed dequeue. A crashed drain
without a list may have removed any number of elements, so missing elements make the verdict unknown.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any

from crosswind.checkers.classics.calls import (
    acknowledged,
    attempted,
    elements,
    failure,
    identity,
    named,
    precedes,
)
from crosswind.checkers.history import Call, History, Op, order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "total-queue"
# Errors of a dequeue that found the queue empty; in some histories it has none.
_EMPTY = re.compile(r"empty|exhausted|nothing|not.found|no.(?:more|element|item|job|message)", re.IGNORECASE)
_STATE_DELIVERY = (
    'if the queue delivers such elements again, they are lost: state delivery = "at-least-once" in the'
    " system's class, or judge with --at-least-once alone"
)


def total_queue(history: History, *, at_least_once: bool = False, auto_ack: bool = False) -> Verdict:
    """Check that each element was dequeued as often as it was enqueued.

    at_least_once: whether an element may be delivered more than once. If this is set and `auto_ack` is not,
        every lost element is an anomaly
    auto_ack: whether a crashed dequeue may have removed an element permanently

    A successful dequeue of nil means that the queue was empty. Raises HistoryError if a drain did not return a list.
    """
    calls = list(history.calls())
    found = _elements(calls)
    empties = _Empties(calls)
    emptied = empties.last
    due = {key: element.due(emptied) for key, element in found.items()}
    lost = {key: due[key] - len(found[key].taken) for key in found if due[key] > len(found[key].taken)}
    unread = sum(
        max(0, len(element.acknowledged) - max(due[key], len(element.taken)))
        for key, element in found.items()
    )
    crashed = [call for call in calls if call.invoke.f in ("dequeue", "drain") and call.type == "info"]
    in_time = [call for call in crashed if empties.end is not None and precedes(call.invoke, empties.end)]
    draining = sum(call.invoke.f == "drain" and not _is_partial_drain(call) for call in in_time)
    takers = [] if at_least_once and not auto_ack else [call.invoke for call in in_time]
    taking = len(takers)
    explained = draining > 0 or sum(lost.values()) <= taking
    anomalies = [
        *([] if explained else [_lost(found[key], times, taking, emptied) for key, times in lost.items()]),
        *_wrongly_taken(found.values(), at_least_once=at_least_once),
    ]
    taken = sum(len(element.taken) for element in found.values())
    enqueued = sum(len(element.acknowledged) for element in found.values())
    unknown: list[str] = []
    warnings: list[str] = []
    if lost and explained:
        missing = f"{count(sum(lost.values()), 'acknowledged element')} never came out, and may be lost, or taken by"
        excuse = f"{missing} {count(taking, 'dequeue')} that crashed"
        if draining:
            unknown.append(f"{missing} {count(draining, 'drain')} that crashed without a list of elements")
        elif doubt := _missing_too_early(found, lost, takers, empties):
            unknown.append(f"{excuse}; but {doubt}; {_STATE_DELIVERY}")
        elif auto_ack:
            warnings.append(f"{excuse}; {_STATE_DELIVERY}")
        else:
            unknown.append(
                f"{excuse}; if the queue forgets what it has sent, judge with --auto-ack, else with --at-least-once"
            )
    if unread and (taken or emptied is not None):
        unknown.append(
            f"{count(unread, 'acknowledged element')} did not come out, and no later dequeue found the queue"
            " empty; end with a drain"
        )
    return conclude(
        NAME,
        f"{count(enqueued, 'acknowledged element')} came out"
        + (f", but for {sum(lost.values())} that dequeues which crashed may have taken" if lost else "")
        + ("" if at_least_once else ", none more often than it went in"),
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if taken or sum(due.values()) else ["no dequeue could have returned an element"],
        evidence={
            "attempted": sum(len(element.asked) for element in found.values()),
            "acknowledged": enqueued,
            "dequeued": taken,
            "lost": sum(lost.values()),
            "recovered": sum(element.recovered for element in found.values()),
            "crashed_dequeues": len(crashed),
        },
        warnings=warnings,
    )


@dataclass(slots=True)
class _Element:
    """One value, and the operations that enqueued and dequeued it.

    asked:        the enqueues that did not fail, in order
    refused:      the completion of an enqueue that failed
    acknowledged: the completions of the enqueues that succeeded
    taken:        the invocation and completion of each dequeue or drain that returned it, in order of completion
    """

    value: Any
    asked: list[Op] = field(default_factory=list)
    refused: Op | None = None
    acknowledged: list[Op] = field(default_factory=list)
    taken: list[tuple[Op, Op]] = field(default_factory=list)

    def due(self, emptied: Op | None) -> int:
        """Count this element's enqueues that were acknowledged before `emptied` started.

        emptied: the invocation of a dequeue or drain that found the queue empty, or None
        """
        return 0 if emptied is None else sum(precedes(done, emptied) for done in self.acknowledged)

    @property
    def recovered(self) -> int:
        return max(0, min(len(self.taken), len(self.asked)) - len(self.acknowledged))


def _elements(calls: Sequence[Call]) -> dict[Hashable, _Element]:
    found: dict[Hashable, _Element] = {}
    for invoke, done in attempted(calls, "enqueue"):
        element = found.setdefault(identity(invoke.value), _Element(invoke.value))
        element.asked.append(invoke)
        if done is not None:
            element.acknowledged.append(done)
    for call in calls:
        if call.invoke.f == "enqueue" and call.type == "fail":
            value = call.invoke.value
            found.setdefault(identity(value), _Element(value)).refused = call.completion
    for invoke, done, value in sorted(_taken(calls), key=lambda one: order(one[1])):
        found.setdefault(identity(value), _Element(value)).taken.append((invoke, done))
    return found


def _taken(calls: Sequence[Call]) -> Iterator[tuple[Op, Op, Any]]:
    for invoke, done in acknowledged(calls, "dequeue"):
        if done.value is not None:
            yield invoke, done, done.value
    for call in calls:
        if call.invoke.f == "drain" and call.completion and (call.type == "ok" or _is_partial_drain(call)):
            for value in elements(call.completion):
                yield call.invoke, call.completion, value


def _is_partial_drain(call: Call) -> bool:
    return call.type == "info" and call.completion is not None and isinstance(call.completion.value, list)


def _emptied(calls: Sequence[Call]) -> Iterator[tuple[Op, Op]]:
    """Yield (invocation, completion) for each dequeue or drain that found or left the queue empty."""
    for call in calls:
        f = call.invoke.f
        done = call.completion
        if f not in ("dequeue", "drain") or done is None:
            continue
        empty = f == "drain" or done.value is None
        refused = done.error is None or _EMPTY.search(done.error)
        if (call.type == "ok" and empty) or (call.type == "fail" and refused):
            yield call.invoke, done


def _earlier(one: Op, other: Op) -> Op:
    return min(one, other, key=order)


class _Empties:
    """The dequeues and drains that found the queue empty.

    last: the latest of their invocations
    end:  the latest of their completions
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        pairs = list(_emptied(calls))
        self.last = pairs[-1][0] if pairs else None
        self.end = max((done for _, done in pairs), key=order, default=None)
        self._starts = [order(invoke) for invoke, _ in pairs]
        ends = (done for _, done in reversed(pairs))
        self._first_ends = list(accumulate(ends, _earlier))[::-1]

    def after(self, op: Op) -> Op | None:
        """Return the earliest completion of an operation that started after `op` and found the queue empty."""
        at = bisect_right(self._starts, order(op))
        return self._first_ends[at] if at < len(self._starts) else None


def _missing_too_early(
    found: dict[Hashable, _Element], lost: dict[Hashable, int], takers: Sequence[Op], empties: _Empties
) -> str | None:
    """Describe an element that was already missing before any crashed dequeue could have removed it, or return None.

    This does not prove a loss, since the queue may deliver elements late. So the result is also None if the queue
    delivered any other element late.
    """
    gone: list[tuple[Op, Any]] = []
    for key, element in found.items():
        empty = empties.after(max(element.acknowledged, key=order)) if element.acknowledged else None
        if empty is None:
            continue
        if element.taken and precedes(empty, element.taken[0][0]):
            return None
        gone += [(empty, element.value)] * lost.get(key, 0)
    for (empty, value), taker in zip(sorted(gone, key=lambda one: order(one[0])), takers, strict=False):
        if precedes(empty, taker):
            return (
                f"the queue was found empty (#{empty.index}) before one of them could take element {value!r}"
            )
    return None


def _lost(element: _Element, times: int, crashed: int, emptied: Op | None) -> Anomaly:
    assert emptied is not None  # or nothing would be missing
    again = f" {times} more times" if element.taken else ""
    but = (
        f"; dequeues that crashed can have taken {count(crashed, 'element')} in all, not so many"
        if crashed
        else ""
    )
    message = (
        f"element {element.value!r} of {listed(map(named, element.asked[:8]))} was acknowledged, but never"
        f" came out{again}, and {named(emptied)} left nothing in the queue{but}"
    )
    ops = tuple(op.index for op in (*element.asked, *(invoke for invoke, _ in element.taken), emptied))
    return Anomaly("lost-element", message, ops, time_ns=element.asked[0].time_ns)


def _wrongly_taken(found: Iterable[_Element], *, at_least_once: bool) -> Iterator[Anomaly]:
    for element in found:
        out = [invoke for invoke, _ in element.taken]
        names = listed(map(named, out[:8]))
        ops = tuple(sorted(op.index for op in (*element.asked, *out)))
        if out and not element.asked:
            why = "which was never enqueued"
            if element.refused is not None:
                why = f"whose enqueue is recorded as failed{failure(element.refused)}"
            message = f"{names} returned element {element.value!r}, {why}"
            yield Anomaly("unexpected-element", message, ops, time_ns=out[0].time_ns)
        elif len(out) > len(element.asked) and not at_least_once:
            message = (
                f"element {element.value!r} came out {len(out)} times, by {names}, but was enqueued"
                f" {count(len(element.asked), 'time')}, by {listed(map(named, element.asked[:8]))}"
            )
            yield Anomaly("duplicate-element", message, ops, time_ns=out[-1].time_ns)
        # An element that is delivered again needs no enqueue of its own.
        needed = element.asked[:1] if at_least_once else element.asked
        for (invoke, done), asked in zip(element.taken, needed, strict=False):
            if precedes(done, asked):
                message = (
                    f"{named(invoke)} returned element {element.value!r} before {named(asked)} put it there"
                )
                yield Anomaly(
                    "unexpected-element", message, (invoke.index, asked.index), time_ns=done.time_ns
                )
                break
