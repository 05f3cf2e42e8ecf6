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

# An operation that saw more values than this, such as a read of a long list, is scanned instead of indexed by value.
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
        position
        for position, operation in enumerate(operations)
        if operation.returned <= rank or (operation.invoked <= rank and operation.f not in model.reads)
    ]
    prefix = [_as_known(operations[position], rank) for position in positions]
    return positions, prefix


def _as_known(operation: Operation, rank: int) -> Operation:
    if operation.returned <= rank:
        return operation
    return replace(operation, result=UNKNOWN, returned=NEVER, completed=None)


class Removals:
    """Finds the closed subsets of a history: those that contain every dependency of their operations.

    If a closed subset is not linearizable, the whole history is not linearizable either.

    Dependencies are expressed through names, such as the values of a register. An operation depends on all operations
    that produced a name which it observed. If its produced names are None, it can never be removed. If its observed
    names are None, it depends on every operation that produced anything.
    """

    def __init__(self, model: Model, operations: Sequence[Operation]) -> None:
        self._model = model
        self._operations = operations
        all_effects = effects(model, operations)
        self._produced = [names for names, _ in all_effects]
        self._observed = [names for _, names in all_effects]
        self.fixed = frozenset(position for position, names in enumerate(self._produced) if names is None)
        self._depend_on_all = [position for position, names in enumerate(self._observed) if names is None]
        # Two indices from a name to the operations that produced it, and to those that observed it. Operations that
        # observed many names are listed in `_wide_observers` instead, since they would make the second index too large.
        self._wide_observers: list[int] = []
        self._producers: defaultdict[Hashable, list[int]] = defaultdict(list)
        self._observers: defaultdict[Hashable, list[int]] = defaultdict(list)
        for position, (produced, observed) in enumerate(all_effects):
            for name in produced or ():
                self._producers[name].append(position)
            if len(observed or ()) > _MANY_NAMES:
                self._wide_observers.append(position)
                continue
            for name in observed or ():
                self._observers[name].append(position)

    def closure(self, positions: Iterable[int]) -> set[int]:
        """Return the smallest subset that has `positions`, all unremovable operations, and all their dependencies."""
        kept = self.with_values([*positions, *self.fixed])
        if any(self._observed[position] is None for position in kept):
            producers = (
                position for positions_of_name in self._producers.values() for position in positions_of_name
            )
            kept = self.with_values([*kept, *producers])
        return kept

    def without(self, kept: set[int], leaving: Iterable[int]) -> set[int] | None:
        """Return `kept` without the operations in `leaving` and without all operations that depend on them.

        Return None if one of these operations cannot be removed.
        """
        removed: set[int] = set()
        removed_names: set[Hashable] = set()
        unvisited = list(leaving)
        has_removed_change = False
        while unvisited:
            position = unvisited.pop()
            if position in kept and position not in removed:
                produced = self._produced[position]
                if produced is None:
                    return None
                removed.add(position)
                if produced and not has_removed_change:
                    # Once any update is removed, the operations that may depend on every update must be removed too.
                    has_removed_change = True
                    unvisited += self._depend_on_all
                for name in produced:
                    if name not in removed_names:
                        removed_names.add(name)
                        unvisited += self._observers.get(name, ())

            # Operations that observed many names are not in `_observers`, so they must be scanned for the removed
            # names. That is slow, so it waits until nothing else is left to do.
            if not unvisited:
                remaining = (
                    position
                    for position in self._wide_observers
                    if position in kept and position not in removed
                )
                unvisited += (
                    position for position in remaining if not removed_names.isdisjoint(self._seen(position))
                )
        return kept - removed

    def _seen(self, position: int) -> Collection[Hashable]:
        return self._observed[position] or ()

    def part(self, kept: Iterable[int]) -> list[int]:
        """Return the positions in `kept`, sorted, without the crashed operations that cannot affect the verdict."""
        positions = sorted(kept)
        if self._model.needless is None:
            return positions
        needless = set(self._model.needless([self._operations[position] for position in positions]))
        return [position for index, position in enumerate(positions) if index not in needless]

    def with_values(self, positions: Iterable[int]) -> set[int]:
        """Return `positions` plus, transitively, every operation that wrote a value which one of them saw."""
        kept: set[int] = set()
        visited_names: set[Hashable] = set()
        unvisited = list(positions)
        while unvisited:
            position = unvisited.pop()
            kept.add(position)
            # This check is only a shortcut, since it is faster than the loop for a read of many values.
            if visited_names.issuperset(self._seen(position)):
                continue
            for name in self._seen(position):
                if name not in visited_names:
                    visited_names.add(name)
                    unvisited += self._producers.get(name, ())
        return kept
