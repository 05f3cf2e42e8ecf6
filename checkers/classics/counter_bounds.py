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
_FEW = 8


def counter_bounds(history: History) -> Verdict:
    """Judge whether each read is within its bounds.

    Raises HistoryError if the value of an add or a read is not an integer.
    """
    calls = list(history.calls())
    reads = _bounded_reads(history, calls)
    adds = [call for call in calls if call.invoke.f != "read" and call.type != "fail"]
    wrong = [read for read in reads if not read.low <= read.value <= read.high]
    # Those that are not named need no reasons.
    anomalies = [read.anomaly(adds if at < ANOMALIES_NAMED else ()) for at, read in enumerate(wrong)]
    return conclude(
        NAME,
        f"{count(len(reads), 'read')}, each between the smallest and the largest possible sum",
        anomalies=anomalies,
        vacuous=[
            *([] if reads else ["no read of the counter was answered"]),
            *([] if adds else ["no addition can have happened"]),
        ],
        evidence={
            "reads": len(reads),
            "adds": len(adds),
            "acknowledged": sum(call.type == "ok" for call in adds),
            "widest_bounds": max((read.high - read.low for read in reads), default=0),
        },
    )


def amount_of(op: Op) -> int:
    """Return by how much an operation changes the counter. An increment or decrement without a value counts as 1."""
    by = 1 if op.value is None and op.f != "add" else whole_number(op)
    return -by if op.f == "decrement" else by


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
        done = self.call.completion
        by_then = [add.invoke.index for add in adds if done is not None and precedes(add.invoke, done)]
        message = f"{named(read)} ({asker(self.call)}) returned {self.value}, but {bound} by then"
        shown = by_then if len(by_then) <= _FEW else []
        return Anomaly(kind, message, tuple(sorted([read.index, *shown])), time_ns=read.time_ns)


def _bounded_reads(history: History, calls: list[Call]) -> list[_Read]:
    """Return each read with the lowest and the highest value that it may have returned.

    The bounds come from the additions that certainly happened and those that may have happened. Positive and negative
    amounts are summed separately.
    """
    steps: list[tuple[Op, Call]] = [(call.invoke, call) for call in calls]
    steps += [(call.completion, call) for call in calls if call.completion is not None]
    certain_up = certain_down = possible_up = possible_down = 0
    begun: dict[int, tuple[int, int]] = {}
    reads: list[_Read] = []
    for op, call in sorted(steps, key=lambda step: order(step[0])):
        if call.invoke.f == "read":
            if op is call.invoke:
                begun[op.index] = certain_up, certain_down
            elif op.type == "ok" and is_recorded(history, op):
                up, down = begun[call.invoke.index]
                reads.append(_Read(call, whole_number(op), up + possible_down, possible_up + down))
            continue
        if call.type == "fail":
            continue
        amount = amount_of(call.invoke)
        if op is call.invoke:
            possible_up += max(0, amount)
            possible_down += min(0, amount)
        elif op.type == "ok":
            certain_up += max(0, amount)
            certain_down += min(0, amount)
    return reads
