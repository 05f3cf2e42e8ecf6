"""A linearizability search for queues and stacks. Each step pairs the insertion of an element with its removal."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from typing import Any, Protocol

from crosswind.checkers.linear.operations import Decision, Limits, Operation
from crosswind.checkers.linear.turns import STEPS_A_LOOK, Search
from crosswind.checkers.verdict import Validity

# The memory of a remembered configuration besides its masks, and of the search's state while it is inside it.
_BYTES_A_CONFIGURATION = 1_000


def taken_too_often(operations: Sequence[Operation], brings: str) -> list[int]:
    """Find a value that, at some point, had been removed more often than inserted.

    Return the positions of the operations on that value up to that point, or [] if there is no such value.
    """
    seen: defaultdict[Any, list[int]] = defaultdict(list)
    left: Counter[Any] = Counter()
    returned = (at for at, op in enumerate(operations) if op.f == brings or not op.crashed)
    for at in sorted(returned, key=lambda at: _certain(operations[at], brings)):
        brought = operations[at].f == brings
        element = operations[at].argument if brought else operations[at].result
        seen[element].append(at)
        left[element] += 1 if brought else -1
        if element is not None and left[element] < 0:
            return sorted(seen[element])
    return []


def _certain(operation: Operation, brings: str) -> int:
    return operation.invoked if operation.f == brings else operation.returned


class Move(Protocol):
    @property
    def after(self) -> Any:
        """Return the configuration after the move."""


class Elements(Protocol):
    """The interface through which the search applies the rules of a queue or stack.

    A configuration says which elements have been inserted and removed so far.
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


class ElementSearch(Search):
    """A depth-first search for a linearization of a queue or stack.

    It skips configuration B if it has visited a configuration A that can be continued in every way that B can.
    """

    def __init__(self, elements: Elements) -> None:
        super().__init__()
        self.algorithm = elements.algorithm
        self._elements = elements
        self._seen: dict[Hashable, list[int]] = {}
        self._moves: list[Move] = []
        self._untried = [elements.moves(elements.begin)]
        self._total = self._least = elements.left(elements.begin)

    def run(self, limits: Limits, max_configurations: int) -> Decision:
        elements = self._elements
        steps = 0
        while self._least:
            steps += 1
            if steps % STEPS_A_LOOK == 0 and (reason := self.exhausted(limits, max_configurations)):
                return self.undecided(reason)
            move = next(self._untried[-1], None)
            if move is None:
                self._untried.pop()
                if not self._untried:
                    return Decision(Validity.NO, self.algorithm, configurations=self.configurations)
                self._moves.pop()
            elif self._is_new(move.after):
                self._moves.append(move)
                self._untried.append(elements.moves(move.after))
                self._least = min(self._least, elements.left(move.after))
        order = elements.order(self._moves)
        return Decision(Validity.YES, self.algorithm, order=order, configurations=self.configurations)

    def _is_new(self, configuration: Any) -> bool:
        key, mask = self._elements.known(configuration)
        entered = self._seen.setdefault(key, [])
        if any(other & ~mask == 0 for other in entered):
            return False
        entered.append(mask)
        self.configurations += 1
        self.bytes += _BYTES_A_CONFIGURATION + self._elements.count // 2
        return True

    def progress(self) -> str:
        return f"{self._total - self._least:,} of {self._total:,} {self._elements.take}s that returned"
