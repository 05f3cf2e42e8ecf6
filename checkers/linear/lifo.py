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
    found = contents(operations, "push", "pop", ALGORITHM)
    if not isinstance(found, Contents):
        return found
    return decide(operations, found, _judge, _deadlines, ALGORITHM)


def _judge(operations: Sequence[Operation], held: Sequence[Held], empties: Sequence[int]) -> Decision:
    import numpy as np

    from crosswind.checkers.linear.lifo_kernels import peel

    moments = empty_moments(operations, held, empties, ALGORITHM)
    if isinstance(moments, Decision):
        return moments
    lasting = sorted((one for one in held if lasts(one)), key=lambda one: one.put_returned)
    ranks = np.array([one[2:] for one in lasting], np.int64).reshape(-1, 4)
    edges = np.concatenate((ranks[:, 1], ranks[:, 2]))
    order, low, high = peel(ranks[:, 0].copy(), ranks[:, 3].copy(), edges, np.argsort(edges, kind="stable"))
    if low >= 0:
        stuck = set(range(low, high)) - set(order.tolist())
        return no(ALGORITHM, "out-of-order", [at for i in stuck for at in lasting[i].positions])
    steps = [
        (lasting[i], True) if i < len(lasting) else (lasting[i - len(lasting)], False) for i in order.tolist()
    ]
    return Decision(Validity.YES, ALGORITHM, order=_staged(steps, held, moments))


def _staged(
    steps: Sequence[tuple[Held, bool]], held: Sequence[Held], moments: Sequence[tuple[int, int]]
) -> list[int]:
    """Extend the incomplete order `steps` to a full linearization, and return the positions of its operations.

    Pops that returned empty are inserted at `moments`, where the stack is empty. A value whose push and pop are
    concurrent is popped right after it is pushed, which is valid at any point of the order.
    """
    values = [one for one, _ in steps]
    brief = [one for one in held if not lasts(one)]
    stage_of, found_nothing = stages([*values, *brief], moments)
    # Within a stage: the moment, where of several at the same, and what.
    staged: list[list[tuple[int, int, int]]] = [[] for _ in found_nothing]
    for (one, is_put), stage in zip(steps, stage_of, strict=False):
        moment = staged[stage][-1][0] if staged[stage] else -1
        invoked = one.put_invoked if is_put else one.take_invoked
        if is_put or one.take is not None:
            at = one.positions[0 if is_put else -1]
            staged[stage].append((max(moment, invoked), len(staged[stage]), at))
    for one, stage in zip(brief, stage_of[len(steps) :], strict=True):
        moment = max(one.put_invoked, one.take_invoked)
        staged[stage] += [(moment, nth, at) for nth, at in enumerate(one.positions)]
    order: list[int] = []
    for parts, nothing in zip(staged, found_nothing, strict=True):
        order += [at for _, _, at in sorted(parts)]
        order += nothing
    return order


def _deadlines(
    operations: Sequence[Operation], taken: Sequence[Held], left: Sequence[Held], empties: Sequence[int]
) -> list[int]:
    """Return, for each value in `left`, the rank by which a crashed pop must have removed it, or NEVER.

    A value must be gone when a value below it on the stack is popped, or when a later pop returns empty.
    """
    by_put_end = sorted(taken, key=lambda one: one.put_returned)
    # Of the values put so far, those that no other outlasts and precedes: both ascending.
    take_begins: list[int] = []
    take_ends: list[int] = []
    due = [NEVER] * len(left)
    done = 0
    for at in sorted(range(len(left)), key=lambda at: left[at].put_invoked):
        while done < len(by_put_end) and by_put_end[done].put_returned < left[at].put_invoked:
            _keep(take_begins, take_ends, by_put_end[done])
            done += 1
        first = bisect_right(take_begins, left[at].put_returned)
        if first < len(take_ends):
            due[at] = take_ends[first]
    nothing = sorted((operations[at].invoked, operations[at].returned) for at in empties)
    soonest = [NEVER]
    for _, returned in reversed(nothing):
        soonest.append(min(soonest[-1], returned))
    soonest.reverse()
    return [
        min(rank, soonest[bisect_left(nothing, (one.put_returned, 0))])
        for rank, one in zip(due, left, strict=True)
    ]


def _keep(take_begins: list[int], take_ends: list[int], one: Held) -> None:
    place = bisect_left(take_begins, one.take_invoked)
    if place < len(take_ends) and take_ends[place] < one.take_returned:
        return
    first = place
    while first > 0 and take_ends[first - 1] > one.take_returned:
        first -= 1
    take_begins[first:place] = [one.take_invoked]
    take_ends[first:place] = [one.take_returned]
