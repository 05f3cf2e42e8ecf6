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


# judge(operations, held, empties) decides exactly, if it is known which operation removed each value.
Judge = Callable[[Sequence[Operation], Sequence[Held], Sequence[int]], Decision]
# deadlines(operations, taken, left, empties) gives, for each value left, a rank by which it must be gone, or NEVER.
Deadlines = Callable[[Sequence[Operation], Sequence[Held], Sequence[Held], Sequence[int]], list[int]]


def contents(
    operations: Sequence[Operation], put: str, take: str, algorithm: str
) -> Contents | Decision | None:
    """Pair the put of each value with its take, and return these pairs with the takes that returned no value.

    Return a NO decision if a value was removed twice, before its insertion, or without an insertion.
    Return None if the algorithm does not apply, for example because a value was inserted twice.

    put, take: the names of the operations that insert and remove a value, such as "enqueue" and "dequeue"
    algorithm: the name of the algorithm, for the decision
    """
    puts: dict[Any, int] = {}  # {value: the position of its put}
    for position, operation in enumerate(operations):
        if operation.f == put:
            # A take of None means "empty", so None cannot be an element. A repeated value has no unique put.
            if operation.argument is None or operation.argument in puts:
                return None
            puts[operation.argument] = position
        elif operation.f != take:
            return None

    takes: dict[Any, int] = {}  # {value: the position of its take}
    empties: list[int] = []
    crashed_takes: list[int] = []
    for position, operation in enumerate(operations):
        value = operation.result
        if operation.f == put:
            continue
        if operation.crashed:
            crashed_takes.append(position)
        elif value is None:
            empties.append(position)
        elif value not in puts:
            return no(algorithm, "never-put", [position])
        elif value in takes:
            return no(algorithm, "taken-twice", [puts[value], takes[value], position])
        elif operation.returned < operations[puts[value]].invoked:
            return no(algorithm, "taken-before-put", [puts[value], position])
        else:
            takes[value] = position

    taken = [stay(operations, puts[value], position) for value, position in takes.items()]
    # A crashed put whose value nobody took is left out, because it may never have happened.
    left = [
        stay(operations, position, None)
        for value, position in puts.items()
        if value not in takes and not operations[position].crashed
    ]
    return Contents(taken, left, empties, crashed_takes)


def stay(operations: Sequence[Operation], put: int, take: int | None) -> Held:
    """Return the Held record of a value, given the positions of its put and of its take, if it has one."""
    put_ranks = operations[put].invoked, operations[put].returned
    if take is None:
        return Held(put, None, *put_ranks, AFTER_ALL, AFTER_ALL + 1)
    return Held(put, take, *put_ranks, operations[take].invoked, operations[take].returned)


def empty_moments(
    operations: Sequence[Operation], held: Sequence[Held], empties: Sequence[int], algorithm: str
) -> list[tuple[int, int]] | Decision:
    """Return a sorted list of (moment, position), one for each dequeue or pop that returned empty.

    The moment is the earliest time during that operation at which the container may have been empty. It is given
    as the rank of the event just before it. Return a NO decision if an operation has no such moment.
    """
    # The spans in which a value was certainly stored, and their union as disjoint intervals.
    spans = sorted(
        (value.put_returned, value.take_invoked, i) for i, value in enumerate(held) if lasts(value)
    )
    starts: list[int] = []
    ends: list[int] = []
    for start, end, _ in spans:
        if starts and start < ends[-1]:
            ends[-1] = max(ends[-1], end)
        else:
            starts.append(start)
            ends.append(end)

    moments = []
    for position in empties:
        operation = operations[position]
        # Throughout each interval, the container holds some value. So if the operation was invoked within an interval,
        # the container can be empty no earlier than at the end of that interval.
        interval = bisect_right(starts, operation.invoked) - 1  # the last interval that had begun, or -1
        moment = max(operation.invoked, ends[interval]) if interval >= 0 else operation.invoked
        if moment > operation.returned:
            # The container was never empty during the operation. Blame it, and the values that were stored meanwhile.
            culprits = [position]
            for i in _cover(spans, operation):
                culprits += held[i].positions
            return no(algorithm, "empty-while-held", culprits)
        moments.append((moment, operation.invoked, position))

    # Operations with the same moment are sorted by their invocations, so that they keep their real-time order.
    return [(moment, position) for moment, _, position in sorted(moments)]


def stages(held: Sequence[Held], moments: Sequence[tuple[int, int]]) -> tuple[list[int], list[list[int]]]:
    """Split the history into stages at the given moments, at which the container may have been empty.

    Return the stage of each value, and for each stage the dequeues or pops that returned empty at its end.
    No value is stored across two stages, so linearizations of the stages can be concatenated.
    """
    cuts = sorted({moment for moment, _ in moments})
    empties_by_stage: list[list[int]] = [[] for _ in range(len(cuts) + 1)]
    for moment, position in moments:
        empties_by_stage[bisect_left(cuts, moment)].append(position)
    return [bisect_left(cuts, max(value.put_invoked, value.take_invoked)) for value in held], empties_by_stage


def lasts(one: Held) -> bool:
    """Return whether the value was certainly stored for a while: its put returned before its take was invoked."""
    return one.put_returned < one.take_invoked


def _cover(spans: Sequence[tuple[int, int, int]], operation: Operation) -> list[int]:
    """Return the indices of the fewest values of which at least one was stored at each instant of the operation.

    spans: (start, end, the index of a value that was stored from start to end), sorted by start.
           Together they must cover the operation's duration without a gap
    """
    # Greedily take the span that reaches furthest among those that start in the part that is covered so far.
    chosen: list[int] = []
    covered_until = operation.invoked
    best_value = -1  # replaced by the first span that extends past the invocation, before anything is chosen
    best_end = operation.invoked
    for start, end, value in spans:
        if start > covered_until:
            chosen.append(best_value)
            covered_until = best_end
            if covered_until > operation.returned:
                return chosen
        if end > best_end:
            best_end = end
            best_value = value
    return [*chosen, best_value]


def decide(
    operations: Sequence[Operation], found: Contents, judge: Judge, deadlines: Deadlines, algorithm: str
) -> Decision | None:
    """Decide whether a queue or stack history is linearizable, even if some dequeues or pops crashed.

    A crashed dequeue or pop may have removed any remaining value at any later time. Three cases are tried: no crashed
    operation took effect, only the necessary ones did, or all did.

    found:     the result of `contents`
    judge:     decides exactly, once each value has been given the take that removed it, or none
    deadlines: returns, for each value that no completed take removed, the rank by which it must be gone

    Return YES if one of these cases is linearizable. Return NO if the history is invalid no matter which values the
    crashed operations removed. Otherwise return None.
    """
    taken, left, empties, crashed_takes = found
    none_happened = judge(operations, [*taken, *left], empties)
    # Crashed takes can make a difference only if there are any, and if there are values for them to remove.
    if none_happened.validity is Validity.YES or not crashed_takes or not left:
        return none_happened

    # A valid history stays valid if values are removed from it. So if the history is invalid even without the values
    # that were never taken, it makes no difference what the crashed takes did to those values.
    without_left = judge(operations, taken, empties)
    if without_left.validity is Validity.NO:
        return without_left

    # Match the crashed takes, earliest first, with the values that must go, most urgent first. If a value gets no take
    # that was invoked by its deadline, there are too few crashed takes. Below, `i` is an index into `left`.
    deadline_of = deadlines(operations, taken, left, empties)
    crashed_takes = sorted(crashed_takes, key=lambda take: operations[take].invoked)
    must_go = sorted((i for i, rank in enumerate(deadline_of) if rank < NEVER), key=lambda i: deadline_of[i])
    for nth, i in enumerate(must_go):
        if nth >= len(crashed_takes) or operations[crashed_takes[nth]].invoked > deadline_of[i]:
            culprits = _invoked_before(operations, found, deadline_of[i])
            return no(algorithm, "left-too-long", culprits)

    # Try two cases. In the first, the crashed takes remove only the values that must go. In the second, they remove as
    # many values as they can. A value that gets no crashed take remains in the container.
    all_left = set(range(len(left)))
    may_stay = sorted(all_left - set(must_go), key=lambda i: left[i].put_returned)
    for candidates in (must_go, [*must_go, *may_stay]):
        removed = [
            stay(operations, left[i].put, take) for i, take in zip(candidates, crashed_takes, strict=False)
        ]
        remaining = [left[i] for i in sorted(all_left - set(candidates[: len(crashed_takes)]))]
        decision = judge(operations, [*taken, *removed, *remaining], empties)
        if decision.validity is Validity.YES:
            return decision
    return None


def _invoked_before(operations: Sequence[Operation], values: Contents, rank: int) -> list[int]:
    """Return the positions of the operations invoked before `rank`.

    If the insertion or the removal of a value was invoked before `rank`, both operations are included.
    """
    culprits = [position for position, operation in enumerate(operations) if operation.invoked < rank]
    for value in values.taken:
        if value.put_invoked < rank or value.take_invoked < rank:
            culprits += value.positions
    return culprits
