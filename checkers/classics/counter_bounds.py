"""Checks that each read of a counter is between the smallest and the largest possible sum.

This follows Jepsen's counter. A read must include every addition that completed before the read started. It may
include any addition that started before the read completed. Each read is checked separately, whereas the model
`counter` also compares reads with each other.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from crosswind.checkers.classics.calls import is_recorded, named, precedes, whole_number
from crosswind.checkers.history import Call, History, Op, order
from crosswind.checkers.verdict import ANOMALIES_NAMED, Anomaly, Verdict, conclude
from crosswind.checkers.words import asker, count

NAME = "counter-bounds"
_MAX_ADDS_SHOWN = 8


def counter_bounds(history: History) -> Verdict:
    """Judge whether each read is within its bounds.

    Raises HistoryError if the value of an add or a read is not an integer.
    """
    calls = list(history.calls())
    reads = _bounded_reads(history, calls)
    adds = [call for call in calls if call.invoke.f != "read" and call.type != "fail"]

    wrong_reads = [read for read in reads if not read.low <= read.value <= read.high]
    # A verdict describes only its first anomalies, so the others need no list of additions.
    anomalies = [read.anomaly(adds) for read in wrong_reads[:ANOMALIES_NAMED]]
    anomalies += [read.anomaly(()) for read in wrong_reads[ANOMALIES_NAMED:]]

    vacuous = []
    if not reads:
        vacuous.append("no read of the counter was answered")
    if not adds:
        vacuous.append("no addition can have happened")
    return conclude(
        NAME,
        f"{count(len(reads), 'read')}, each between the smallest and the largest possible sum",
        anomalies=anomalies,
        vacuous=vacuous,
        evidence={
            "reads": len(reads),
            "adds": len(adds),
            "acknowledged": sum(call.type == "ok" for call in adds),
            "widest_bounds": max((read.high - read.low for read in reads), default=0),
        },
    )


def amount_of(op: Op) -> int:
    """Return by how much an operation changes the counter. An increment or decrement without a value counts as 1."""
    amount = 1 if op.value is None and op.f != "add" else whole_number(op)
    return -amount if op.f == "decrement" else amount


@dataclass(slots=True)
class _Read:
    call: Call
    value: int
    low: int
    high: int

    def anomaly(self, adds: Sequence[Call]) -> Anomaly:
        """Return the anomaly for a read that is out of bounds.

        It also lists the additions that started before the read completed, if there are only a few.
        """
        if self.value < self.low:
            bound = f"at least {self.low} must have been counted"
            kind = "below-bounds"
        else:
            bound = f"at most {self.high} can have been counted"
            kind = "above-bounds"
        read = self.call.invoke
        completion = self.call.completion
        started_adds = [
            add.invoke.index for add in adds if completion is not None and precedes(add.invoke, completion)
        ]
        message = f"{named(read)} ({asker(self.call)}) returned {self.value}, but {bound} by then"
        shown_adds = started_adds if len(started_adds) <= _MAX_ADDS_SHOWN else []
        return Anomaly(kind, message, tuple(sorted([read.index, *shown_adds])), time_ns=read.time_ns)


def _bounded_reads(history: History, calls: list[Call]) -> list[_Read]:
    """Return each read with the lowest and the highest value that it may have returned.

    The bounds come from the additions that certainly happened and those that may have happened. Positive and negative
    amounts are summed separately.
    """
    events: list[tuple[Op, Call]] = [(call.invoke, call) for call in calls]
    events += [(call.completion, call) for call in calls if call.completion is not None]
    events.sort(key=lambda event: order(event[0]))

    # An addition is possible from its invocation on, and certain once it is acknowledged.
    certain_up = certain_down = possible_up = possible_down = 0
    # {index of a read's invocation: (certain_up, certain_down) at that moment}
    certain_at_start: dict[int, tuple[int, int]] = {}
    reads: list[_Read] = []
    for op, call in events:
        is_invocation = op is call.invoke
        if call.invoke.f == "read":
            if is_invocation:
                certain_at_start[op.index] = certain_up, certain_down
            elif op.type == "ok" and is_recorded(history, op):
                required_up, required_down = certain_at_start[call.invoke.index]
                # The lowest value includes only the increments that were certain when the read started, but every
                # decrement that was possible when it ended. For the highest value, it is the other way round.
                low = required_up + possible_down
                high = required_down + possible_up
                reads.append(_Read(call, whole_number(op), low, high))
        elif call.type != "fail":
            amount = amount_of(call.invoke)
            if is_invocation:
                possible_up += max(0, amount)
                possible_down += min(0, amount)
            elif op.type == "ok":
                certain_up += max(0, amount)
                certain_down += min(0, amount)
    return reads
