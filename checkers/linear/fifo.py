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
    found = contents(operations, "enqueue", "dequeue", ALGORITHM)
    if not isinstance(found, Contents):
        return found
    return decide(operations, found, _judge, _deadlines, ALGORITHM)


def _judge(operations: Sequence[Operation], held: Sequence[Held], empties: Sequence[int]) -> Decision:
    if overtaken := _overtaken(held):
        return no(ALGORITHM, "out-of-order", [at for one in overtaken for at in one.positions])
    moments = empty_moments(operations, held, empties, ALGORITHM)
    if isinstance(moments, Decision):
        return moments
    return Decision(Validity.YES, ALGORITHM, order=_order(held, moments))


def _overtaken(held: Sequence[Held]) -> tuple[Held, Held] | None:
    """Return two values that violate FIFO order, or None.

    The first value was certainly enqueued before the second, and certainly dequeued after it.
    """
    entered = sorted(held, key=lambda one: one.put_returned)
    last: Held | None = None
    done = 0
    for one in sorted(held, key=lambda one: one.put_invoked):
        while entered[done].put_returned < one.put_invoked:
            if last is None or entered[done].take_invoked > last.take_invoked:
                last = entered[done]
            done += 1
        if last is not None and one.take_returned < last.take_invoked:
            return last, one
    return None


def _order(held: Sequence[Held], moments: Sequence[tuple[int, int]]) -> list[int]:
    """Return a linearization in which each operation is as early as the order of the values allows.

    moments: the times at which the queue is empty. None of them is between the enqueue and dequeue of a value
    """
    stage_of, found_nothing = stages(held, moments)
    staged: list[list[Held]] = [[] for _ in found_nothing]
    for one, stage in zip(held, stage_of, strict=True):
        staged[stage].append(one)
    order: list[int] = []
    for values, nothing in zip(staged, found_nothing, strict=True):
        order += _merged(_in_order(values))
        order += nothing
    return order


def _in_order(held: Sequence[Held]) -> list[Held]:
    """Return the values in an order in which they can have passed through the queue.

    Each step picks a value that no remaining value must precede. Such a value always exists, because the caller has
    checked that no two values violate FIFO order.
    """
    numbered = range(len(held))
    puts = sorted(((held[i].put_invoked, i) for i in numbered), reverse=True)
    put_ends = sorted(((held[i].put_returned, i) for i in numbered), reverse=True)
    takes = sorted(((held[i].take_invoked, i) for i in numbered), reverse=True)
    take_ends = sorted(((held[i].take_returned, i) for i in numbered), reverse=True)
    gone = [False] * len(held)
    half_ready = [False] * len(held)
    ready: list[int] = []
    order: list[Held] = []
    while len(order) < len(held):
        while gone[put_ends[-1][1]]:
            put_ends.pop()
        while gone[take_ends[-1][1]]:
            take_ends.pop()
        take_by = take_ends[-1][0]
        put_by = min(put_ends[-1][0], take_by)
        for waiting, until in ((puts, put_by), (takes, take_by)):
            while waiting and waiting[-1][0] < until:
                one = waiting.pop()[1]
                if half_ready[one]:
                    ready.append(one)
                half_ready[one] = True
        one = ready.pop()
        gone[one] = True
        order.append(held[one])
    return order


def _merged(values: Sequence[Held]) -> list[int]:
    """Return the positions of the enqueues and dequeues of `values`, interleaved into one linearization.

    The values keep their order. Each operation is placed right after the last invocation that must precede it.
    """
    moments: list[tuple[int, bool, int]] = []
    put_at = take_at = 0
    for one in values:
        put_at = max(put_at, one.put_invoked)
        moments.append((put_at, False, one.put))
        if one.take is not None:
            take_at = max(take_at, put_at, one.take_invoked)
            moments.append((take_at, True, one.take))
    return [at for _, _, at in sorted(moments, key=lambda moment: moment[:2])]


def _deadlines(
    operations: Sequence[Operation], taken: Sequence[Held], left: Sequence[Held], empties: Sequence[int]
) -> list[int]:
    """Return, for each value in `left`, the rank by which a crashed dequeue must have removed it, or NEVER.

    A value must be gone when a later dequeue returns empty, or when a dequeue returns a value enqueued after it.
    """
    later = sorted(
        [(one.put_invoked, one.take_returned) for one in taken]
        + [(operations[at].invoked, operations[at].returned) for at in empties]
    )
    soonest = [NEVER]
    for _, returned in reversed(later):
        soonest.append(min(soonest[-1], returned))
    soonest.reverse()
    return [soonest[bisect_left(later, (one.put_returned, 0))] for one in left]
