"""Finds a small part of a history that is not linearizable, which proves that the whole history is not linearizable.

This is delta debugging (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input",
2002). It tries only the parts that checkers/linear/removals.py allows. If such a part is invalid, the whole
history is invalid too.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass

from crosswind.checkers.linear.brute_force import brute_force
from crosswind.checkers.linear.contradiction import explain
from crosswind.checkers.linear.contradictions import impasse
from crosswind.checkers.linear.operations import NEVER, Decision, Limits, Model, Operation
from crosswind.checkers.linear.removals import Removals, cut
from crosswind.checkers.linear.wing_gong import wing_gong
from crosswind.checkers.models import register
from crosswind.checkers.verdict import Validity

Decide = Callable[[Sequence[Operation]], Decision]

BRUTE_FORCE = "brute force"
BREADTH = "search in breadth"
SEARCH = "search of Wing, Gong and Lowe"
# Up to so many operations are judged again by trying every order.
SMALL = 9
# In a longer history a good hint is taken as it is, since it takes long to find the first contradiction.
_LONG = 2000
# A hint that takes in more than this tells little more than where to look.
_SMALL_HINT = 256
# How many operations to look at with hindsight for each that is looked at without.
_MOST_HINDSIGHT = 16
# The most that is spent on making a core smaller, and on judging it again.
_SHRINK_S = 10.0
_JUDGE_S = 1.0
_JUDGE_CONFIGURATIONS = 300_000


@dataclass(frozen=True, slots=True)
class Core:
    """A counterexample: a small part of a history that is not linearizable.

    positions:  the positions of its operations, in order
    widened:    whether it contains operations that the first algorithm did not name as culprits
    checked_by: the second algorithm that checked the part; empty if time or memory did not allow a check
    refuted:    whether the second algorithm found the part valid, which means that one of the two is wrong
    kind, message: a short name for the contradiction, and its explanation in plain English
    """

    positions: tuple[int, ...]
    widened: bool
    checked_by: str
    message: str
    kind: str
    refuted: bool = False


def core(
    model: Model,
    operations: Sequence[Operation],
    decide: Decide,
    hint: Sequence[int],
    limits: Limits,
) -> Core:
    """Return a small counterexample from one object's operations, which are known not to be linearizable.

    decide: a function that judges any subset of the operations
    hint:   the positions to try first. They may be wrong, too many, or empty
    limits: when time runs out, the smallest counterexample found so far is returned
    """
    allowed = Limits.of(min(_SHRINK_S, limits.left_s() / 2), limits.memory_bytes)
    positions = _Shrinking(model, operations, decide, allowed).run(hint)
    checked_by, refuted = _judged_again(model, [operations[at] for at in positions], limits)
    kind, message = explain(model, operations, positions, hint)
    widened = not set(positions) <= set(hint)
    return Core(tuple(positions), widened, checked_by, message, kind, refuted)


def showed_at(
    model: Model, operations: Sequence[Operation], decide: Decide, hint: Sequence[int], limits: Limits
) -> int:
    """Return the rank of the event at which the history became invalid. The rank may be later if time runs out."""
    ended = _Shrinking(model, operations, decide, limits).ended(hint)
    return NEVER if ended is None else ended


def _judged_again(model: Model, operations: Sequence[Operation], limits: Limits) -> tuple[str, bool]:
    """Check a counterexample with a second algorithm. Return (algorithm name, whether it found a linearization)."""
    if len(operations) <= SMALL:
        return BRUTE_FORCE, brute_force(model, operations)
    budget = Limits.of(min(_JUDGE_S, limits.left_s()), limits.memory_bytes)
    if budget.left_s() > 0 and impasse.find(model, operations) is not None:
        return BREADTH, False
    validity = wing_gong(model, operations, budget, _JUDGE_CONFIGURATIONS).validity
    return "" if validity is Validity.UNKNOWN else SEARCH, validity is Validity.YES


def _latest(operation: Operation) -> int:
    return operation.invoked if operation.crashed else operation.returned


class _Known:
    """The operations of a history or of one of its prefixes.

    It also stores their positions in the whole history, and which operations may be removed.
    """

    def __init__(self, at: Sequence[int], operations: Sequence[Operation], model: Model) -> None:
        self.at = at
        self.operations = operations
        self.removals = Removals(model, operations)


class _Shrinking:
    def __init__(self, model: Model, operations: Sequence[Operation], decide: Decide, limits: Limits) -> None:
        self._model = model
        self._operations = operations
        self._decide = decide
        self._limits = limits
        # What the search for the end of a contradiction leaves for making it smaller.
        self._rest_s = limits.left_s() / 2

    def run(self, hint: Sequence[int]) -> list[int]:
        """Return the positions of a small invalid part, or of all operations if none was found in time."""
        if len(self._operations) > _LONG and self._is_self_contained(hint):
            part = _Known(sorted(hint), [self._operations[at] for at in sorted(hint)], self._model)
            if self._fails(part, range(len(hint))):
                return self._minimal(part, set(range(len(hint))), None)
        whole = _Known(range(len(self._operations)), self._operations, self._model)
        if hint and len(self._operations) > _LONG:
            hinted = whole.removals.closure(hint)
            if len(hinted) <= _SMALL_HINT and self._fails(whole, hinted):
                return self._minimal(whole, hinted, None)
        ended = self.ended(hint)
        if ended is None:
            return list(whole.at)
        cut_off = _Known(*cut(self._model, self._operations, ended), self._model)
        last = next(i for i, operation in enumerate(cut_off.operations) if operation.returned == ended)
        known, near = self._near(whole, cut_off, last)
        return self._widened(
            whole, self._minimal(known, near, last if known is cut_off else cut_off.at[last])
        )

    def _is_self_contained(self, hint: Sequence[int]) -> bool:
        """Return whether `hint` is a small set of register operations that includes all of its own dependencies.

        An operation depends on all writes of the value that it saw. If the result is True, the dependencies of the
        other operations need not be computed.
        """
        if self._model.step is not register.step or not 0 < len(hint) <= _SMALL_HINT:
            return False
        observed = [register.observes(self._operations[at]) for at in hint]
        seen = {value for values in observed for value in values or ()}
        writes = (at for at, op in enumerate(self._operations) if not seen.isdisjoint(register.produces(op)))
        return None not in observed and set(hint).issuperset(writes)

    def _fails(self, known: _Known, kept: Collection[int]) -> bool:
        part = known.removals.part(kept)
        return self._decide([known.operations[at] for at in part]).validity is Validity.NO

    def _late(self) -> bool:
        return self._limits.left_s() <= 0

    def ended(self, hint: Sequence[int]) -> int | None:
        """Return the rank of the return that ends the shortest invalid prefix of the history.

        The result may be a later rank if time runs out or a prefix cannot be decided.
        Return None if no prefix is known to be invalid.
        """
        returns = sorted(operation.returned for operation in self._operations if not operation.crashed)
        valid = -1
        invalid = len(returns) - 1
        guesses = self._guesses(hint, returns)
        if invalid < 0 or not self._fails_by(returns[invalid]):
            return None
        while invalid - valid > 1 and self._limits.left_s() > self._rest_s:
            guess = next(guesses, -1)
            middle = guess if valid < guess < invalid else (valid + invalid) // 2
            if self._fails_by(returns[middle]):
                invalid = middle
            else:
                valid = middle
        return returns[invalid]

    def _fails_by(self, rank: int) -> bool:
        return self._decide(cut(self._model, self._operations, rank)[1]).validity is Validity.NO

    def _guesses(self, hint: Sequence[int], returns: Sequence[int]) -> Iterator[int]:
        """Yield indices into `returns` at which the operations in `hint` probably became invalid.

        One guess is the first return after their last invocation, because a failed search stops there.
        The other guess is their last return. After each guess i, the index i - 1 is yielded too.
        """
        if not hint:
            return
        hinted = [self._operations[at] for at in hint]
        first = bisect_left(returns, max(operation.invoked for operation in hinted))
        last = bisect_left(returns, max((op.returned for op in hinted if not op.crashed), default=0))
        yield from (first, first - 1, last, last - 1)

    def _near(self, whole: _Known, cut_off: _Known, last: int) -> tuple[_Known, set[int]]:
        """Return an invalid set of operations from the end of the invalid prefix `cut_off`, with their dependencies.

        The number of operations is doubled until the set is invalid. At each size, the same operations are also tried
        in the `whole` history, if they have few dependencies there. That history includes the results that arrived
        after the end of the prefix.

        The result is a pair: the history that was used (`cut_off` or `whole`), and the positions in that history.
        """
        recent = sorted(range(len(cut_off.at)), key=lambda at: _latest(cut_off.operations[at]), reverse=True)
        size = 1
        while size < len(recent) and not self._late():
            seeds = [last, *recent[:size]]
            kept = cut_off.removals.closure(seeds)
            if len(kept) < len(recent) and self._fails(cut_off, kept):
                return cut_off, kept
            later = whole.removals.closure(cut_off.at[at] for at in seeds)
            if len(later) <= _MOST_HINDSIGHT * size and self._fails(whole, later):
                return whole, later
            if len(kept) == len(recent):
                break
            size *= 2
        return cut_off, set(range(len(recent)))

    def _minimal(self, known: _Known, kept: set[int], last: int | None) -> list[int]:
        """Remove operations from an invalid part while it stays invalid, and return the remaining positions.

        Stop early when time runs out. The operation `last` is never removed, since the part is usually valid
        without it.
        """
        movable = [at for at in sorted(kept) if at not in known.removals.fixed and at != last]
        size = math.ceil(len(movable) / 2)
        while size and not self._late():
            smaller = self._without_chunks(known, kept, last, movable, size)
            progress = len(smaller) < len(kept)
            kept = smaller
            movable = [at for at in movable if at in kept]
            if size > 1 or not progress:
                size = min(size, len(movable)) // 2
        return [known.at[at] for at in known.removals.part(kept)]

    def _without_chunks(
        self, known: _Known, kept: set[int], last: int | None, movable: Sequence[int], size: int
    ) -> set[int]:
        for start in range(0, len(movable), size):
            chunk = [at for at in movable[start : start + size] if at in kept]
            if not chunk or self._late():
                continue
            smaller = known.removals.without(kept, chunk)
            if smaller is None or (last is not None and last not in smaller):
                continue
            if self._fails(known, smaller):
                kept = smaller
        return kept

    def _widened(self, whole: _Known, positions: Sequence[int]) -> list[int]:
        """Extend the counterexample with the writes of the values that it saw. Truncation may have dropped them.

        Return the original counterexample unless the extended one is also invalid.
        """
        closed = sorted(whole.removals.with_values(positions))
        if len(closed) > len(positions):
            decision = self._decide([self._operations[at] for at in closed])
            if decision.validity is Validity.NO:
                return closed
        return sorted(positions)
