"""Explains counter values that no combination of the completed and concurrent additions can produce.

Every condition is checked against all operations of the object, not only those of the counterexample.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any

from crosswind.checkers.linear.contradictions.telling import (
    Explanation,
    Scene,
    outcome,
    value_text,
    with_process,
)
from crosswind.checkers.linear.operations import Operation

_STARTED = "started before it completed"
_COMPLETED = "completed before it started"


def numbers(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions in the history of a counter."""
    for read in scene.returned("read"):
        if read.result is None:
            yield Explanation("out-of-bounds", f"{outcome(read)}, but a counter always holds a number")
            return
    adds = [op for op in scene.operations if op.f in ("add", "fetch-add")]
    yield from _out_of_bounds(scene, adds)
    if all(op.argument > 0 for op in adds):
        yield from _same_number(scene)
    if all(op.argument >= 0 for op in adds):
        yield from _going_back(scene)


def _value_before(op: Operation) -> Any:
    """Return the counter value that a read or a fetch-add observed."""
    return op.result[1] if op.f == "fetch-add" else op.result


class _Sums:
    """Prefix sums of (rank, amount) pairs, which give the total of the amounts before any rank."""

    def __init__(self, amounts: Sequence[tuple[int, int]]) -> None:
        ordered = sorted(amounts)
        self._ranks = [rank for rank, _ in ordered]
        self._sums = [0, *accumulate(amount for _, amount in ordered)]

    def below(self, rank: int) -> int:
        return self._sums[bisect_left(self._ranks, rank)]


def _out_of_bounds(scene: Scene, adds: Sequence[Operation]) -> Iterator[Explanation]:
    """Yield a contradiction for each observed value that is below or above all sums that were possible then."""
    increments = [op for op in adds if op.argument > 0]
    decrements = [op for op in adds if op.argument < 0]
    started_increments = _Sums([(op.invoked, op.argument) for op in increments])
    started_decrements = _Sums([(op.invoked, op.argument) for op in decrements])
    completed_increments = _Sums([(op.returned, op.argument) for op in increments])
    completed_decrements = _Sums([(op.returned, op.argument) for op in decrements])

    for op in scene.returned("read", "fetch-add"):
        # The highest possible value includes every increment that started before `op` returned, but only those
        # decrements that completed before `op` started. For the lowest value, increments and decrements swap roles.
        # A fetch-add sees the counter without its own amount, so we subtract that amount from the started operations.
        own_amount = op.argument if op.f == "fetch-add" else 0
        possible_increase = started_increments.below(op.returned) - max(own_amount, 0)
        highest = possible_increase + completed_decrements.below(op.invoked)
        certain_increase = completed_increments.below(op.invoked)
        possible_decrease = started_decrements.below(op.returned) - min(own_amount, 0)
        lowest = certain_increase + possible_decrease
        if lowest <= _value_before(op) <= highest:
            continue

        if _value_before(op) < lowest:
            bound = f"at least {lowest}"
            which_additions = _COMPLETED
            which_subtractions = _STARTED
        else:
            bound = f"at most {highest}"
            which_additions = _STARTED
            which_subtractions = _COMPLETED
        message = (
            f"{outcome(op)}, but it was {bound}, which is the sum of all additions that {which_additions}"
        )
        if decrements:
            message += f", less all subtractions that {which_subtractions}"
        yield Explanation("out-of-bounds", message)


def _same_number(scene: Scene) -> Iterator[Explanation]:
    first_by_value: dict[Any, Operation] = {}
    for op in scene.returned("fetch-add"):
        other = first_by_value.setdefault(_value_before(op), op)
        if other is not op:
            yield Explanation(
                "same-number-twice",
                f"{with_process(other)} and {with_process(op)} both found {value_text(_value_before(op))},"
                " though each addition makes the"
                " number greater",
            )


def _going_back(scene: Scene) -> Iterator[Explanation]:
    """Yield a contradiction where an operation saw a lower number than an earlier one left.

    The caller has checked that no operation subtracts, so the counter can only grow.
    """
    observers = sorted(scene.returned("read", "fetch-add"), key=lambda op: op.returned)
    returns = [op.returned for op in observers]
    greatest_so_far = list(accumulate(observers, _greater))
    # Compare each operation with the one that left the greatest number among those that completed before it started.
    for late in observers:
        completed_before = bisect_left(returns, late.invoked)
        if not completed_before:
            continue
        early = greatest_so_far[completed_before - 1]
        if _value_before(late) < _value_after(early):
            yield Explanation(
                "reads-go-back",
                f"{outcome(late)}, but {with_process(early)}, which completed before it started, had left the number at"
                f" {value_text(_value_after(early))}, and nothing was ever subtracted",
            )


def _value_after(op: Operation) -> Any:
    return _value_before(op) + (op.argument if op.f == "fetch-add" else 0)


def _greater(one: Operation, two: Operation) -> Operation:
    return max(one, two, key=_value_after)
