"""A linearizability check in O(n log n) for FIFO queues whose values are all different.

Such a history is invalid only in these cases: a value is dequeued twice or without an enqueue, two values are dequeued
in the wrong order, or a dequeue returns empty although the queue was never empty during that dequeue.
See Henzinger, Sezgin and Vafeiadis ("Aspect-Oriented Linearizability Proofs", CONCUR 2013, §3) and
Bouajjani, Emmi, Enea and Hamza (ICALP 2015).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from crosswind.checkers.linear.containers import Contents, Held, contents, decide, empty_moments, stages
from crosswind.checkers.linear.operations import NEVER, Decision, Operation
from crosswind.checkers.linear.places import no
from crosswind.checkers.verdict import Validity

ALGORITHM = "fifo"


def fifo(operations: Sequence[Operation]) -> Decision | None:
    """Decide whether the history of a queue with unique values is linearizable.

    Return None if a value was enqueued twice, or if it is unclear which values the crashed dequeues removed.
    """
    values = contents(operations, "enqueue", "dequeue", ALGORITHM)
    if not isinstance(values, Contents):
        return values
    return decide(operations, values, _judge, _deadlines, ALGORITHM)


def _judge(operations: Sequence[Operation], held: Sequence[Held], empties: Sequence[int]) -> Decision:
    if overtaken := _overtaken(held):
        return no(
            ALGORITHM, "out-of-order", [position for value in overtaken for position in value.positions]
        )
    moments = empty_moments(operations, held, empties, ALGORITHM)
    if isinstance(moments, Decision):
        return moments
    return Decision(Validity.YES, ALGORITHM, order=_order(held, moments))


def _overtaken(held: Sequence[Held]) -> tuple[Held, Held] | None:
    """Return two values that violate FIFO order, or None.

    The first value was certainly enqueued before the second, and certainly dequeued after it.
    """
    by_put_return = sorted(held, key=lambda value: value.put_returned)
    enqueued_count = 0
    # Of the values that were certainly enqueued before the current one, the one whose dequeue began last.
    last_dequeued: Held | None = None
    for value in sorted(held, key=lambda value: value.put_invoked):
        # This loop stays within the list, because it ends at the value itself at the latest.
        while by_put_return[enqueued_count].put_returned < value.put_invoked:
            earlier = by_put_return[enqueued_count]
            if last_dequeued is None or earlier.take_invoked > last_dequeued.take_invoked:
                last_dequeued = earlier
            enqueued_count += 1
        if last_dequeued is not None and value.take_returned < last_dequeued.take_invoked:
            return last_dequeued, value
    return None


def _order(held: Sequence[Held], moments: Sequence[tuple[int, int]]) -> list[int]:
    """Return a linearization in which each operation is as early as the order of the values allows.

    moments: the times at which the queue is empty. None of them is between the enqueue and dequeue of a value
    """
    stage_of, empties_by_stage = stages(held, moments)
    values_by_stage: list[list[Held]] = [[] for _ in empties_by_stage]
    for value, stage in zip(held, stage_of, strict=True):
        values_by_stage[stage].append(value)
    order: list[int] = []
    for values, empties in zip(values_by_stage, empties_by_stage, strict=True):
        order += _merged(_in_order(values))
        order += empties
    return order


def _in_order(held: Sequence[Held]) -> list[Held]:
    """Return the values in an order in which they can have passed through the queue.

    Each step picks a value that no remaining value must precede. Such a value always exists, because the caller has
    checked that no two values violate FIFO order.
    """
    put_invoked = [value.put_invoked for value in held]
    put_returned = [value.put_returned for value in held]
    take_invoked = [value.take_invoked for value in held]
    take_returned = [value.take_returned for value in held]

    def stack_by(ranks: list[int]) -> list[int]:
        """Return the indices into `held` as a stack that has the lowest rank on top."""
        return sorted(range(len(held)), key=ranks.__getitem__)[::-1]

    by_put_invoked = stack_by(put_invoked)
    by_put_returned = stack_by(put_returned)
    by_take_invoked = stack_by(take_invoked)
    by_take_returned = stack_by(take_returned)

    # A value is ready once its enqueue can be the next enqueue and its dequeue can be the next dequeue. When the first
    # of these conditions is met, the value is marked in `is_half_ready`. When the second is met, it joins `ready`.
    is_half_ready = [False] * len(held)
    ready: list[int] = []
    is_ordered = [False] * len(held)
    order: list[Held] = []
    while len(order) < len(held):
        # The next enqueue and dequeue must have been invoked before any remaining one returned.
        while is_ordered[by_put_returned[-1]]:
            by_put_returned.pop()
        while is_ordered[by_take_returned[-1]]:
            by_take_returned.pop()
        take_deadline = take_returned[by_take_returned[-1]]
        # A value is enqueued before it is dequeued, so the deadline for dequeues also binds enqueues.
        put_deadline = min(put_returned[by_put_returned[-1]], take_deadline)

        # Pop the enqueues, and then the dequeues, that were invoked before their deadline.
        for waiting, invoked, deadline in (
            (by_put_invoked, put_invoked, put_deadline),
            (by_take_invoked, take_invoked, take_deadline),
        ):
            while waiting and invoked[waiting[-1]] < deadline:
                i = waiting.pop()
                if is_half_ready[i]:
                    ready.append(i)
                is_half_ready[i] = True

        i = ready.pop()
        is_ordered[i] = True
        order.append(held[i])
    return order


def _merged(values: Sequence[Held]) -> list[int]:
    """Interleave the enqueues and dequeues of `values` into one linearization, as positions in the history.

    The values keep their order. Each operation is placed right after the last invocation that must precede it.
    """
    # Each entry is (that invocation's rank in real time, whether the operation is a dequeue, its position).
    placements: list[tuple[int, bool, int]] = []
    put_rank = 0
    take_rank = 0
    for value in values:
        # `value.put` and `value.take` are the positions of its enqueue and of its dequeue, if it has one.
        put_rank = max(put_rank, value.put_invoked)
        placements.append((put_rank, False, value.put))
        if value.take is not None:
            take_rank = max(take_rank, put_rank, value.take_invoked)
            placements.append((take_rank, True, value.take))

    # At the same rank, enqueues come first. The position is left out of the key, so that the stable sort keeps any
    # further ties in the order of the values.
    placements.sort(key=lambda placement: placement[:2])
    return [position for _, _, position in placements]


def _deadlines(
    operations: Sequence[Operation], taken: Sequence[Held], left: Sequence[Held], empties: Sequence[int]
) -> list[int]:
    """Return, for each value in `left`, the rank by which a crashed dequeue must have removed it, or NEVER.

    A value must be gone when a later dequeue returns empty, or when a dequeue returns a value enqueued after it.

    taken:   the values that a completed dequeue returned
    left:    the values that none returned
    empties: the positions of the dequeues that returned empty
    """
    # A limit is a pair of ranks: every value that was enqueued before the first rank must be gone by the second.
    limits = sorted(
        [(value.put_invoked, value.take_returned) for value in taken]
        + [(operations[position].invoked, operations[position].returned) for position in empties]
    )
    earliest_from = [NEVER]  # earliest_from[i] will be the earliest deadline among limits[i:]
    for _, deadline in reversed(limits):
        earliest_from.append(min(earliest_from[-1], deadline))
    earliest_from.reverse()

    # A limit applies to a value if the limit's first rank is after the return of the value's enqueue. We bisect by the
    # first rank only; the 0 is a filler, so that the search key is a pair like the limits.
    return [earliest_from[bisect_left(limits, (value.put_returned, 0))] for value in left]
