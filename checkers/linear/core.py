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
# A counterexample with at most this many operations is checked again by trying every order.
SMALL = 9
# In a longer history, a small hint is shrunk directly, since it would take long to find the first contradiction.
_LONG_HISTORY = 2000
# A hint that has more operations than this, with their dependencies, says little more than where to look.
_SMALL_HINT = 256
# Recent operations are tried in the whole history only if their dependencies there multiply them by at most this.
_MAX_WHOLE_HISTORY_FACTOR = 16
# The limits for shrinking a counterexample, and for checking it again.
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
    shrink_limits = Limits.of(min(_SHRINK_S, limits.left_s() / 2), limits.memory_bytes)
    positions = _Shrinker(model, operations, decide, shrink_limits).run(hint)
    checked_by, refuted = _cross_check(model, [operations[position] for position in positions], limits)
    kind, message = explain(model, operations, positions, hint)
    widened = not set(positions) <= set(hint)
    return Core(tuple(positions), widened, checked_by, message, kind, refuted)


def showed_at(
    model: Model, operations: Sequence[Operation], decide: Decide, hint: Sequence[int], limits: Limits
) -> int:
    """Return the rank of the event at which the history became invalid. The rank may be later if time runs out."""
    end_rank = _Shrinker(model, operations, decide, limits).invalid_prefix_end(hint)
    return NEVER if end_rank is None else end_rank


def _cross_check(model: Model, operations: Sequence[Operation], limits: Limits) -> tuple[str, bool]:
    """Check a counterexample with a second algorithm. Return (algorithm name, whether it found a linearization)."""
    if len(operations) <= SMALL:
        return BRUTE_FORCE, brute_force(model, operations)
    budget = Limits.of(min(_JUDGE_S, limits.left_s()), limits.memory_bytes)
    if budget.left_s() > 0 and impasse.find(model, operations) is not None:
        return BREADTH, False
    validity = wing_gong(model, operations, budget, _JUDGE_CONFIGURATIONS).validity
    algorithm = "" if validity is Validity.UNKNOWN else SEARCH
    return algorithm, validity is Validity.YES


def _last_event(operation: Operation) -> int:
    return operation.invoked if operation.crashed else operation.returned


class _Part:
    """The operations of a history, or of a part of it such as a prefix.

    positions: the position of each of these operations in the whole history
    removals:  says which of them may be removed together
    """

    def __init__(self, positions: Sequence[int], operations: Sequence[Operation], model: Model) -> None:
        self.positions = positions
        self.operations = operations
        self.removals = Removals(model, operations)


class _Shrinker:
    """Shrinks an invalid history: it finds the shortest invalid prefix, and then removes operations from that."""

    def __init__(self, model: Model, operations: Sequence[Operation], decide: Decide, limits: Limits) -> None:
        self._model = model
        self._operations = operations
        self._decide = decide
        self._limits = limits
        # The search for the shortest invalid prefix leaves this much time for removing operations.
        self._reserved_s = limits.left_s() / 2

    def run(self, hint: Sequence[int]) -> list[int]:
        """Return the positions of a small invalid part, or of all operations if none was found in time.

        hint: the positions of the operations that the first algorithm blamed
        """
        # Finding the shortest invalid prefix of a long history is slow. So try two shortcuts there: first the hint
        # alone, and then the hint with the operations that it depends on (its closure).
        is_long = len(self._operations) > _LONG_HISTORY
        if is_long and self._is_self_contained(hint):
            positions = sorted(hint)
            part = _Part(positions, [self._operations[position] for position in positions], self._model)
            if self._is_invalid(part, range(len(hint))):
                return self._minimal(part, set(range(len(hint))), last=None)

        whole = _Part(range(len(self._operations)), self._operations, self._model)
        if is_long and hint:
            hinted = whole.removals.closure(hint)
            if len(hinted) <= _SMALL_HINT and self._is_invalid(whole, hinted):
                return self._minimal(whole, hinted, last=None)

        end_rank = self.invalid_prefix_end(hint)
        if end_rank is None:
            return list(whole.positions)
        prefix_positions, prefix_operations = cut(self._model, self._operations, end_rank)
        prefix = _Part(prefix_positions, prefix_operations, self._model)
        # The return of this operation makes the prefix invalid.
        last = next(i for i, operation in enumerate(prefix.operations) if operation.returned == end_rank)

        # Start from the operations near the end of the prefix. `history` is the part that their positions refer to.
        history, recent = self._recent_operations(whole, prefix, last)
        if history is whole:
            # Convert `last` from a position in the prefix to a position in the whole history.
            last = prefix.positions[last]
        # Remove the operations that are not needed, and then add the writes of the values that the others saw.
        return self._widened(whole, self._minimal(history, recent, last))

    def _is_self_contained(self, hint: Sequence[int]) -> bool:
        """Return whether `hint` is a small set of register operations that includes all of its own dependencies.

        An operation depends on all writes of the value that it saw. If the result is True, the dependencies of the
        other operations need not be computed.
        """
        if self._model.step is not register.step or not 0 < len(hint) <= _SMALL_HINT:
            return False
        # For each operation, the values that it saw, or None if its result may depend on any write.
        observed = [register.observes(self._operations[position]) for position in hint]
        seen_values = {value for values in observed for value in values or ()}
        writes_of_seen_values = (
            position
            for position, op in enumerate(self._operations)
            if not seen_values.isdisjoint(register.produces(op))
        )
        return None not in observed and set(hint).issuperset(writes_of_seen_values)

    def _is_invalid(self, history: _Part, kept: Collection[int]) -> bool:
        part = history.removals.part(kept)
        return self._decide([history.operations[position] for position in part]).validity is Validity.NO

    def _is_out_of_time(self) -> bool:
        return self._limits.left_s() <= 0

    def invalid_prefix_end(self, hint: Sequence[int]) -> int | None:
        """Return the rank of the return that ends the shortest invalid prefix of the history.

        The result may be a later rank if time runs out or a prefix cannot be decided.
        Return None if no prefix is known to be invalid.
        """
        returns = sorted(operation.returned for operation in self._operations if not operation.crashed)
        # Bisect the indices into `returns`. The shortest invalid prefix ends after `valid_index`, and at
        # `invalid_index` at the latest. The empty prefix, with the index -1, is always valid.
        valid_index = -1
        invalid_index = len(returns) - 1
        guesses = self._guesses(hint, returns)
        if invalid_index < 0 or not self._is_invalid_by(returns[invalid_index]):
            return None
        while invalid_index - valid_index > 1 and self._limits.left_s() > self._reserved_s:
            # The guesses from the hint are tried first, because a correct guess saves steps. If no guess is left, or
            # the next guess is outside the remaining range, bisect as usual.
            guess = next(guesses, -1)
            is_guess_in_range = valid_index < guess < invalid_index
            tried_index = guess if is_guess_in_range else (valid_index + invalid_index) // 2
            if self._is_invalid_by(returns[tried_index]):
                invalid_index = tried_index
            else:
                valid_index = tried_index
        return returns[invalid_index]

    def _is_invalid_by(self, rank: int) -> bool:
        _, prefix = cut(self._model, self._operations, rank)
        return self._decide(prefix).validity is Validity.NO

    def _guesses(self, hint: Sequence[int], returns: Sequence[int]) -> Iterator[int]:
        """Yield indices into `returns` at which the operations in `hint` probably became invalid.

        One guess is the first return after their last invocation, because a failed search stops there.
        The other guess is their last return. After each guess i, the index i - 1 is yielded too.
        """
        if not hint:
            return
        hinted = [self._operations[position] for position in hint]
        first = bisect_left(returns, max(operation.invoked for operation in hinted))
        last = bisect_left(returns, max((op.returned for op in hinted if not op.crashed), default=0))
        yield from (first, first - 1, last, last - 1)

    def _recent_operations(self, whole: _Part, prefix: _Part, last: int) -> tuple[_Part, set[int]]:
        """Return an invalid set of operations from the end of the invalid `prefix`, with their dependencies.

        The number of operations is doubled until the set is invalid. At each size, the same operations are also tried
        in the `whole` history, if they have few dependencies there. That history includes the results that arrived
        after the end of the prefix.

        The result is a pair: the history that was used (`prefix` or `whole`), and the positions in that history.

        last: the position in `prefix` of the operation whose return ends it
        """
        everything = range(len(prefix.operations))
        latest_first = sorted(
            everything, key=lambda position: _last_event(prefix.operations[position]), reverse=True
        )
        size = 1
        while size < len(everything) and not self._is_out_of_time():
            recent = [last, *latest_first[:size]]
            in_prefix = prefix.removals.closure(recent)
            if len(in_prefix) < len(everything) and self._is_invalid(prefix, in_prefix):
                return prefix, in_prefix

            in_whole = whole.removals.closure(prefix.positions[position] for position in recent)
            if len(in_whole) <= _MAX_WHOLE_HISTORY_FACTOR * size and self._is_invalid(whole, in_whole):
                return whole, in_whole
            if len(in_prefix) == len(everything):
                break
            size *= 2
        return prefix, set(everything)

    def _minimal(self, history: _Part, kept: set[int], last: int | None) -> list[int]:
        """Remove operations from an invalid part while it stays invalid, and return the remaining positions.

        Stop early when time runs out.

        kept: the positions in `history` of the invalid part. The result has positions in the whole history
        last: an operation that is never removed, since the part is usually valid without it
        """
        # The operations in `fixed` belong to every part, so they cannot be removed.
        removable = [
            position
            for position in sorted(kept)
            if position not in history.removals.fixed and position != last
        ]
        chunk_size = math.ceil(len(removable) / 2)
        while chunk_size and not self._is_out_of_time():
            smaller = self._without_chunks(history, kept, last, removable, chunk_size)
            has_shrunk = len(smaller) < len(kept)
            kept = smaller
            removable = [position for position in removable if position in kept]
            # Halve the chunks after each pass, until their size is 0. But repeat the pass over single operations for
            # as long as it removes any.
            should_repeat = chunk_size == 1 and has_shrunk
            if not should_repeat:
                chunk_size = min(chunk_size, len(removable)) // 2
        return [history.positions[position] for position in history.removals.part(kept)]

    def _without_chunks(
        self, history: _Part, kept: set[int], last: int | None, removable: Sequence[int], size: int
    ) -> set[int]:
        """Try to remove each chunk of `size` removable operations in turn, and return the positions that remain."""
        for start in range(0, len(removable), size):
            chunk = [position for position in removable[start : start + size] if position in kept]
            if not chunk or self._is_out_of_time():
                continue
            smaller = history.removals.without(kept, chunk)
            if smaller is None or (last is not None and last not in smaller):
                continue
            if self._is_invalid(history, smaller):
                kept = smaller
        return kept

    def _widened(self, whole: _Part, positions: Sequence[int]) -> list[int]:
        """Extend the counterexample with the writes of the values that it saw. Truncation may have dropped them.

        Return the original counterexample unless the extended one is also invalid.
        """
        extended = sorted(whole.removals.with_values(positions))
        if len(extended) > len(positions):
            decision = self._decide([self._operations[position] for position in extended])
            if decision.validity is Validity.NO:
                return extended
        return sorted(positions)
