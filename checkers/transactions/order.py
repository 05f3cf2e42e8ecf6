"""The dependency graph of transactions, which keeps a topological order while dependencies are added."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

NO_LEVELS: frozenset[int] = frozenset()


class Precedence(NamedTuple):
    """A dependency: transaction `source` must come before transaction `target`.

    relation: WW, WR, RW, PROCESS, REALTIME or VIEW (checkers.transactions.codes)
    key:      the key concerned, or -1
    read:     the micro-operation that read the key, or -1
    since:    the proof of this dependency, if no read shows it directly. Each item is a pair: an alternative
              dependency that was ruled out, and the cycle that this alternative would create
    levels:   the decisions of the search that this dependency relies on
    via:      for VIEW, the causal path from `source` to the reader; empty if the reader read directly from `source`
    """

    source: int
    target: int
    relation: int
    key: int = -1
    read: int = -1
    since: tuple[tuple[Precedence, Cycle], ...] = ()
    levels: frozenset[int] = NO_LEVELS
    via: tuple[Precedence, ...] = ()

    def is_same_dependency(self, other: Precedence) -> bool:
        """Return whether the two steps are equal, apart from their justifications."""
        return (
            self.source == other.source
            and self.target == other.target
            and self.relation == other.relation
            and self.key == other.key
            and self.read == other.read
        )


class Cycle(NamedTuple):
    """A cycle of dependencies, or a proof by cases that there must be one.

    cases: alternative dependencies of which one must hold, each with the cycle that it would create
    """

    steps: tuple[Precedence, ...]
    levels: frozenset[int] = NO_LEVELS
    cases: tuple[tuple[Precedence, Cycle], ...] = ()

    def transactions(self) -> list[int]:
        """Return the transactions on the cycle. For a proof by cases, include the transactions of every case."""
        sources = [step.source for step in self.steps]
        return sources + [transaction for _, cycle in self.cases for transaction in cycle.transactions()]


class Graph:
    """A directed graph that maintains a topological order of its nodes (Pearce and Kelly, 2006).

    Each transaction has `width` consecutive nodes, and those of transaction t start at `t * width`. The nodes after
    the last transaction represent points in real time.
    An edge without a Precedence does not count toward the length of a path.

    moment: the first node that represents a point in time
    out, into: for each node, its outgoing links as (successor, step), and its predecessors
    place:  each node's position in the topological order
    trail:  all links in the order in which they were added, so that they can be undone
    """

    def __init__(self, transactions: int, width: int, moments: int) -> None:
        self.width = width
        self.moment = transactions * width
        self.out: list[list[tuple[int, Precedence | None]]] = [[] for _ in range(self.moment + moments)]
        self.into: list[list[int]] = [[] for _ in self.out]
        self.place: list[int] = []
        self.trail: list[tuple[int, int]] = []

    def link(self, a: int, b: int, step: Precedence | None) -> None:
        """Add a link without checking or updating the topological order."""
        self.out[a].append((b, step))
        self.into[b].append(a)
        self.trail.append((a, b))

    def undo(self, size: int) -> None:
        """Remove the newest links until `size` are left."""
        while len(self.trail) > size:
            a, b = self.trail.pop()
            self.out[a].pop()
            self.into[b].pop()

    def sort(self, hint: Sequence[int]) -> list[int]:
        """Sort the nodes topologically, preferring those with a small `hint` where there is a choice.

        Return the nodes that cannot be sorted: those on a cycle, and those reachable from a cycle.
        """
        predecessors_left = [len(predecessors) for predecessors in self.into]
        ready = [(hint[node], node) for node, count in enumerate(predecessors_left) if not count]
        heapq.heapify(ready)
        self.place = [-1] * len(predecessors_left)  # a node that cannot be sorted keeps the -1
        sorted_count = 0
        while ready:
            _, node = heapq.heappop(ready)
            self.place[node] = sorted_count
            sorted_count += 1
            for successor, _ in self.out[node]:
                predecessors_left[successor] -= 1
                if not predecessors_left[successor]:
                    heapq.heappush(ready, (hint[successor], successor))
        if sorted_count == len(predecessors_left):
            return []
        return [node for node, place in enumerate(self.place) if place < 0]

    def add(self, a: int, b: int, step: Precedence) -> None:
        """Add an edge from `a` to `b`, which must not create a cycle, and restore the topological order."""
        place = self.place
        if place[a] > place[b]:
            # `place` has each node's position in the order. The new edge needs `a` before `b`, but `a` comes later.
            # Only two groups of nodes between `b` and `a` have to move: the ancestors of `a`, and the descendants of
            # `b`. We hand out the positions of these nodes again, first to the ancestors and then to the descendants.
            low = place[b]
            high = place[a]
            descendants = _reached(
                b, lambda node: (other for other, _ in self.out[node] if place[other] <= high)
            )
            ancestors = _reached(a, lambda node: (other for other in self.into[node] if place[other] >= low))
            moved = sorted(ancestors, key=place.__getitem__) + sorted(descendants, key=place.__getitem__)
            for node, new_place in zip(moved, sorted(place[node] for node in moved), strict=True):
                place[node] = new_place
        self.link(a, b, step)

    def path(self, a: int, b: int) -> tuple[Precedence, ...] | None:
        """Return the shortest path from a to b, or None."""
        high = self.place[b]
        if self.place[a] > high:
            return None
        return self.walk(
            a,
            b,
            lambda node: (
                (successor, step) for successor, step in self.out[node] if self.place[successor] <= high
            ),
        )

    def walk(
        self,
        a: int,
        b: int,
        links: Callable[[int], Iterable[tuple[int, Precedence | None]]],
        most: float = float("inf"),
    ) -> tuple[Precedence, ...] | None:
        """Return the shortest path from `a` to `b` that has at most `most` steps, or None.

        links: a function that returns the outgoing links of a node
        """
        # This is a breadth-first search. A link without a Precedence adds no length, so the node that it leads to goes
        # to the front of the queue.
        distance = {a: 0}
        came_from: dict[int, tuple[int, Precedence | None]] = {}
        queue = deque([a])
        while queue:
            node = queue.popleft()
            if node == b:
                return self._steps(a, b, came_from)
            for successor, step in links(node):
                new_distance = distance[node] if step is None else distance[node] + 1
                # A node without a distance yet is entered only if it is within `most` steps.
                if new_distance < distance.get(successor, most + 1):
                    distance[successor] = new_distance
                    came_from[successor] = (node, step)
                    if step is None:
                        queue.appendleft(successor)
                    else:
                        queue.append(successor)
        return None

    def _steps(
        self, a: int, b: int, came_from: dict[int, tuple[int, Precedence | None]]
    ) -> tuple[Precedence, ...]:
        """Return the steps of the path from `a` to `b`, by following `came_from` backwards from `b`."""
        steps: list[Precedence] = []
        node = b
        # A step that leads to a point in time has the target -1. It is given the next transaction on the path instead,
        # which `target` holds. The nodes below `self.moment` are those of transactions.
        target = -1
        while node != a:
            if node < self.moment:
                target = node // self.width
            node, step = came_from[node]
            if step is not None:
                steps.append(step if step.target >= 0 else step._replace(target=target))
        return tuple(reversed(steps))


def _reached(start: int, neighbours: Callable[[int], Iterable[int]]) -> set[int]:
    reached = {start}
    unvisited = [start]
    while unvisited:
        for node in neighbours(unvisited.pop()):
            if node not in reached:
                reached.add(node)
                unvisited.append(node)
    return reached
