"""A linearizability search for stacks in which the same value may be pushed more than once.

The search does not order the pushes in advance. For one pop after another, it chooses which push added the element,
and at which moment. Everything pushed between that moment and the pop must already have been popped, so no remaining
push may be placed in that interval. Each completed push must still have a possible moment outside such intervals.

A pop gets the earliest possible moment and a push the latest, since that leaves the most moments to other operations.
No remaining push may be placed before a pop that returned empty.

Moments are numbered: moment i begins when the i-th operation is invoked. So an operation's position is also its first
possible moment. Sets of operations and of moments are bit masks: `(1 << i) - 1` has all before i, and `(2 << i) - 1`
has all up to and including i.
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

_NONE = -1


class _Configuration(NamedTuple):
    """A state of the search.

    done:   a bit mask of the pops that have taken effect, and of the pushes that added the popped elements
    closed: a bit mask of the moments at which no remaining push may be placed
    moment: the moment of the last pop
    """

    done: int = 0
    closed: int = 0
    moment: int = 0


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

    # One complete search alternates with short ones that try the operations in random orders. A short search visits
    # only a few more configurations than a path without any wrong choice has.
    short_search_configurations = len(operations) + 100
    return take_turns(search(), search, short_search_configurations, limits)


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
        self._last_moment = [bisect_left(invoked, op.returned) - 1 for op in operations]
        durations = (
            self._last_moment[position] - position for position, op in enumerate(operations) if not op.crashed
        )
        self._longest_duration = max(durations, default=0)

        # Masks of the completed pops, the crashed pops and the completed pushes. `_pushes_of` and `_pops_of` map an
        # element to the mask of its pushes (crashed or not), and of the completed pops that returned it.
        self._pops = 0
        self._crashed_pops = 0
        self._returned_pushes = 0
        self._pushes_of: defaultdict[Hashable, int] = defaultdict(int)
        self._pops_of: defaultdict[Hashable, int] = defaultdict(int)
        for position, op in enumerate(operations):
            if op.f == "push":
                self._pushes_of[op.argument] |= 1 << position
                if not op.crashed:
                    self._returned_pushes |= 1 << position
            elif op.crashed:
                self._crashed_pops |= 1 << position
            else:
                self._pops_of[op.result] |= 1 << position
                self._pops |= 1 << position
        self._spare_copies = {value: self._count_spare_copies(value) for value in self._pushes_of}
        self._empties = self._empty_pops()

        # Sort keys, of which the lowest is tried first. That is the pop that returns first, and the completed push
        # that was invoked last. Crashed pushes have positive keys, so they come after all completed ones.
        self._pop_order = [float(last) for last in self._last_moment]
        self._push_order = [
            float(self.count - position if op.crashed else -position)
            for position, op in enumerate(operations)
        ]
        if rng is not None:
            self._randomize_order(rng)

    def _randomize_order(self, rng: random.Random) -> None:
        """Add noise to the sort keys, in proportion to the mean duration of an operation."""
        returned = [position for position, op in enumerate(self._operations) if not op.crashed]
        total_duration = sum(self._last_moment[position] - position for position in returned)
        mean_duration = total_duration / max(len(returned), 1)
        push_spread = rng.choice((4, 20))
        crashed_come_last = rng.random() >= 0.2
        for position, op in enumerate(self._operations):
            self._pop_order[position] += rng.uniform(0, 2 * mean_duration)
            noise = rng.uniform(0, push_spread * mean_duration)
            if op.crashed and not crashed_come_last:
                noise -= self.count
            self._push_order[position] += noise

    def _empty_pops(self) -> list[tuple[int, int, int]]:
        """Return a tuple for each pop that returned empty, in order of return.

        A tuple has the pop's position, a mask of the pushes that completed before the pop was invoked, and a mask of
        the operations that were invoked before the pop returned.
        """
        empty_pops = []
        earlier_pushes = 0
        pushes = sorted(_positions(self._returned_pushes), key=self._last_moment.__getitem__, reverse=True)
        for pop in sorted(_positions(self._pops_of[None])):
            while pushes and self._last_moment[pushes[-1]] < pop:
                earlier_pushes |= 1 << pushes.pop()
            empty_pops.append((pop, earlier_pushes, (2 << self._last_moment[pop]) - 1))
        return sorted(empty_pops, key=lambda empty_pop: empty_pop[2])

    def _count_spare_copies(self, value: Hashable) -> list[int]:
        """Return, for each moment, the maximum number of copies of `value` that crashed pops may have removed so far.

        The count leaves enough copies for the completed pops that returned this value.
        """
        # Count a push as early as possible, and a completed pop as late as possible.
        change = [0] * self.count
        for position, op in enumerate(self._operations):
            if op.f == "push":
                if op.argument == value:
                    change[position] += 1
            elif not op.crashed and op.result == value:
                change[self._last_moment[position]] -= 1
        copies = list(accumulate(change))
        # A copy that a crashed pop removes at one moment is missing at all later moments too. So the number of spare
        # copies at a moment is the smallest number of copies from that moment on.
        fewest_from_then_on = list(accumulate(reversed(copies), min))
        return fewest_from_then_on[::-1]

    def known(self, now: _Configuration) -> tuple[Hashable, int]:
        return (now.done, now.moment), now.closed

    def left(self, now: _Configuration) -> int:
        return (self._pops & ~now.done).bit_count()

    def moves(self, now: _Configuration) -> Iterator[_Move]:
        """Yield the moves that are possible from `now`: pops that return earliest come first, and crashed pops last."""
        pops, deadline = self._next_pops(self._pops & ~now.done)
        tried: list[int] = []
        for pop in pops:
            result = self._operations[pop].result
            # A pop's position is its first possible moment, and pops take effect in order.
            moment = max(now.moment, pop)
            has_tried_equal_pop = any(
                self._operations[other].result == result
                and other <= moment
                and self._last_moment[other] <= self._last_moment[pop]
                for other in tried
            )
            if has_tried_equal_pop:
                continue  # that pop can take effect as early and returns no later, so the two could be exchanged
            tried.append(pop)
            if result is None:  # the stack was empty, so no remaining push may be placed before this moment
                if moment <= deadline and self._forces_no_push_between(now.done, _NONE, moment):
                    after = _Configuration(now.done | 1 << pop, (1 << moment) - 1, moment)
                    yield _Move(_NONE, pop, _NONE, moment, after)
            else:
                yield from self._pairings(now, pop, deadline, self._pushes_of[result])

        # Of the crashed pops that were invoked by the deadline, only the earliest is tried, because it can take effect
        # whenever a later crashed pop can. Its result is unknown, so it may have removed the element of any completed
        # push.
        crashed_pops = self._crashed_pops & ~now.done & ((2 << deadline) - 1)
        if crashed_pops:
            earliest = (crashed_pops & -crashed_pops).bit_length() - 1  # the lowest bit
            yield from self._pairings(now, earliest, deadline, self._returned_pushes)

    def _next_pops(self, pops: int) -> tuple[list[int], int]:
        """Return the pops in the mask `pops` that may take effect next, and the last moment at which they can.

        These are the pops that were invoked before any pop in the mask returned.
        """
        deadline = self.count
        candidates = []
        while pops:
            pop = (pops & -pops).bit_length() - 1  # the lowest bit
            if pop > deadline:
                break
            candidates.append(pop)
            deadline = min(deadline, self._last_moment[pop])
            pops &= pops - 1  # clears the lowest bit
        return sorted(candidates, key=self._pop_order.__getitem__), deadline

    def _pairings(self, now: _Configuration, pop: int, deadline: int, pushes: int) -> Iterator[_Move]:
        """Yield a move for each push whose element `pop` may have removed.

        Pushes that leave the most moments to the remaining operations come first.

        deadline: the last moment at which the pop can take effect
        pushes:   a mask of the pushes whose elements fit the pop's result
        """
        operations = self._operations
        last_moment = self._last_moment

        # Find the top push: the latest one whose element is certainly on the stack, or 0 if there is none.
        moment = max(now.moment, pop)
        earlier_pushes = _positions(self._returned_pushes & ~now.done & ((1 << moment) - 1))
        top_push = next((push for push in earlier_pushes if last_moment[push] < moment), 0)

        # An element that was certainly pushed before the top push is buried, and cannot be popped. No operation takes
        # longer than `_longest_duration`, so every completed push that began before `oldest_reachable` had returned
        # when the top push began. The mask `-1 << i` has all bits from i on.
        oldest_reachable = max(top_push - self._longest_duration, 0)
        not_buried = (-1 << oldest_reachable) | ~self._returned_pushes
        # Keep the unused pushes that were invoked by the deadline.
        candidates = pushes & not_buried & ~now.done & ((2 << deadline) - 1)

        tried: list[tuple[int, int]] = []  # (push, its moment)
        for push in sorted(_positions(candidates), key=self._push_order.__getitem__):
            element = operations[push].argument
            pop_moment = max(moment, push)
            done = now.done | (1 << push)
            if operations[pop].crashed:
                spare_copies = self._spare_copies[element][pop_moment]
                if spare_copies <= self._removed_by_crashed(now, element):
                    continue  # completed pops need the remaining copies of this element

            # The stack must still be able to become empty for the pops that returned empty. If both operations
            # completed, only the next such pop needs checking, since the pair changes nothing for later ones.
            has_crashed = operations[push].crashed or operations[pop].crashed
            if not self._can_be_empty(done | (1 << pop), later=has_crashed):
                continue
            push_moment = self._latest_moment(push, pop_moment, now.closed)
            if not self._forces_no_push_between(done, push_moment, pop_moment):
                continue
            # Skip this push if another push of the same element was tried that leaves at least as many possibilities.
            # That holds if the other one got no earlier moment, began no earlier, and ended no later. But a crashed
            # push cannot stand in for a completed one.
            if any(
                operations[other].argument == element
                and push_moment <= other_moment
                and push <= other <= pop_moment
                and last_moment[other] <= last_moment[push]
                and (operations[push].crashed or not operations[other].crashed)
                for other, other_moment in tried
            ):
                continue
            tried.append((push, push_moment))

            # No remaining push may be placed strictly between this push and its pop.
            moments_between = max((1 << pop_moment) - (2 << push_moment), 0)
            after = _Configuration(done | (1 << pop), now.closed | moments_between, pop_moment)
            yield _Move(push, pop, push_moment, pop_moment, after)

    def _latest_moment(self, push: int, deadline: int, closed: int) -> int:
        """Return the latest moment, up to `deadline` and not in the mask `closed`, at which a push can take effect."""
        possible_moments = (2 << min(self._last_moment[push], deadline)) - (1 << push)
        return (possible_moments & ~closed).bit_length() - 1

    def _removed_by_crashed(self, now: _Configuration, element: Hashable) -> int:
        """Return how many copies of `element` crashed pops have removed in the configuration `now`."""
        pushed_and_popped = (self._pushes_of[element] & now.done).bit_count()
        popped_by_completed = (self._pops_of[element] & now.done).bit_count()
        return pushed_and_popped - popped_by_completed

    def _can_be_empty(self, done: int, *, later: bool) -> bool:
        """Return whether enough pops remain to empty the stack before the next pop that returned empty.

        later: check all remaining pops that returned empty, not only the next one
        """
        for pop, earlier_pushes, invoked_in_time in self._empties:
            if not (done >> pop) & 1:
                if not self._are_pops_enough(earlier_pushes & ~done, invoked_in_time & ~done):
                    return False
                if not later:
                    return True
        return True

    def _are_pops_enough(self, pushes: int, available: int) -> bool:
        """Return whether the pops in the mask `available` can remove all elements of the mask `pushes`."""
        crashed_pops = (self._crashed_pops & available).bit_count()
        for element, its_pushes in self._pushes_of.items():
            if its_pushes & pushes:
                its_pops = self._pops_of[element] & available
                crashed_pops -= max(0, (its_pushes & pushes).bit_count() - its_pops.bit_count())
        return crashed_pops >= 0

    def _forces_no_push_between(self, done: int, pushed: int, popped: int) -> bool:
        """Return whether no remaining push is forced to take effect between the moments `pushed` and `popped`."""
        between = (1 << popped) - (2 << pushed if pushed >= 0 else 1)
        pushes_invoked_between = self._returned_pushes & ~done & max(between, 0)
        return all(self._last_moment[push] >= popped for push in _positions(pushes_invoked_between))

    def order(self, moves: Sequence[_Move]) -> list[int]:
        """Return the linearization that the moves describe, as positions of operations sorted by moment.

        Within one moment, the elements that are pushed and popped in that moment come first. The pushes of the other
        elements follow, in the reverse order of their pops.
        """
        # Each event is (moment, whether the element outlasts the moment, a number that breaks ties, position).
        # `move.push` and `move.pop` are positions of operations; `move.pushed` and `move.popped` are their moments.
        events: list[tuple[int, bool, int, int]] = []
        for number, move in enumerate(moves):
            if move.push != _NONE:
                outlasts_moment = move.pushed < move.popped
                tie_breaker = -number if outlasts_moment else number
                events.append((move.pushed, outlasts_moment, tie_breaker, move.push))
            events.append((move.popped, False, number, move.pop))

        # An element that was never popped must lie below the elements that are pushed at the same moment and popped
        # later. Its push gets the tie-breaker -len(moves), which is lower than the tie-breaker of any of those pushes.
        done, closed, _ = moves[-1].after if moves else self.begin
        for push in _positions(self._returned_pushes & ~done):
            events.append((self._latest_moment(push, self.count, closed), True, -len(moves), push))

        # The position is left out of the key, so that the stable sort keeps an element's push before its pop.
        return [position for *_, position in sorted(events, key=lambda event: event[:3])]


def _positions(mask: int) -> Iterator[int]:
    """Yield the indices of the bits that are set in `mask`, from highest to lowest."""
    while mask:
        position = mask.bit_length() - 1
        yield position
        mask ^= 1 << position
