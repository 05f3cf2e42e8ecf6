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
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, NEVER, Decision, Limits, Model, Operation
from crosswind.checkers.linear.turns import MOST_CONFIGURATIONS, STEPS_A_LOOK, Search, take_turns
from crosswind.checkers.verdict import Validity

# The memory of a remembered configuration, its place in the table, and the search's state while it is
# inside it.
_BYTES_A_CONFIGURATION = 500
_HEAD = 0
# The configurations of a short search, unless the history is long.
_SHORT = 1_500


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
    search = partial(WingGong, model, operations)
    return take_turns(search(), search, max(_SHORT, 4 * len(operations)), limits, max_configurations)


@dataclass(slots=True)
class _Crashed:
    """A group of equal crashed operations, in order of invocation.

    The search uses them in this order, because an earlier one can take effect whenever a later one can.
    """

    positions: list[int]
    used: int = 0


class WingGong(Search):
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
        self._settle = model.settle(operations) if model.settle is not None else None
        returned = [at for at, operation in enumerate(operations) if not operation.crashed]
        events = sorted(
            event
            for at in returned
            for event in ((operations[at].invoked, at, True), (operations[at].returned, at, False))
        )
        self._wanted = len(returned)
        # Each entry's rank, its operation's position, and whether it is the invocation.
        self._entries = [(-1, -1, False), *events, (NEVER, -1, False)]
        self._next = list(range(1, len(self._entries) + 1))
        self._previous = list(range(-1, len(self._entries) - 1))
        self._invocation = [_HEAD] * len(operations)
        self._return = [_HEAD] * len(operations)
        for entry, (_, at, invokes) in enumerate(events, start=1):
            (self._invocation if invokes else self._return)[at] = entry
        self._number = self._numbered(returned)
        self._priority = [(op.f not in model.reads, op.returned) for op in operations]
        self._varied = self._in_other_order(rng) if rng is not None and returned else None
        # Operations with equal numbers do the same: what they were asked for, and that with what they
        # returned.
        calls: dict[Any, int] = {}
        outcomes: dict[Any, int] = {}
        asked = [(op.f, op.argument, op.process if model.by_process else None) for op in operations]
        self._call = [calls.setdefault(call, len(calls)) for call in asked]
        self._outcome = [
            outcomes.setdefault((call, op.result), len(outcomes))
            for call, op in zip(self._call, operations, strict=True)
        ]
        self._crashed = self._grouped()
        self._state: Any = model.initial
        self._mask = 0
        self._used = 0
        # The operations that took effect, with the state and the mask before each.
        self._path: list[tuple[int, Any, int]] = []
        self._effects = 0
        self._most_effects = 0
        self._furthest_rank = -1
        # The crashed operations used, for each number of the first operation without effect, mask and state.
        self._seen: dict[tuple[int, int, Any], list[int]] = {}
        self._untried = [self._choices()]

    def run(self, limits: Limits, max_configurations: int) -> Decision:
        if self._effects == self._wanted:
            return Decision(Validity.YES, self.algorithm, order=())
        choices = self._untried
        steps = 0
        while choices:
            steps += 1
            if steps % STEPS_A_LOOK == 0 and (reason := self.exhausted(limits, max_configurations)):
                return self.undecided(reason)
            at, after = next(choices[-1], (-1, None))
            if at < 0:
                choices.pop()
                if self._path:
                    self._undo()
                continue
            self._take(at, after)
            if self._effects == self._wanted:
                order = [at for at, _, _ in self._path]
                return Decision(Validity.YES, self.algorithm, order=order, configurations=self.configurations)
            if self._is_new():
                choices.append(self._choices())
            else:
                self._undo()
        culprits = [at for at, op in enumerate(self._operations) if op.invoked <= self._furthest_rank]
        return Decision(Validity.NO, self.algorithm, culprits=culprits, configurations=self.configurations)

    def _choices(self) -> Iterator[tuple[int, Any]]:
        """Yield (position, resulting state) for each operation that may take effect next."""
        operations = self._operations
        state = self._state
        open_now, rank = self._open()
        if self._varied is not None:
            # Of equal operations, the one that returns first still has to come first.
            earliest = {self._outcome[at]: at for at in reversed(open_now)}
            open_now = sorted(earliest.values(), key=self._varied.__getitem__)
            early = self._crashed_choices(rank, {self._call[at] for at in open_now})
            yield from (choice for choice in early if self._varied[choice[0]][1] <= rank)
        outcomes = set()
        calls = set()
        for at in open_now:
            if self._outcome[at] in outcomes or (after := self._step(state, at)) is IMPOSSIBLE:
                continue
            yield at, after
            if operations[at].f in self._model.reads and after == state:
                return  # no later time is better for it
            outcomes.add(self._outcome[at])
            calls.add(self._call[at])
        yield from self._crashed_choices(rank, calls)

    def _crashed_choices(self, rank: int, calls: Collection[int]) -> Iterator[tuple[int, Any]]:
        """Yield (position, resulting state) for each crashed operation that may take effect before the time `rank`.

        Skip an operation if its function and argument are in `calls`: an equal completed operation is tried instead.
        """
        operations = self._operations
        state = self._state
        for group in self._crashed:
            if operations[group.positions[0]].invoked > rank:
                return
            if group.used == len(group.positions) or self._call[group.positions[0]] in calls:
                continue
            at = group.positions[group.used]
            if operations[at].invoked < rank:
                after = self._step(state, at)
                # One that changes nothing need not have happened.
                if after is not IMPOSSIBLE and after != state:
                    yield at, after

    def _step(self, state: Any, at: int) -> Any:
        after = self._model.step(state, self._operations[at])
        return after if self._settle is None or after is IMPOSSIBLE else self._settle(after)

    def _open(self) -> tuple[list[int], int]:
        """Return the completed operations that may take effect next, and the rank of the first remaining return.

        These are the operations not yet linearized that were invoked before that return.
        Reads come first, then the other operations in order of return.
        """
        entries = self._entries
        following = self._next
        entry = following[_HEAD]
        found = []
        while entries[entry][2]:
            found.append(entries[entry][1])
            entry = following[entry]
        rank = entries[entry][0]
        self._furthest_rank = max(self._furthest_rank, rank)
        found.sort(key=self._priority.__getitem__)
        return found, rank

    def _take(self, at: int, after: Any) -> None:
        self._path.append((at, self._state, self._mask))
        self._state = after
        if self._operations[at].crashed:
            self._used |= 1 << self._number[at]
            self._group[at].used += 1
            return
        first = self._first()
        for entry in (self._invocation[at], self._return[at]):
            self._next[self._previous[entry]] = self._next[entry]
            self._previous[self._next[entry]] = self._previous[entry]
        self._mask = (self._mask | 1 << self._number[at] - first) >> self._first() - first
        self._effects += 1
        self._most_effects = max(self._most_effects, self._effects)

    def _undo(self) -> None:
        at, self._state, self._mask = self._path.pop()
        if self._operations[at].crashed:
            self._used ^= 1 << self._number[at]
            self._group[at].used -= 1
            return
        for entry in (self._return[at], self._invocation[at]):
            self._next[self._previous[entry]] = entry
            self._previous[self._next[entry]] = entry
        self._effects -= 1

    def _first(self) -> int:
        """Return the number of the earliest invoked operation that is not linearized yet."""
        at = self._entries[self._next[_HEAD]][1]
        return self._number[at] if at >= 0 else self._wanted

    def _is_new(self) -> bool:
        """Record the current configuration, and return whether it is new.

        It is not new if an earlier configuration allowed every next step that the current one allows.
        """
        configuration = self._first(), self._mask, self._state
        entered = self._seen.setdefault(configuration, [])
        if any(used & ~self._used == 0 for used in entered):
            return False
        entered.append(self._used)
        self.configurations += 1
        self.bytes += _BYTES_A_CONFIGURATION + sum(map(sys.getsizeof, (*configuration, self._used)))
        return True

    def progress(self) -> str:
        return f"{self._most_effects:,} of {self._wanted:,} operations that returned"

    def _in_other_order(self, rng: random.Random) -> list[tuple[bool, float]]:
        """Return a random priority for each operation, as if the operation had returned somewhat later.

        Operations whose result reveals nothing about the state are delayed most. Crashed operations normally come
        last, but some of them get an early priority.
        """
        returned = [op for op in self._operations if not op.crashed]
        usual = sum(op.returned - op.invoked for op in returned) / len(returned)
        found = []
        early = rng.random()
        for (is_no_read, rank), op in zip(self._priority, self._operations, strict=True):
            if op.crashed:
                late = rng.uniform(0, 2 * usual) if rng.random() < early else NEVER
                found.append((True, op.invoked + late))
            else:
                late = rng.uniform(0, usual) + (2 * usual if op.f in self._model.blind else 0)
                found.append((is_no_read, rank + late))
        return found

    def _numbered(self, returned: Sequence[int]) -> list[int]:
        """Number the operations in order of invocation, counting completed and crashed operations separately."""
        numbers = [0] * len(self._operations)
        crashed = [at for at, operation in enumerate(self._operations) if operation.crashed]
        for positions in (returned, crashed):
            in_order = sorted(positions, key=lambda at: self._operations[at].invoked)
            for number, at in enumerate(in_order):
                numbers[at] = number
        return numbers

    def _grouped(self) -> list[_Crashed]:
        """Return the groups of equal operations that crashed, in order of their first invocation."""
        groups: dict[int, _Crashed] = {}
        self._group: dict[int, _Crashed] = {}
        for at in sorted(range(len(self._operations)), key=lambda at: self._operations[at].invoked):
            if self._operations[at].crashed:
                self._group[at] = groups.setdefault(self._call[at], _Crashed([]))
                self._group[at].positions.append(at)
        return list(groups.values())
