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
# The most operations that a message names.
_MAX_NAMED = 8
# The errors of a dequeue that found the queue empty. In some histories, such a dequeue fails without an error.
_EMPTY_ERROR = re.compile(
    r"empty|exhausted|nothing|not.found|no.(?:more|element|item|job|message)", re.IGNORECASE
)
_DELIVERY_ADVICE = (
    'if the queue delivers such elements again, they are lost: state delivery = "at-least-once" in the'
    " system's class, or judge with --at-least-once alone"
)


def total_queue(history: History, *, at_least_once: bool = False, auto_ack: bool = False) -> Verdict:
    """Check that each element was dequeued as often as it was enqueued.

    at_least_once: whether an element may be delivered more than once. If this is set and `auto_ack` is not,
        crashed dequeues cannot explain a missing element
    auto_ack: whether a crashed dequeue may have removed an element permanently

    A successful dequeue of nil means that the queue was empty. Raises HistoryError if a drain did not return a list.
    """
    calls = list(history.calls())
    by_key = _elements(calls)
    empties = _EmptyObservations(calls)

    # Count per element, since one value may be enqueued several times. An enqueue is due if it was acknowledged before
    # the queue was last found empty. Each due enqueue without a dequeue is lost. A later enqueue without a dequeue is
    # unchecked: the element may still be in the queue.
    due_count = 0
    unchecked_count = 0
    lost_times: dict[Hashable, int] = {}
    for key, element in by_key.items():
        due_times = element.due(empties.last)
        due_count += due_times
        if due_times > len(element.dequeues):
            lost_times[key] = due_times - len(element.dequeues)
        checked_times = max(due_times, len(element.dequeues))
        unchecked_count += max(0, len(element.acknowledged) - checked_times)
    lost_count = sum(lost_times.values())

    # A call that crashed may have removed elements, if it began before the queue was last found empty.
    crashed_calls = [call for call in calls if call.invoke.f in ("dequeue", "drain") and call.type == "info"]
    early_crashes = [
        call for call in crashed_calls if empties.end is not None and precedes(call.invoke, empties.end)
    ]
    unrecorded_drain_count = sum(
        call.invoke.f == "drain" and not _is_partial_drain(call) for call in early_crashes
    )
    must_redeliver = at_least_once and not auto_ack
    # A taker is a crashed call that may have removed an element, and so can explain one missing element. A queue that
    # must redeliver has no takers, because it would have delivered such an element again.
    takers = [] if must_redeliver else [call.invoke for call in early_crashes]

    anomalies: list[Anomaly] = []
    unknown: list[str] = []
    warnings: list[str] = []
    missing = f"{count(lost_count, 'acknowledged element')} never came out, and may be lost, or taken by"
    # Missing elements are anomalies only if the crashed calls cannot have removed all of them.
    if lost_count and unrecorded_drain_count:
        unknown.append(
            f"{missing} {count(unrecorded_drain_count, 'drain')} that crashed without a list of elements"
        )
    elif lost_count > len(takers):
        anomalies += [
            _lost(by_key[key], times, len(takers), empties.last) for key, times in lost_times.items()
        ]
    elif lost_count:
        explanation = f"{missing} {count(len(takers), 'dequeue')} that crashed"
        if objection := _missing_too_early(by_key, lost_times, takers, empties):
            unknown.append(f"{explanation}; but {objection}; {_DELIVERY_ADVICE}")
        elif auto_ack:
            warnings.append(f"{explanation}; {_DELIVERY_ADVICE}")
        else:
            unknown.append(
                f"{explanation}; if the queue forgets what it has sent, judge with --auto-ack,"
                " else with --at-least-once"
            )
    anomalies += _wrong_dequeues(by_key.values(), at_least_once=at_least_once)

    dequeued_count = sum(len(element.dequeues) for element in by_key.values())
    enqueued_count = sum(len(element.acknowledged) for element in by_key.values())
    if unchecked_count and (dequeued_count or empties.last is not None):
        unknown.append(
            f"{count(unchecked_count, 'acknowledged element')} did not come out, and no later dequeue found the queue"
            " empty; end with a drain"
        )
    return conclude(
        NAME,
        _summary(enqueued_count, lost_count, at_least_once=at_least_once),
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if dequeued_count or due_count else ["no dequeue could have returned an element"],
        evidence={
            "attempted": sum(len(element.enqueues) for element in by_key.values()),
            "acknowledged": enqueued_count,
            "dequeued": dequeued_count,
            "lost": lost_count,
            "recovered": sum(element.recovered for element in by_key.values()),
            "crashed_dequeues": len(crashed_calls),
        },
        warnings=warnings,
    )


def _summary(enqueued_count: int, lost_count: int, *, at_least_once: bool) -> str:
    summary = f"{count(enqueued_count, 'acknowledged element')} came out"
    if lost_count:
        summary += f", but for {lost_count} that dequeues which crashed may have taken"
    if not at_least_once:
        summary += ", none more often than it went in"
    return summary


@dataclass(slots=True)
class _Element:
    """One value, and the operations that enqueued and dequeued it.

    enqueues:     the enqueues that did not fail, in order
    refused:      the completion of an enqueue that failed
    acknowledged: the completions of the enqueues that succeeded
    dequeues:     the invocation and completion of each dequeue or drain that returned it, in order of completion
    """

    value: Any
    enqueues: list[Op] = field(default_factory=list)
    refused: Op | None = None
    acknowledged: list[Op] = field(default_factory=list)
    dequeues: list[tuple[Op, Op]] = field(default_factory=list)

    def due(self, emptied: Op | None) -> int:
        """Count this element's enqueues that were acknowledged before `emptied` started.

        emptied: the invocation of a dequeue or drain that found the queue empty, or None
        """
        return (
            0 if emptied is None else sum(precedes(completion, emptied) for completion in self.acknowledged)
        )

    @property
    def recovered(self) -> int:
        """How often the element came out although its enqueue had crashed."""
        return max(0, min(len(self.dequeues), len(self.enqueues)) - len(self.acknowledged))


def _elements(calls: Sequence[Call]) -> dict[Hashable, _Element]:
    """Return each value that was enqueued or dequeued, with its operations, by its `identity`."""
    by_key: dict[Hashable, _Element] = {}

    def element_of(value: Any) -> _Element:
        return by_key.setdefault(identity(value), _Element(value))

    for invoke, acknowledgement in attempted(calls, "enqueue"):
        element = element_of(invoke.value)
        element.enqueues.append(invoke)
        if acknowledgement is not None:
            element.acknowledged.append(acknowledgement)
    for call in calls:
        if call.invoke.f == "enqueue" and call.type == "fail":
            element_of(call.invoke.value).refused = call.completion
    in_order_of_completion = sorted(_dequeued_values(calls), key=lambda dequeue: order(dequeue[1]))
    for invoke, completion, value in in_order_of_completion:
        element_of(value).dequeues.append((invoke, completion))
    return by_key


def _dequeued_values(calls: Sequence[Call]) -> Iterator[tuple[Op, Op, Any]]:
    """Yield (invocation, completion, value) for each value that a dequeue or a drain returned."""
    for invoke, completion in acknowledged(calls, "dequeue"):
        if completion.value is not None:
            yield invoke, completion, completion.value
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
        completion = call.completion
        if f not in ("dequeue", "drain") or completion is None:
            continue
        result_means_empty = f == "drain" or completion.value is None
        error_means_empty = completion.error is None or _EMPTY_ERROR.search(completion.error)
        if (call.type == "ok" and result_means_empty) or (call.type == "fail" and error_means_empty):
            yield call.invoke, completion


def _earlier(first: Op, second: Op) -> Op:
    return min(first, second, key=order)


class _EmptyObservations:
    """The dequeues and drains that found the queue empty.

    last: the latest of their invocations
    end:  the latest of their completions
    """

    def __init__(self, calls: Sequence[Call]) -> None:
        pairs = list(_emptied(calls))
        self.last = pairs[-1][0] if pairs else None
        self.end = max((completion for _, completion in pairs), key=order, default=None)
        self._starts = [order(invoke) for invoke, _ in pairs]
        # For each of them, the earliest completion among it and all that started later.
        ends_backwards = (completion for _, completion in reversed(pairs))
        self._first_ends = list(accumulate(ends_backwards, _earlier))[::-1]

    def after(self, op: Op) -> Op | None:
        """Return the earliest completion of an operation that started after `op` and found the queue empty."""
        index = bisect_right(self._starts, order(op))
        return self._first_ends[index] if index < len(self._starts) else None


def _missing_too_early(
    by_key: dict[Hashable, _Element],
    lost_times: dict[Hashable, int],
    takers: Sequence[Op],
    empties: _EmptyObservations,
) -> str | None:
    """Describe an element that was already missing before any crashed dequeue could have removed it, or return None.

    This does not prove a loss, since the queue may deliver elements late. So the result is also None if the queue
    delivered any other element late.

    lost_times: {key of an element: how many of its enqueues never came out}
    takers:     the invocations of the crashed dequeues, in order. Each may have removed one element
    """
    # For each loss: (the completion that first found the queue empty without the element, its value).
    losses: list[tuple[Op, Any]] = []
    for key, element in by_key.items():
        if not element.acknowledged:
            continue
        found_empty = empties.after(max(element.acknowledged, key=order))
        if found_empty is None:
            continue
        if element.dequeues:
            first_dequeue, _ = element.dequeues[0]
            if precedes(found_empty, first_dequeue):
                return None  # The queue has delivered this element late.
        losses += [(found_empty, element.value)] * lost_times.get(key, 0)

    # The first n losses can be explained only if n crashed dequeues began before the n-th loss was observed.
    losses.sort(key=lambda loss: order(loss[0]))
    for (found_empty, value), taker in zip(losses, takers, strict=False):
        if precedes(found_empty, taker):
            return f"the queue was found empty (#{found_empty.index}) before one of them could take element {value!r}"
    return None


def _lost(element: _Element, times: int, crashed_count: int, emptied: Op | None) -> Anomaly:
    assert emptied is not None  # Otherwise nothing would be missing.
    again = f" {times} more times" if element.dequeues else ""
    message = (
        f"element {element.value!r} of {listed(map(named, element.enqueues[:_MAX_NAMED]))} was acknowledged, but never"
        f" came out{again}, and {named(emptied)} left nothing in the queue"
    )
    if crashed_count:
        message += (
            f"; dequeues that crashed can have taken {count(crashed_count, 'element')} in all, not so many"
        )
    ops = tuple(op.index for op in (*element.enqueues, *(invoke for invoke, _ in element.dequeues), emptied))
    return Anomaly("lost-element", message, ops, time_ns=element.enqueues[0].time_ns)


def _wrong_dequeues(all_elements: Iterable[_Element], *, at_least_once: bool) -> Iterator[Anomaly]:
    """Yield anomalies for the elements that came out without an enqueue, too often, or before their enqueue."""
    for element in all_elements:
        dequeues = [invoke for invoke, _ in element.dequeues]
        dequeue_names = listed(map(named, dequeues[:_MAX_NAMED]))
        ops = tuple(sorted(op.index for op in (*element.enqueues, *dequeues)))

        if dequeues and not element.enqueues:
            reason = "which was never enqueued"
            if element.refused is not None:
                reason = f"whose enqueue is recorded as failed{failure(element.refused)}"
            message = f"{dequeue_names} returned element {element.value!r}, {reason}"
            yield Anomaly("unexpected-element", message, ops, time_ns=dequeues[0].time_ns)
        elif len(dequeues) > len(element.enqueues) and not at_least_once:
            enqueue_names = listed(map(named, element.enqueues[:_MAX_NAMED]))
            message = (
                f"element {element.value!r} came out {len(dequeues)} times, by {dequeue_names}, but was enqueued"
                f" {count(len(element.enqueues), 'time')}, by {enqueue_names}"
            )
            yield Anomaly("duplicate-element", message, ops, time_ns=dequeues[-1].time_ns)

        # The n-th dequeue must not end before the n-th enqueue begins. A redelivery needs no enqueue of its own.
        needed_enqueues = element.enqueues[:1] if at_least_once else element.enqueues
        for (dequeue, completion), enqueue in zip(element.dequeues, needed_enqueues, strict=False):
            if precedes(completion, enqueue):
                message = f"{named(dequeue)} returned element {element.value!r} before {named(enqueue)} put it there"
                yield Anomaly(
                    "unexpected-element", message, (dequeue.index, enqueue.index), time_ns=completion.time_ns
                )
                break
