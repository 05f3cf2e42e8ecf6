"""Decides which operations may be removed while shrinking a history to a counterexample.

If the remaining operations are invalid, the whole history must be invalid too. Each rule below has the same proof:
a valid order of the whole history is still valid without the removed operations.

- An operation that changes nothing (Model.reads) may always be removed.
- An operation that writes a value is removed together with every operation that saw this value. Each remaining
  operation then still has the writer of its value, and no new operation comes between the two. If it is unknown
  which value a remaining operation saw, no writer can be removed.
- For registers, queues, stacks, sets, locks and kv, that rule is too coarse or not sufficient. These models compute
  the dependencies from the whole history (Model.effects), and identify the surplus crashed operations
  (Model.needless). Each model explains why this is correct.
- The history may be truncated at any moment. Operations invoked later are removed. Operations in progress may
  take effect later or never, as if they had crashed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import replace

from crosswind.checkers.linear.operations import NEVER, UNKNOWN, Effect, Model, Operation

# Who saw more than so many, as a reader of a long list has, is looked through rather than found by name.
_MANY_NAMES = 64


def effects(model: Model, operations: Sequence[Operation]) -> Sequence[Effect]:
    """Return what each operation changed and what it depended on, according to the model.

    If the model does not specify this, every operation except a read may have changed anything, and cannot be removed.
    """
    if model.effects is not None:
        return model.effects(operations)
    return [_effect(model, operation) for operation in operations]


def _effect(model: Model, operation: Operation) -> Effect:
    observed = model.observes(operation) if model.observes is not None else None
    if operation.f in model.reads:
        return (), observed
    produced = model.produces(operation) if model.produces is not None else ()
    return produced or None, observed


def cut(model: Model, operations: Sequence[Operation], rank: int) -> tuple[list[int], list[Operation]]:
    """Return the prefix of the history up to `rank`, as a list of positions and a list of operations.

    Operations that were pending at that rank become crashed operations. Pending reads are left out, since they had
    not returned anything yet.
    """
    positions = [
        at
        for at, operation in enumerate(operations)
        if operation.returned <= rank or (operation.invoked <= rank and operation.f not in model.reads)
    ]
    known = [_as_known(operations[at], rank) for at in positions]
    return positions, known


def _as_known(operation: Operation, rank: int) -> Operation:
    if operation.returned <= rank:
        return operation
    return replace(operation, result=UNKNOWN, returned=NEVER, completed=None)


class Removals:
    """Finds the closed subsets of a history: those that contain every dependency of their operations.

    If a closed subset is not linearizable, the whole history is not linearizable either.
    """

    def __init__(self, model: Model, operations: Sequence[Operation]) -> None:
        self._model = model
        self._operations = operations
        found = effects(model, operations)
        self._produced = [names for names, _ in found]
        self._observed = [names for _, names in found]
        self.fixed = frozenset(at for at, names in enumerate(self._produced) if names is None)
        self._opaque = [at for at, names in enumerate(self._observed) if names is None]
        self._wide: list[int] = []
        self._producers: defaultdict[Hashable, list[int]] = defaultdict(list)
        self._observers: defaultdict[Hashable, list[int]] = defaultdict(list)
        for at, (produced, observed) in enumerate(found):
            for name in produced or ():
                self._producers[name].append(at)
            if len(observed or ()) > _MANY_NAMES:
                self._wide.append(at)
                continue
            for name in observed or ():
                self._observers[name].append(at)

    def closure(self, positions: Iterable[int]) -> set[int]:
        """Return the smallest subset that has `positions`, all unremovable operations, and all their dependencies."""
        kept = self.with_values([*positions, *self.fixed])
        if any(self._observed[at] is None for at in kept):
            producers = (at for mine in self._producers.values() for at in mine)
            kept = self.with_values([*kept, *producers])
        return kept

    def without(self, kept: set[int], leaving: Iterable[int]) -> set[int] | None:
        """Return `kept` without the operations in `leaving` and without all operations that depend on them.

        Return None if one of these operations cannot be removed.
        """
        gone: set[int] = set()
        names: set[Hashable] = set()
        waiting = list(leaving)
        changed = False
        while waiting:
            at = waiting.pop()
            if at in kept and at not in gone:
                produced = self._produced[at]
                if produced is None:
                    return None
                gone.add(at)
                if produced and not changed:
                    changed = True
                    waiting += self._opaque
                for name in produced:
                    if name not in names:
                        names.add(name)
                        waiting += self._observers.get(name, ())
            if not waiting:
                left = (at for at in self._wide if at in kept and at not in gone)
                waiting += (at for at in left if not names.isdisjoint(self._seen(at)))
        return kept - gone

    def _seen(self, at: int) -> Collection[Hashable]:
        return self._observed[at] or ()

    def part(self, kept: Iterable[int]) -> list[int]:
        """Return the positions in `kept`, sorted, without the crashed operations that cannot affect the verdict."""
        positions = sorted(kept)
        if self._model.needless is None:
            return positions
        needless = set(self._model.needless([self._operations[at] for at in positions]))
        return [at for index, at in enumerate(positions) if index not in needless]

    def with_values(self, positions: Iterable[int]) -> set[int]:
        """Return `positions` plus, transitively, every operation that wrote a value which one of them saw."""
        kept: set[int] = set()
        names: set[Hashable] = set()
        waiting = list(positions)
        while waiting:
            at = waiting.pop()
            kept.add(at)
            if names.issuperset(self._seen(at)):
                continue
            for name in self._seen(at):
                if name not in names:
                    names.add(name)
                    waiting += self._producers.get(name, ())
        return kept
