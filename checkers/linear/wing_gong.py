"""The search for a linearization in plain Python, for any model.

It follows Wing and Gong, "Testing and verifying concurrent objects" (1993). Invocations and returns are kept in a list,
in order of time. An operation that takes effect is removed from the list. Only operations that were invoked before the
first remaining return can be next. As in Lowe, "Testing for linearizability" (2017), the search never visits a
configuration twice. A configuration is a set of linearized operations together with the resulting state.

These rules keep the number of configurations small:

- A read takes effect as soon as the state matches its result.
- Among equal operations, the one that returns first takes effect first. Swapping two of them into this order keeps
  any linearization valid.
- The search alternates with short randomized searches (`turns.py`), which helps when values repeat.
- Crashed operations are tried last. A configuration is skipped if an earlier one had the same state and the same
  completed operations, and used only a subset of its crashed operations.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, NEVER, Decision, Limits, Model, Operation
from crosswind.checkers.linear.turns import MOST_CONFIGURATIONS, STEPS_PER_CHECK, ResumableSearch, take_turns
from crosswind.checkers.verdict import Validity

# The memory of a remembered configuration, its place in the table, and the search's state while it is
# inside it.
_BYTES_PER_CONFIGURATION = 500
_HEAD = 0
# A short search may visit this many configurations, or this many for each operation if that is more.
_SHORT_SEARCH_CONFIGURATIONS = 1_500
_SHORT_SEARCH_CONFIGURATIONS_PER_OPERATION = 4


def wing_gong(
    model: Model,
    operations: Sequence[Operation],
    limits: Limits,
    max_configurations: int = MOST_CONFIGURATIONS,
) -> Decision:
    """Decide whether the operations are linearizable. Return UNKNOWN with the reason if a limit is reached.

    A NO comes with a counterexample: the operations invoked before the latest return event that the search reached.
    These operations contradict each other even without the rest of the history.
    """
    # Without an argument this makes the complete search, and with a random generator one of the short searches.
    search = partial(WingGong, model, operations)
    short_limit = max(
        _SHORT_SEARCH_CONFIGURATIONS, _SHORT_SEARCH_CONFIGURATIONS_PER_OPERATION * len(operations)
    )
    return take_turns(search(), search, short_limit, limits, max_configurations)


def _ids(keys: Iterable[Hashable]) -> list[int]:
    """Return a number for each key, such that equal keys get the same number."""
    ids: dict[Hashable, int] = {}
    return [ids.setdefault(key, len(ids)) for key in keys]


@dataclass(slots=True)
class _CrashedGroup:
    """A group of equal crashed operations, in order of invocation.

    The search uses them in this order, because an earlier one can take effect whenever a later one can.
    """

    positions: list[int]
    used: int = 0


class WingGong(ResumableSearch):
    """The Wing and Gong search. A configuration is the operations that have taken effect, and the resulting state.

    The invocations and returns of the completed operations form a doubly linked list, in order of time.
    The set of linearized operations is stored as the number of the first operation that is not in the set, plus a bit
    mask for the operations after it. This representation stays small however long the history is.
    """

    algorithm = "wing-gong"

    def __init__(
        self, model: Model, operations: Sequence[Operation], rng: random.Random | None = None
    ) -> None:
        """Prepare the search. With `rng`, it tries the operations in a randomized order, not in order of return."""
        super().__init__()
        self._model = model
        self._operations = operations
        # If the model has this function, it maps all states that the operations cannot tell apart to one state.
        self._settle = model.settle(operations) if model.settle is not None else None

        # The linked list of the invocations and returns of the completed operations, between a head and a tail.
        returned = [position for position, operation in enumerate(operations) if not operation.crashed]
        events = []
        for position in returned:
            events.append((operations[position].invoked, position, True))
            events.append((operations[position].returned, position, False))
        events.sort()
        self._completed_count = len(returned)
        # Each entry's rank, its operation's position, and whether it is the invocation.
        self._entries = [(-1, -1, False), *events, (NEVER, -1, False)]
        self._next = list(range(1, len(self._entries) + 1))
        self._previous = list(range(-1, len(self._entries) - 1))
        # For each operation, the index in `_entries` of its invocation and of its return.
        self._invocation = [_HEAD] * len(operations)
        self._return = [_HEAD] * len(operations)
        for entry, (_, position, is_invocation) in enumerate(events, start=1):
            if is_invocation:
                self._invocation[position] = entry
            else:
                self._return[position] = entry

        # Each operation's index in order of invocation, among the completed operations or among the crashed ones.
        self._number = self._numbered(returned)
        # Reads are tried first, and then the other operations in order of return.
        self._priority = [(op.f not in model.reads, op.returned) for op in operations]
        self._random_priority = self._random_priorities(rng) if rng is not None and returned else None

        # Equal requests have the same call ID. If their results are equal too, they have the same outcome ID.
        calls = [(op.f, op.argument, op.process if model.by_process else None) for op in operations]
        self._call_id = _ids(calls)
        self._outcome_id = _ids(zip(self._call_id, [op.result for op in operations], strict=True))
        self._crashed_groups = self._grouped()

        # The current configuration: the state, and bit masks of the completed and the crashed operations in effect.
        self._state: Any = model.initial
        self._mask = 0
        self._used_crashed = 0
        # The operations that took effect, with the state and the mask before each.
        self._path: list[tuple[int, Any, int]] = []
        self._linearized_count = 0

        self._max_linearized = 0
        self._furthest_rank = -1
        # {(number of the first operation without effect, mask, state): the masks of crashed operations that were used}
        self._visited: dict[tuple[int, int, Any], list[int]] = {}
        # The untried choices of each configuration on the path.
        self._untried = [self._choices()]

    def run(self, limits: Limits, max_configurations: int) -> Decision:
        """Search until all completed operations are linearized, no choice is left, or a limit is reached."""
        if self._linearized_count == self._completed_count:
            return Decision(Validity.YES, self.algorithm, order=())
        choices = self._untried
        steps = 0
        while choices:
            steps += 1
            if steps % STEPS_PER_CHECK == 0:
                reason = self.exhausted(limits, max_configurations)
                if reason:
                    return self.undecided(reason)

            position, next_state = next(choices[-1], (-1, None))
            if position < 0:  # no choice is left here, so backtrack
                choices.pop()
                if self._path:
                    self._undo()
                continue

            self._linearize(position, next_state)
            if self._linearized_count == self._completed_count:
                order = [position for position, _, _ in self._path]
                return Decision(Validity.YES, self.algorithm, order=order, configurations=self.configurations)
            if self._is_new():
                choices.append(self._choices())
            else:
                self._undo()

        # No order gets past the furthest return that the search reached, so the operations until then are to blame.
        culprits = [
            position for position, op in enumerate(self._operations) if op.invoked <= self._furthest_rank
        ]
        return Decision(Validity.NO, self.algorithm, culprits=culprits, configurations=self.configurations)

    def _choices(self) -> Iterator[tuple[int, Any]]:
        """Yield (position, resulting state) for each operation that may take effect next."""
        operations = self._operations
        state = self._state
        candidates, deadline = self._next_candidates()
        if self._random_priority is not None:
            # This is a randomized search. Among equal operations, it must still take the operation that returns first.
            # Equal candidates are in order of return, so we fill the dict backwards: the earliest is stored last, and
            # replaces the others.
            earliest = {self._outcome_id[position]: position for position in reversed(candidates)}
            candidates = sorted(earliest.values(), key=self._random_priority.__getitem__)
            # A crashed operation is tried before the completed ones if its random priority, which is a rank in time,
            # is no later than the first remaining return.
            candidate_calls = {self._call_id[position] for position in candidates}
            for position, next_state in self._crashed_choices(deadline, candidate_calls):
                _, drawn_rank = self._random_priority[position]
                if drawn_rank <= deadline:
                    yield position, next_state

        # Of completed operations with the same call and result, only the first is tried. A crashed operation is not
        # tried if a completed one with the same call was.
        tried_outcomes = set()
        tried_calls = set()
        for position in candidates:
            if self._outcome_id[position] in tried_outcomes:
                continue
            next_state = self._step(state, position)
            if next_state is IMPOSSIBLE:
                continue
            yield position, next_state
            if operations[position].f in self._model.reads and next_state == state:
                return  # a read that can take effect now gains nothing by waiting
            tried_outcomes.add(self._outcome_id[position])
            tried_calls.add(self._call_id[position])
        yield from self._crashed_choices(deadline, tried_calls)

    def _crashed_choices(self, rank: int, calls: Collection[int]) -> Iterator[tuple[int, Any]]:
        """Yield (position, resulting state) for each crashed operation that may take effect before the time `rank`.

        calls: the call IDs of completed operations that are tried instead of equal crashed ones
        """
        operations = self._operations
        state = self._state
        for group in self._crashed_groups:
            if operations[group.positions[0]].invoked > rank:
                return  # the groups are sorted, so the others were invoked even later
            if group.used == len(group.positions) or self._call_id[group.positions[0]] in calls:
                continue
            position = group.positions[group.used]
            if operations[position].invoked < rank:
                next_state = self._step(state, position)
                # A crashed operation that would change nothing is skipped, since it need not have happened.
                if next_state is not IMPOSSIBLE and next_state != state:
                    yield position, next_state

    def _step(self, state: Any, position: int) -> Any:
        next_state = self._model.step(state, self._operations[position])
        return next_state if self._settle is None or next_state is IMPOSSIBLE else self._settle(next_state)

    def _next_candidates(self) -> tuple[list[int], int]:
        """Return the completed operations that may take effect next, and the rank of the first remaining return.

        These are the operations not yet linearized that were invoked before that return.
        Reads come first, then the other operations in order of return.
        """
        entries = self._entries
        following = self._next
        entry = following[_HEAD]
        candidates = []
        rank, position, is_invocation = entries[entry]
        while is_invocation:
            candidates.append(position)
            entry = following[entry]
            rank, position, is_invocation = entries[entry]
        self._furthest_rank = max(self._furthest_rank, rank)
        candidates.sort(key=self._priority.__getitem__)
        return candidates, rank

    def _linearize(self, position: int, next_state: Any) -> None:
        """Let an operation take effect, and remember how to undo that."""
        self._path.append((position, self._state, self._mask))
        self._state = next_state
        if self._operations[position].crashed:
            self._used_crashed |= 1 << self._number[position]
            self._group[position].used += 1
            return

        old_first = self._first_missing()
        for entry in (self._invocation[position], self._return[position]):  # unlink both entries
            self._next[self._previous[entry]] = self._next[entry]
            self._previous[self._next[entry]] = self._previous[entry]
        # Bit 0 of the mask stands for the first operation that has not taken effect. If that operation has just taken
        # effect, a later operation is now the first, and the mask is shifted so that bit 0 stands for the later one.
        bit = 1 << (self._number[position] - old_first)
        self._mask = (self._mask | bit) >> (self._first_missing() - old_first)
        self._linearized_count += 1
        self._max_linearized = max(self._max_linearized, self._linearized_count)

    def _undo(self) -> None:
        position, self._state, self._mask = self._path.pop()
        if self._operations[position].crashed:
            self._used_crashed ^= 1 << self._number[position]
            self._group[position].used -= 1
            return
        for entry in (self._return[position], self._invocation[position]):
            self._next[self._previous[entry]] = entry
            self._previous[self._next[entry]] = entry
        self._linearized_count -= 1

    def _first_missing(self) -> int:
        """Return the number of the earliest invoked operation that is not linearized yet."""
        _, position, _ = self._entries[self._next[_HEAD]]
        return self._number[position] if position >= 0 else self._completed_count

    def _is_new(self) -> bool:
        """Record the current configuration, and return whether it is new.

        It is not new if an earlier configuration allowed every next step that the current one allows.
        """
        configuration = self._first_missing(), self._mask, self._state
        visited_masks = self._visited.setdefault(configuration, [])
        if any(used & ~self._used_crashed == 0 for used in visited_masks):
            return False
        visited_masks.append(self._used_crashed)
        self.configurations += 1
        self.bytes += _BYTES_PER_CONFIGURATION + sum(map(sys.getsizeof, (*configuration, self._used_crashed)))
        return True

    def progress(self) -> str:
        return f"{self._max_linearized:,} of {self._completed_count:,} operations that returned"

    def _random_priorities(self, rng: random.Random) -> list[tuple[bool, float]]:
        """Return a random priority for each operation, as if the operation had returned somewhat later.

        Operations whose result reveals nothing about the state are delayed most. Crashed operations normally come
        last, but some of them get an early priority.

        A priority is (whether the operation is an update, a rank in time), and the lowest is tried first.
        """
        returned = [op for op in self._operations if not op.crashed]
        mean_duration = sum(op.returned - op.invoked for op in returned) / len(returned)
        priorities = []
        early_share = rng.random()
        for (is_update, rank), op in zip(self._priority, self._operations, strict=True):
            if op.crashed:
                is_tried_early = rng.random() < early_share
                delay = rng.uniform(0, 2 * mean_duration) if is_tried_early else NEVER
                priorities.append((True, op.invoked + delay))
            else:
                blind_delay = 2 * mean_duration if op.f in self._model.blind else 0
                delay = rng.uniform(0, mean_duration) + blind_delay
                priorities.append((is_update, rank + delay))
        return priorities

    def _numbered(self, returned: Sequence[int]) -> list[int]:
        """Give the operations numbers in order of invocation, counting completed and crashed operations separately."""
        numbers = [0] * len(self._operations)
        crashed = [position for position, operation in enumerate(self._operations) if operation.crashed]
        for positions in (returned, crashed):
            in_order = sorted(positions, key=lambda position: self._operations[position].invoked)
            for number, position in enumerate(in_order):
                numbers[position] = number
        return numbers

    def _grouped(self) -> list[_CrashedGroup]:
        """Return the groups of equal operations that crashed, in order of their first invocation."""
        groups: dict[int, _CrashedGroup] = {}
        self._group: dict[int, _CrashedGroup] = {}
        for position in sorted(
            range(len(self._operations)), key=lambda position: self._operations[position].invoked
        ):
            if self._operations[position].crashed:
                self._group[position] = groups.setdefault(self._call_id[position], _CrashedGroup([]))
                self._group[position].positions.append(position)
        return list(groups.values())
