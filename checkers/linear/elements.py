"""A linearizability search for queues and stacks. Each step pairs the insertion of an element with its removal."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from typing import Any, Protocol

from crosswind.checkers.linear.operations import Decision, Limits, Operation
from crosswind.checkers.linear.turns import STEPS_PER_CHECK, ResumableSearch
from crosswind.checkers.verdict import Validity

# The memory of a remembered configuration besides its masks, and of the search's state while it is inside it.
_BYTES_PER_CONFIGURATION = 1_000


def taken_too_often(operations: Sequence[Operation], brings: str) -> list[int]:
    """Find a value that, at some point, had been removed more often than inserted.

    Return the positions of the operations on that value up to that point, or [] if there is no such value.

    brings: the name of the operation that inserts an element
    """
    # Count an insertion as early as possible and a removal as late as possible. A crashed removal need not count.
    events = []
    for position, op in enumerate(operations):
        if op.f == brings:
            events.append((op.invoked, position))
        elif not op.crashed:
            events.append((op.returned, position))

    positions_by_element: defaultdict[Any, list[int]] = defaultdict(list)
    copies: Counter[Any] = Counter()
    for _, position in sorted(events):
        op = operations[position]
        is_insertion = op.f == brings
        element = op.argument if is_insertion else op.result
        positions_by_element[element].append(position)
        copies[element] += 1 if is_insertion else -1
        # A removal of None found the container empty, so it needs no insertion.
        if element is not None and copies[element] < 0:
            return sorted(positions_by_element[element])
    return []


class Move(Protocol):
    @property
    def after(self) -> Any:
        """Return the configuration after the move."""


class Elements(Protocol):
    """The interface through which the search applies the rules of a queue or stack.

    A configuration says which elements have been inserted and removed so far.

    take:  the name of the operation that removes an element
    begin: the initial configuration
    count: the number of operations
    """

    algorithm: str
    take: str
    begin: Any
    count: int

    def moves(self, now: Any) -> Iterator[Move]:
        """Yield the moves that are possible from the configuration `now`, the most promising first."""

    def known(self, now: Any) -> tuple[Hashable, int]:
        """Return a configuration's key and mask, which the search uses to skip redundant configurations.

        If A and B have the same key, and A's mask is a subset of B's, then A allows every continuation of B.
        """

    def left(self, now: Any) -> int:
        """Return how many completed dequeues or pops have not been linearized yet."""

    def order(self, moves: Sequence[Any]) -> list[int]:
        """Return the linearization that the moves describe, as positions of operations."""


class ElementSearch(ResumableSearch):
    """A depth-first search for a linearization of a queue or stack.

    It skips configuration B if it has visited a configuration A that can be continued in every way that B can.
    """

    def __init__(self, elements: Elements) -> None:
        super().__init__()
        self.algorithm = elements.algorithm
        self._elements = elements
        self._visited: dict[Hashable, list[int]] = {}
        # The moves on the current path, and the untried moves of each configuration on it.
        self._moves: list[Move] = []
        self._untried = [elements.moves(elements.begin)]
        # The completed removals: how many there are, and the fewest that any path has left to linearize.
        self._total = elements.left(elements.begin)
        self._fewest_left = self._total

    def run(self, limits: Limits, max_configurations: int) -> Decision:
        """Search until all completed removals are linearized, no move is left, or a limit is reached."""
        elements = self._elements
        steps = 0
        # `_fewest_left` counts the removals that the best path so far has not linearized. At 0, that path is complete.
        while self._fewest_left:
            steps += 1
            if steps % STEPS_PER_CHECK == 0:
                reason = self.exhausted(limits, max_configurations)
                if reason:
                    return self.undecided(reason)

            move = next(self._untried[-1], None)
            if move is None:  # backtrack
                self._untried.pop()
                if not self._untried:
                    return Decision(Validity.NO, self.algorithm, configurations=self.configurations)
                self._moves.pop()
            elif self._is_new(move.after):
                self._moves.append(move)
                self._untried.append(elements.moves(move.after))
                self._fewest_left = min(self._fewest_left, elements.left(move.after))

        order = elements.order(self._moves)
        return Decision(Validity.YES, self.algorithm, order=order, configurations=self.configurations)

    def _is_new(self, configuration: Any) -> bool:
        """Record the configuration and return True, unless a visited one allows all of its continuations."""
        key, mask = self._elements.known(configuration)
        visited_masks = self._visited.setdefault(key, [])
        if any(other & ~mask == 0 for other in visited_masks):
            return False
        visited_masks.append(mask)
        self.configurations += 1
        self.bytes += _BYTES_PER_CONFIGURATION + self._elements.count // 2
        return True

    def progress(self) -> str:
        return f"{self._total - self._fewest_left:,} of {self._total:,} {self._elements.take}s that returned"
