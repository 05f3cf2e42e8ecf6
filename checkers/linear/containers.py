"""Shared code for queues and stacks with unique values. It computes when each value was in the container.

A "put" is an enqueue or a push, and a "take" is a dequeue or a pop. Queues and stacks share two properties:

- A valid order stays valid if the put and the take of one value are removed.
- A take that found the container empty splits the order into two parts that have no value in common.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from crosswind.checkers.linear.operations import NEVER, Decision, Operation
from crosswind.checkers.linear.places import no
from crosswind.checkers.verdict import Validity

# A value that was never taken is like one that was taken after everything else.
AFTER_ALL = NEVER + 1


class Held(NamedTuple):
    """The time during which one value was in a queue or stack.

    `put` and `take` are the positions of the operations that inserted and removed the value. `take` is None if the
    value was never removed. The other fields are ranks in the real-time order of all invocations and returns.
    If put_returned is before take_invoked, the value was certainly stored between the two.
    """

    put: int
    take: int | None
    put_invoked: int
    put_returned: int
    take_invoked: int
    take_returned: int

    @property
    def positions(self) -> tuple[int, ...]:
        return (self.put,) if self.take is None else (self.put, self.take)


class Contents(NamedTuple):
    """The values that passed through a queue or stack, and the dequeues or pops that returned no value.

    taken:   the values that were removed
    left:    the values that were certainly inserted and never removed
    empties: the positions of the dequeues or pops that found the container empty
    spares:  the positions of the dequeues or pops that crashed
    """

    taken: list[Held]
    left: list[Held]
    empties: list[int]
    spares: list[int]


# judge(operations, held, empties): exact where every take is known.
Judge = Callable[[Sequence[Operation], Sequence[Held], Sequence[int]], Decision]
# deadlines(operations, taken, left, empties): of each value left, a rank by which it must be gone, or NEVER.
Deadlines = Callable[[Sequence[Operation], Sequence[Held], Sequence[Held], Sequence[int]], list[int]]


def contents(
    operations: Sequence[Operation], put: str, take: str, algorithm: str
) -> Contents | Decision | None:
    """Return the period that each value spent in the queue or stack.

    Return a NO decision if a value was removed twice, before its insertion, or without an insertion.
    Return None if the algorithm does not apply, for example because a value was inserted twice.
    """
    puts: dict[Any, int] = {}
    for at, operation in enumerate(operations):
        if operation.f == put:
            if operation.argument is None or puts.setdefault(operation.argument, at) != at:
                return None
        elif operation.f != take:
            return None
    takes: dict[Any, int] = {}
    empties: list[int] = []
    spares: list[int] = []
    for at, operation in enumerate(operations):
        value = operation.result
        if operation.f == put:
            continue
        if operation.crashed:
            spares.append(at)
        elif value is None:
            empties.append(at)
        elif value not in puts:
            return no(algorithm, "never-put", [at])
        elif takes.setdefault(value, at) != at:
            return no(algorithm, "taken-twice", [puts[value], takes[value], at])
        elif operation.returned < operations[puts[value]].invoked:
            return no(algorithm, "taken-before-put", [puts[value], at])
    taken = [stay(operations, puts[value], at) for value, at in takes.items()]
    left = [
        stay(operations, at, None)
        for value, at in puts.items()
        if value not in takes and not operations[at].crashed
    ]
    return Contents(taken, left, empties, spares)


def stay(operations: Sequence[Operation], put: int, take: int | None) -> Held:
    inside = operations[put].invoked, operations[put].returned
    if take is None:
        return Held(put, None, *inside, AFTER_ALL, AFTER_ALL + 1)
    return Held(put, take, *inside, operations[take].invoked, operations[take].returned)


def empty_moments(
    operations: Sequence[Operation], held: Sequence[Held], empties: Sequence[int], algorithm: str
) -> list[tuple[int, int]] | Decision:
    """Return a sorted list of (moment, position), one for each dequeue or pop that returned empty.

    The moment is the earliest time during that operation at which the container may have been empty. It is given
    as the rank of the event just before it. Return a NO decision if an operation has no such moment.
    """
    spans = sorted((one.put_returned, one.take_invoked, i) for i, one in enumerate(held) if lasts(one))
    starts: list[int] = []
    ends: list[int] = []
    for start, end, _ in spans:
        if starts and start < ends[-1]:
            ends[-1] = max(ends[-1], end)
        else:
            starts.append(start)
            ends.append(end)
    moments = []
    for at in empties:
        operation = operations[at]
        nearest = bisect_right(starts, operation.invoked) - 1
        moment = max(operation.invoked, ends[nearest]) if nearest >= 0 else operation.invoked
        if moment > operation.returned:
            culprits = [at]
            for i in _cover(spans, operation):
                culprits += held[i].positions
            return no(algorithm, "empty-while-held", culprits)
        moments.append((moment, at))
    return sorted(moments, key=lambda one: (one[0], operations[one[1]].invoked))


def stages(held: Sequence[Held], moments: Sequence[tuple[int, int]]) -> tuple[list[int], list[list[int]]]:
    """Split the history into stages at the given moments, at which the container may have been empty.

    Return the stage of each value, and for each stage the dequeues or pops that returned empty at its end.
    No value is stored across two stages, so linearizations of the stages can be concatenated.
    """
    cuts = sorted({moment for moment, _ in moments})
    found_nothing: list[list[int]] = [[] for _ in range(len(cuts) + 1)]
    for moment, at in moments:
        found_nothing[bisect_left(cuts, moment)].append(at)
    return [bisect_left(cuts, max(one.put_invoked, one.take_invoked)) for one in held], found_nothing


def lasts(one: Held) -> bool:
    return one.put_returned < one.take_invoked


def _cover(spans: Sequence[tuple[int, int, int]], operation: Operation) -> list[int]:
    """Return a smallest set of spans that together cover the operation's duration. `spans` is sorted by start."""
    chosen: list[int] = []
    reached = operation.invoked
    furthest = operation.invoked
    best = -1
    for start, end, i in spans:
        if start > reached:
            chosen.append(best)
            reached = furthest
            if reached > operation.returned:
                return chosen
        if end > furthest:
            furthest = end
            best = i
    return [*chosen, best]


def decide(
    operations: Sequence[Operation], found: Contents, judge: Judge, deadlines: Deadlines, algorithm: str
) -> Decision | None:
    """Decide whether a queue or stack history is linearizable, even if some dequeues or pops crashed.

    A crashed dequeue or pop may have removed any remaining value at any later time. Three cases are tried: no crashed
    operation took effect, only the necessary ones did, or all did.

    Return YES if one of these cases is linearizable. Return NO if the history is invalid no matter which values the
    crashed operations removed. Otherwise return None.
    """
    taken, left, empties, spares = found
    none_happened = judge(operations, [*taken, *left], empties)
    if none_happened.validity is Validity.YES or not spares or not left:
        return none_happened
    without_left = judge(operations, taken, empties)
    if without_left.validity is Validity.NO:
        return without_left
    due = deadlines(operations, taken, left, empties)
    spares = sorted(spares, key=lambda at: operations[at].invoked)
    needed = sorted((at for at, rank in enumerate(due) if rank < NEVER), key=lambda at: due[at])
    for nth, at in enumerate(needed):
        # Earliest deadlines first: where that fails, more values have to be gone by then than could be.
        if nth >= len(spares) or operations[spares[nth]].invoked > due[at]:
            culprits = _until(operations, found, due[at])
            return no(algorithm, "left-too-long", culprits)
    idle = sorted(set(range(len(left))) - set(needed), key=lambda at: left[at].put_returned)
    for order in (needed, [*needed, *idle]):
        guess = [stay(operations, left[at].put, spare) for at, spare in zip(order, spares, strict=False)]
        kept = [left[at] for at in sorted(set(range(len(left))) - set(order[: len(spares)]))]
        decision = judge(operations, [*taken, *guess, *kept], empties)
        if decision.validity is Validity.YES:
            return decision
    return None


def _until(operations: Sequence[Operation], found: Contents, rank: int) -> list[int]:
    """Return the positions of the operations invoked before `rank`.

    If the insertion or the removal of a value was invoked before `rank`, both operations are included.
    """
    culprits = [at for at, operation in enumerate(operations) if operation.invoked < rank]
    for one in found.taken:
        if one.put_invoked < rank or one.take_invoked < rank:
            culprits += one.positions
    return culprits
