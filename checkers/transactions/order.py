"""The dependency graph of transactions, which keeps a topological order while dependencies are added."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

NO_LEVELS: frozenset[int] = frozenset()


class Step(NamedTuple):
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
    since: tuple[tuple[Step, Cycle], ...] = ()
    levels: frozenset[int] = NO_LEVELS
    via: tuple[Step, ...] = ()


class Cycle(NamedTuple):
    """A cycle of dependencies, or a proof by cases that there must be one.

    cases: alternative dependencies of which one must hold, each with the cycle that it would create
    """

    steps: tuple[Step, ...]
    levels: frozenset[int] = NO_LEVELS
    cases: tuple[tuple[Step, Cycle], ...] = ()

    def transactions(self) -> list[int]:
        """Return the transactions on the cycle. For a proof by cases, include the transactions of every case."""
        sources = [step.source for step in self.steps]
        return sources + [t for _, cycle in self.cases for t in cycle.transactions()]


class Graph:
    """A directed graph that maintains a topological order of its nodes (Pearce and Kelly, 2006).

    Each transaction has `width` consecutive nodes, and those of transaction t start at `t * width`. The nodes after
    the last transaction represent points in real time.
    An edge without a Step does not count toward the length of a path.
    """

    def __init__(self, transactions: int, width: int, moments: int) -> None:
        self.width = width
        self.moment = transactions * width
        self.out: list[list[tuple[int, Step | None]]] = [[] for _ in range(self.moment + moments)]
        self.into: list[list[int]] = [[] for _ in self.out]
        self.place: list[int] = []
        self.trail: list[tuple[int, int]] = []

    def link(self, a: int, b: int, step: Step | None) -> None:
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
        waits = [len(before) for before in self.into]
        ready = [(hint[node], node) for node, count in enumerate(waits) if not count]
        heapq.heapify(ready)
        self.place = [-1] * len(waits)
        placed = 0
        while ready:
            _, node = heapq.heappop(ready)
            self.place[node] = placed
            placed += 1
            for after, _ in self.out[node]:
                waits[after] -= 1
                if not waits[after]:
                    heapq.heappush(ready, (hint[after], after))
        return [node for node, place in enumerate(self.place) if place < 0] if placed < len(waits) else []

    def add(self, a: int, b: int, step: Step) -> None:
        """Add an edge from `a` to `b`, which must not create a cycle, and restore the topological order."""
        place = self.place
        if place[a] > place[b]:
            low = place[b]
            high = place[a]
            ahead = _reached(b, lambda v: (w for w, _ in self.out[v] if place[w] <= high))
            behind = _reached(a, lambda v: (w for w in self.into[v] if place[w] >= low))
            moved = sorted(behind, key=place.__getitem__) + sorted(ahead, key=place.__getitem__)
            for node, free in zip(moved, sorted(place[node] for node in moved), strict=True):
                place[node] = free
        self.link(a, b, step)

    def path(self, a: int, b: int) -> tuple[Step, ...] | None:
        """Return the shortest path from a to b, or None."""
        high = self.place[b]
        if self.place[a] > high:
            return None
        return self.walk(a, b, lambda v: ((w, step) for w, step in self.out[v] if self.place[w] <= high))

    def walk(
        self,
        a: int,
        b: int,
        links: Callable[[int], Iterable[tuple[int, Step | None]]],
        most: float = float("inf"),
    ) -> tuple[Step, ...] | None:
        """Return the shortest path from `a` to `b` that has at most `most` steps, or None.

        links: a function that returns the outgoing links of a node
        """
        length = {a: 0}
        came: dict[int, tuple[int, Step | None]] = {}
        queue = deque([a])
        while queue:
            node = queue.popleft()
            if node == b:
                return self._steps(a, b, came)
            for after, step in links(node):
                far = length[node] + (step is not None)
                if far < length.get(after, most + 1):
                    length[after] = far
                    came[after] = (node, step)
                    (queue.appendleft if step is None else queue.append)(after)
        return None

    def _steps(self, a: int, b: int, came: dict[int, tuple[int, Step | None]]) -> tuple[Step, ...]:
        steps: list[Step] = []
        node = b
        target = -1  # the transaction that the moments passed on the way lead to
        while node != a:
            if node < self.moment:
                target = node // self.width
            node, step = came[node]
            if step is not None:
                steps.append(step if step.target >= 0 else step._replace(target=target))
        return tuple(reversed(steps))


def _reached(start: int, near: Callable[[int], Iterable[int]]) -> set[int]:
    reached = {start}
    waiting = [start]
    while waiting:
        for node in near(waiting.pop()):
            if node not in reached:
                reached.add(node)
                waiting.append(node)
    return reached
