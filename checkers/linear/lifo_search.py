"""A linearizability search for stacks in which the same value may be pushed more than once.

The search does not order the pushes in advance. For one pop after another, it chooses which push added the element,
and at which moment. Everything pushed between that moment and the pop must already have been popped, so no remaining
push may be placed in that interval. Each completed push must still have a possible moment outside such intervals.

A pop gets the earliest possible moment and a push the latest, since that leaves the most moments to other operations.
No remaining push may be placed before a pop that returned empty.

Moments are numbered: moment i begins when the i-th operation is invoked.
"""

from __future__ import annotations

import random
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from crosswind.checkers.linear.elements import ElementSearch, taken_too_often
from crosswind.checkers.linear.operations import Decision, Limits, Operation
from crosswind.checkers.linear.turns import take_turns
from crosswind.checkers.verdict import Validity

_NOTHING = -1


class _Configuration(NamedTuple):
    """A state of the search.

    done:   a bit mask of the pops that have taken effect, and of the pushes that added the popped elements
    closed: a bit mask of the moments at which no remaining push may be placed
    now:    the moment of the last pop
    """

    done: int = 0
    closed: int = 0
    now: int = 0


class _Move(NamedTuple):
    """One step of the search: an element's push and pop, or a pop that returned empty. It includes their moments."""

    push: int
    pop: int
    pushed: int
    popped: int
    after: _Configuration


def search_lifo(operations: Sequence[Operation], limits: Limits) -> Decision | None:
    """Decide whether a stack's operations, given in order of invocation, are linearizable.

    Return UNKNOWN with the reason if a limit is reached. Return None if nil was pushed, because a pop of nil could
    then mean either that element or an empty stack.
    """
    if any(op.f == "push" and op.argument is None for op in operations):
        return None
    if culprits := taken_too_often(operations, "push"):
        return Decision(Validity.NO, Stack.algorithm, culprits=culprits)

    def search(rng: random.Random | None = None) -> ElementSearch:
        return ElementSearch(Stack(operations, rng))

    return take_turns(search(), search, len(operations) + 100, limits)


class Stack:
    """The rules of a stack: an element can be popped only after all elements above it have been popped."""

    algorithm = "lifo-search"
    take = "pop"
    begin = _Configuration()

    def __init__(self, operations: Sequence[Operation], rng: random.Random | None = None) -> None:
        """Prepare the search. With `rng`, it tries the operations in a randomized order."""
        self._operations = operations
        self.count = len(operations)
        invoked = [op.invoked for op in operations]
        # The last moment at which each operation can have taken effect.
        self._last = [bisect_left(invoked, op.returned) - 1 for op in operations]
        self._longest = max(
            (self._last[at] - at for at, op in enumerate(operations) if not op.crashed), default=0
        )
        # Masks of those that returned, and of all by their elements.
        self._pops = self._crashed_pops = self._returned_pushes = 0
        self._pushed: defaultdict[Hashable, int] = defaultdict(int)
        self._popped: defaultdict[Hashable, int] = defaultdict(int)
        for at, op in enumerate(operations):
            if op.f == "push":
                self._pushed[op.argument] |= 1 << at
                self._returned_pushes |= 0 if op.crashed else 1 << at
            elif op.crashed:
                self._crashed_pops |= 1 << at
            else:
                self._popped[op.result] |= 1 << at
                self._pops |= 1 << at
        self._spare = {value: self._spares(value) for value in self._pushed}
        self._empties = self._found_nothing()
        # What is tried first: the pops that return first; the last pushes, and those that crashed after the others.
        self._pop_order = [float(last) for last in self._last]
        self._push_order = [self.count * op.crashed - float(at) for at, op in enumerate(operations)]
        if rng is not None:
            self._vary(rng)

    def _vary(self, rng: random.Random) -> None:
        returned = [at for at, op in enumerate(self._operations) if not op.crashed]
        usual = sum(self._last[at] - at for at in returned) / max(len(returned), 1)
        wide = rng.choice((4, 20))
        late = self.count if rng.random() < 0.2 else 0
        for at, op in enumerate(self._operations):
            self._pop_order[at] += rng.uniform(0, 2 * usual)
            self._push_order[at] += rng.uniform(0, wide * usual) - late * op.crashed

    def _found_nothing(self) -> list[tuple[int, int, int]]:
        """Return a tuple for each pop that returned empty, in order of return.

        A tuple has the pop's position, a mask of the pushes that completed before the pop was invoked, and a mask of
        the operations that were invoked before the pop returned.
        """
        found = []
        before = 0
        pushes = sorted(_positions(self._returned_pushes), key=self._last.__getitem__, reverse=True)
        for pop in sorted(_positions(self._popped[None])):
            while pushes and self._last[pushes[-1]] < pop:
                before |= 1 << pushes.pop()
            found.append((pop, before, (2 << self._last[pop]) - 1))
        return sorted(found, key=lambda one: one[2])

    def _spares(self, value: Hashable) -> list[int]:
        """Return, for each moment, the maximum number of copies of `value` that crashed pops may have removed so far.

        The count leaves enough copies for the completed pops that returned this value.
        """
        change = [0] * self.count
        for at, op in enumerate(self._operations):
            if op.f == "push":
                change[at] += op.argument == value
            elif not op.crashed:
                change[self._last[at]] -= op.result == value
        return list(accumulate(reversed(list(accumulate(change))), min))[::-1]

    def known(self, now: _Configuration) -> tuple[Hashable, int]:
        return (now.done, now.now), now.closed

    def left(self, now: _Configuration) -> int:
        return (self._pops & ~now.done).bit_count()

    def moves(self, now: _Configuration) -> Iterator[_Move]:
        """Yield the moves that are possible from `now`: pops that return earliest come first, and crashed pops last."""
        pops, by = self._open(self._pops & ~now.done)
        tried: list[int] = []
        for pop in pops:
            result = self._operations[pop].result
            moment = max(now.now, pop)
            if any(
                self._operations[other].result == result
                and other <= moment
                and self._last[other] <= self._last[pop]
                for other in tried
            ):
                continue  # the two could be exchanged
            tried.append(pop)
            if result is None:
                if moment <= by and self._leaves_all(now.done, -1, moment):
                    after = _Configuration(now.done | 1 << pop, (1 << moment) - 1, moment)
                    yield _Move(_NOTHING, pop, _NOTHING, moment, after)
            else:
                yield from self._elements(now, pop, by, self._pushed[result])
        if crashed := self._crashed_pops & ~now.done & (2 << by) - 1:
            first = (crashed & -crashed).bit_length() - 1  # the others can do no more
            yield from self._elements(now, first, by, self._returned_pushes)

    def _open(self, pops: int) -> tuple[list[int], int]:
        """Return the pops in the mask `pops` that may take effect next, and the last moment at which they can.

        These are the pops that were invoked before any pop in the mask returned.
        """
        by = self.count
        found = []
        while pops:
            pop = (pops & -pops).bit_length() - 1
            if pop > by:
                break
            found.append(pop)
            by = min(by, self._last[pop])
            pops &= pops - 1
        return sorted(found, key=self._pop_order.__getitem__), by

    def _elements(self, now: _Configuration, pop: int, by: int, pushes: int) -> Iterator[_Move]:
        """Yield a move for each push whose element `pop` may have removed.

        Pushes that leave the most moments to the remaining operations come first.
        """
        operations = self._operations
        last = self._last
        # The last element that is in the stack for certain: no other can be popped that was pushed before it.
        moment = max(now.now, pop)
        within = _positions(self._returned_pushes & ~now.done & (1 << moment) - 1)
        top = next((push for push in within if last[push] < moment), 0)
        near = -1 << max(top - self._longest, 0) | ~self._returned_pushes
        tried: list[tuple[int, int]] = []
        for push in sorted(
            _positions(pushes & near & ~now.done & (2 << by) - 1), key=self._push_order.__getitem__
        ):
            element = operations[push].argument
            popped = max(now.now, pop, push)
            done = now.done | 1 << push
            if operations[pop].crashed and self._spare[element][popped] <= self._taken(now, element):
                continue
            pushed = self._latest(push, popped, now.closed)
            crashed = operations[push].crashed or operations[pop].crashed
            # With a pair that returned, nothing changes for later pops.
            if not self._can_be_empty(done | 1 << pop, later=crashed):
                continue
            if not self._leaves_all(done, pushed, popped) or any(
                operations[other].argument == element
                and pushed <= then
                and push <= other <= popped
                and last[other] <= last[push]
                and operations[other].crashed <= operations[push].crashed
                for other, then in tried
            ):
                continue
            tried.append((push, pushed))
            closed = now.closed | max((1 << popped) - (2 << pushed), 0)
            yield _Move(push, pop, pushed, popped, _Configuration(done | 1 << pop, closed, popped))

    def _latest(self, push: int, by: int, closed: int) -> int:
        """Return the latest moment at which a push can have taken effect."""
        return (~closed & (2 << min(self._last[push], by)) - (1 << push)).bit_length() - 1

    def _taken(self, now: _Configuration, element: Hashable) -> int:
        """Return how many copies of `element` crashed pops have removed in the configuration `now`."""
        return (self._pushed[element] & now.done).bit_count() - (self._popped[element] & now.done).bit_count()

    def _can_be_empty(self, done: int, *, later: bool) -> bool:
        """Return whether enough pops remain to empty the stack before the next pop that returned empty.

        later: check all remaining pops that returned empty, not only the next one
        """
        for empty, before, by in self._empties:
            if not done >> empty & 1:
                if not self._are_pops_enough(before & ~done, by & ~done):
                    return False
                if not later:
                    return True
        return True

    def _are_pops_enough(self, pushes: int, by: int) -> bool:
        spare = (self._crashed_pops & by).bit_count()
        for element, pushed in self._pushed.items():
            if pushed & pushes:
                pops = self._popped[element] & by
                spare -= max(0, (pushed & pushes).bit_count() - pops.bit_count())
        return spare >= 0

    def _leaves_all(self, done: int, pushed: int, popped: int) -> bool:
        """Return whether no remaining push is forced to take effect between the moments `pushed` and `popped`."""
        between = (1 << popped) - (2 << pushed if pushed >= 0 else 1)
        left = self._returned_pushes & ~done & max(between, 0)
        return all(self._last[push] >= popped for push in _positions(left))

    def order(self, moves: Sequence[_Move]) -> list[int]:
        """Return the linearization that the moves describe, as positions of operations sorted by moment.

        Within one moment, the elements that are pushed and popped in that moment come first. The pushes of the other
        elements follow, in the reverse order of their pops.
        """
        events: list[tuple[int, bool, int, int]] = []
        for number, move in enumerate(moves):
            if move.push != _NOTHING:
                lasts = move.pushed < move.popped
                events.append((move.pushed, lasts, -number if lasts else number, move.push))
            events.append((move.popped, False, number, move.pop))
        done, closed, _ = moves[-1].after if moves else self.begin
        for push in _positions(self._returned_pushes & ~done):
            events.append((self._latest(push, self.count, closed), True, -len(moves), push))
        return [at for *_, at in sorted(events, key=lambda event: event[:3])]


def _positions(mask: int) -> Iterator[int]:
    """Yield the indices of the bits that are set in `mask`, from highest to lowest."""
    while mask:
        at = mask.bit_length() - 1
        yield at
        mask ^= 1 << at
