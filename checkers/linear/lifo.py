"""A linearizability check in O(n log n) for stacks whose values are all different.

A valid order splits into parts at the moments when the stack is empty. In each part, one outermost value is pushed
first and popped last, and the other values form a valid order between the two. Removing values keeps an order valid,
so the algorithm may pick any value that can be the outermost. It removes that value, and splits the rest again.

This is the method of Lee and Mathur ("Efficient Decrease-and-Conquer Linearizability Monitoring", arXiv 2410.04581).
It works on the intervals in which values were certainly on the stack, as do Abdulla, Grahn, Jonsson, Krishna and
Mishra ("Efficient Linearizability Monitoring", PLDI 2025).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence

from crosswind.checkers.linear.containers import (
    Contents,
    Held,
    contents,
    decide,
    empty_moments,
    lasts,
    stages,
)
from crosswind.checkers.linear.operations import NEVER, Decision, Operation
from crosswind.checkers.linear.places import no
from crosswind.checkers.verdict import Validity

ALGORITHM = "lifo"


def lifo(operations: Sequence[Operation]) -> Decision | None:
    """Decide whether the history of a stack with unique values is linearizable.

    Return None if a value was pushed twice, or if it is unclear which values the crashed pops removed.
    """
    values = contents(operations, "push", "pop", ALGORITHM)
    if not isinstance(values, Contents):
        return values
    return decide(operations, values, _judge, _deadlines, ALGORITHM)


def _judge(operations: Sequence[Operation], held: Sequence[Held], empties: Sequence[int]) -> Decision:
    """Decide whether a stack's history is linearizable, if it is known which pop removed each value.

    held:    for each value, the positions and the ranks of its push (put) and its pop (take)
    empties: the positions of the pops that returned empty
    """
    import numpy as np

    from crosswind.checkers.linear.lifo_kernels import peel

    moments = empty_moments(operations, held, empties, ALGORITHM)
    if isinstance(moments, Decision):
        return moments

    # A value is "lasting" if its push returned before its pop was invoked. Only these need ordering, because any other
    # value can be popped right after its push. The kernel gets their four ranks as four arrays.
    lasting = sorted((value for value in held if lasts(value)), key=lambda value: value.put_returned)
    rows = [
        (value.put_invoked, value.put_returned, value.take_invoked, value.take_returned) for value in lasting
    ]
    put_invoked, put_returned, take_invoked, take_returned = np.array(rows, np.int64).reshape(-1, 4).T
    # The starts, and then the ends, of the spans in which these values were certainly on the stack.
    edges = np.concatenate((put_returned, take_invoked))
    # `peel` finds the order by repeatedly removing the outermost value. If it gets stuck, `low` is not negative.
    order, low, high = peel(put_invoked.copy(), take_returned.copy(), edges, np.argsort(edges, kind="stable"))
    if low >= 0:
        # The values from `low` to `high` that are not in the order cannot have been on the stack together.
        stuck = set(range(low, high)) - set(order.tolist())
        return no(ALGORITHM, "out-of-order", [position for i in stuck for position in lasting[i].positions])

    # With n values, `order` has i for the push of value i, and n + i for its pop.
    steps = []
    for i in order.tolist():
        is_push = i < len(lasting)
        value_index = i if is_push else i - len(lasting)
        steps.append((lasting[value_index], is_push))
    return Decision(Validity.YES, ALGORITHM, order=_complete_order(steps, held, moments))


def _complete_order(
    steps: Sequence[tuple[Held, bool]], held: Sequence[Held], moments: Sequence[tuple[int, int]]
) -> list[int]:
    """Extend the incomplete order `steps` to a full linearization, and return the positions of its operations.

    Pops that returned empty are inserted at `moments`, where the stack is empty. A value whose push and pop are
    concurrent is popped right after it is pushed, which is valid at any point of the order.

    steps:   pairs of a value and True for its push, or False for its pop
    moments: a pair (rank, position) for each pop that returned empty. They split the history into stages
    """
    step_values = [value for value, _ in steps]
    brief_values = [value for value in held if not lasts(value)]
    stage_of, empties_by_stage = stages([*step_values, *brief_values], moments)

    # The events of each stage, as (moment, a number that breaks ties, position). A step's moment is the rank of its
    # invocation, or the previous step's moment if that is later, so that sorting keeps the order of the steps.
    events_by_stage: list[list[tuple[int, int, int]]] = [[] for _ in empties_by_stage]
    # `stage_of` has the stages of the steps first, and then those of the brief values.
    for (value, is_push), stage in zip(steps, stage_of, strict=False):
        events = events_by_stage[stage]
        previous_moment = events[-1][0] if events else -1
        if is_push:
            events.append((max(previous_moment, value.put_invoked), len(events), value.put))
        elif value.take is not None:
            events.append((max(previous_moment, value.take_invoked), len(events), value.take))
    # The push and the pop of a brief value share one moment, at which both have been invoked.
    for value, stage in zip(brief_values, stage_of[len(steps) :], strict=True):
        moment = max(value.put_invoked, value.take_invoked)
        events_by_stage[stage] += [(moment, nth, position) for nth, position in enumerate(value.positions)]

    order: list[int] = []
    for events, empties in zip(events_by_stage, empties_by_stage, strict=True):
        order += [position for _, _, position in sorted(events)]
        order += empties
    return order


def _deadlines(
    operations: Sequence[Operation], taken: Sequence[Held], left: Sequence[Held], empties: Sequence[int]
) -> list[int]:
    """Return, for each value in `left`, the rank by which a crashed pop must have removed it, or NEVER.

    A value must be gone when a value below it on the stack is popped, or when a later pop returns empty.
    """
    # First find the deadlines that come from the values below. Value A is below value B on the stack if A was pushed
    # before B, and A was popped only after B was pushed. B must then be gone by the time that the pop of A returns.
    by_put_return = sorted(taken, key=lambda value: value.put_returned)
    pushed_count = 0
    # The pops of the values that were pushed before the current one. `_add_take` keeps both lists in ascending order.
    take_invocations: list[int] = []
    take_returns: list[int] = []
    deadlines = [NEVER] * len(left)
    for i in sorted(range(len(left)), key=lambda i: left[i].put_invoked):
        while (
            pushed_count < len(by_put_return)
            and by_put_return[pushed_count].put_returned < left[i].put_invoked
        ):
            _add_take(take_invocations, take_returns, by_put_return[pushed_count])
            pushed_count += 1
        # Of the pops that began after this value's push returned, the first in the lists also returns first.
        first_later_take = bisect_right(take_invocations, left[i].put_returned)
        if first_later_take < len(take_returns):
            deadlines[i] = take_returns[first_later_take]

    # Then the deadlines from pops that returned empty.
    empty_pops = sorted((operations[position].invoked, operations[position].returned) for position in empties)
    earliest_from = [NEVER]  # earliest_from[i] will be the earliest return among empty_pops[i:]
    for _, returned in reversed(empty_pops):
        earliest_from.append(min(earliest_from[-1], returned))
    earliest_from.reverse()
    # An empty pop applies to a value if the pop began after the value's push returned. We bisect by the invocation
    # only; the 0 is a filler, so that the search key is a pair like the entries of `empty_pops`.
    return [
        min(deadline, earliest_from[bisect_left(empty_pops, (value.put_returned, 0))])
        for deadline, value in zip(deadlines, left, strict=True)
    ]


def _add_take(take_invocations: list[int], take_returns: list[int], value: Held) -> None:
    """Add a value's pop to the two lists, and keep both in ascending order.

    A pop that began earlier and returned later than another is dropped, since it never gives an earlier deadline.
    """
    index = bisect_left(take_invocations, value.take_invoked)
    if index < len(take_returns) and take_returns[index] < value.take_returned:
        return
    first_dropped = index
    while first_dropped > 0 and take_returns[first_dropped - 1] > value.take_returned:
        first_dropped -= 1
    take_invocations[first_dropped:index] = [value.take_invoked]
    take_returns[first_dropped:index] = [value.take_returned]
