"""Explains dequeues and pops that returned an element which was not in the container, or was not next.

Every condition is checked against all operations of the object, not only those of the counterexample.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.linear.contradictions.telling import (
    Explanation,
    Scene,
    all_named,
    outcome,
    precedes,
    value_text,
    with_process,
)
from crosswind.checkers.linear.operations import NEVER, Operation


@dataclass(frozen=True)
class _Vocabulary:
    """The name of a container, and the names of its two operations, also as participles."""

    name: str
    insert: str
    remove: str
    inserted: str
    removed: str


_QUEUE = _Vocabulary("queue", "enqueue", "dequeue", "enqueued", "dequeued")
_STACK = _Vocabulary("stack", "push", "pop", "pushed", "popped")


def queue(scene: Scene) -> Iterator[Explanation]:
    container = _Container(scene, _QUEUE)
    yield from _impossible_removals(container)
    yield from _wrongly_empty(container)
    yield from _overtaken(container)


def stack(scene: Scene) -> Iterator[Explanation]:
    container = _Container(scene, _STACK)
    yield from _impossible_removals(container)
    yield from _wrongly_empty(container)
    yield from _from_below(container)


class _Container:
    """An index of the operations of a queue or stack.

    insertions, removals: {element: the operations that inserted it, or returned it, in order of invocation}
    core_removals:        the completed dequeues or pops of the counterexample
    unique_insertions:    the completed enqueues or pushes of the counterexample whose element was inserted only once
    """

    def __init__(self, scene: Scene, vocabulary: _Vocabulary) -> None:
        self.vocabulary = vocabulary
        self.insertions: defaultdict[Any, list[Operation]] = defaultdict(list)
        self.removals: defaultdict[Any, list[Operation]] = defaultdict(list)
        # The earliest invocation of a removal that crashed. From then on, any element may have been removed unseen.
        self._first_crashed_removal = NEVER
        for op in sorted(scene.operations, key=lambda op: op.invoked):
            if op.f == vocabulary.insert:
                self.insertions[op.argument].append(op)
            elif op.crashed:
                self._first_crashed_removal = min(self._first_crashed_removal, op.invoked)
            else:
                self.removals[op.result].append(op)
        self.core_removals = scene.returned(vocabulary.remove)
        self.unique_insertions = [
            op
            for op in scene.returned(vocabulary.insert)
            if len(self.insertions[op.argument]) == 1 and op.argument is not None
        ]

    def still_there(self, element: Any, rank: int) -> str:
        """Explain why an element that was inserted once cannot have been removed before `rank`.

        Return "" if it may have been removed by then.
        """
        removals = self.removals.get(element, [])
        if removals:
            first = removals[0]
            return (
                f"was {self.vocabulary.removed} only by {with_process(first)}, which started later"
                if first.invoked > rank
                else ""
            )
        return f"was not {self.vocabulary.removed} by anyone" if self._first_crashed_removal > rank else ""


def _impossible_removals(container: _Container) -> Iterator[Explanation]:
    """Yield a contradiction for each element that was removed without an insertion, before it, or too often."""
    vocabulary = container.vocabulary
    for op in container.core_removals:
        if op.result is None:
            # The operation found the container empty, which `_wrongly_empty` checks.
            continue
        insertions = container.insertions.get(op.result, [])
        removals = container.removals[op.result]
        if not insertions:
            yield Explanation(
                f"never-{vocabulary.inserted}",
                f"{outcome(op)}, but no successful {vocabulary.insert} of it is recorded",
            )
        elif insertions[0].invoked > op.returned:
            yield Explanation(
                f"{vocabulary.removed}-before-{vocabulary.inserted}",
                f"{outcome(op)}, but {with_process(insertions[0])}, the first of that element, started only after it"
                " completed",
            )
        elif len(removals) > len(insertions):
            times = "once" if len(insertions) == 1 else f"{len(insertions)} times"
            yield Explanation(
                f"{vocabulary.removed}-twice" if len(insertions) == 1 else f"{vocabulary.removed}-too-often",
                f"{value_text(op.result)} was {vocabulary.removed} {len(removals)} times,"
                f" by {all_named(removals, with_process)}, but"
                f" {vocabulary.inserted} only {times}, by {all_named(insertions, with_process)}",
            )


def _wrongly_empty(container: _Container) -> Iterator[Explanation]:
    """Yield a contradiction where a dequeue or pop returned nothing, although an element was certainly stored."""
    vocabulary = container.vocabulary
    if None in container.insertions:
        return  # nil is an element, so a result of nil need not mean "empty"
    for op in container.core_removals:
        if op.result is not None:
            continue
        for insertion in container.unique_insertions:
            # The reason is "" if the element may have been removed by then.
            why_still_there = container.still_there(insertion.argument, op.returned)
            if precedes(insertion, op) and why_still_there:
                yield Explanation(
                    f"{vocabulary.name}-not-empty",
                    f"{with_process(op)} found the {vocabulary.name} empty,"
                    f" but {with_process(insertion)} completed before it started,"
                    f" and {value_text(insertion.argument)} {why_still_there}",
                )


def _overtaken(container: _Container) -> Iterator[Explanation]:
    """Yield a contradiction where an element left a queue while an earlier element was still in it."""
    for second in container.unique_insertions:
        for removal in container.removals.get(second.argument, []):
            for first in container.unique_insertions:
                why_still_there = container.still_there(first.argument, removal.returned)
                if precedes(first, second) and why_still_there:
                    yield Explanation(
                        "fifo-order",
                        f"{outcome(removal)}, but {with_process(first)} completed before"
                        f" {with_process(second)} started, so"
                        f" {value_text(first.argument)} was ahead of it,"
                        f" and {value_text(first.argument)} {why_still_there}",
                    )


def _from_below(container: _Container) -> Iterator[Explanation]:
    """Yield a contradiction where an element left a stack while a later element was still above it."""
    for low in container.unique_insertions:
        for removal in container.removals.get(low.argument, []):
            for high in container.unique_insertions:
                why_still_there = container.still_there(high.argument, removal.returned)
                if precedes(low, high) and precedes(high, removal) and why_still_there:
                    yield Explanation(
                        "lifo-order",
                        f"{outcome(removal)}, but {with_process(high)} started after {with_process(low)} completed,"
                        " and completed"
                        f" before this pop started, so {value_text(high.argument)} was above it, and"
                        f" {value_text(high.argument)} {why_still_there}",
                    )
