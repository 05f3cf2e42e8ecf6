"""A linearizability check for grow-only sets, with the operations `add`, `read` and `contains`.

The results of reads must form a chain of subsets, which places every add between two reads. If an element was added
several times, the add that was invoked first can be assumed to have inserted it, because it can always be moved right
before any other add of that element. All ordering constraints are thus known. The history is linearizable if these
constraints and the real-time order together have no cycle.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass

from crosswind.checkers.linear.operations import Decision, Operation
from crosswind.checkers.linear.places import no
from crosswind.checkers.verdict import Validity

ALGORITHM = "grow-only"


@dataclass(frozen=True, slots=True)
class _SetOperations:
    """The positions of a set's operations, by kind.

    adds:    the additions of each element, in order of invocation
    reads:   the reads of the whole set, smallest first
    lookups: the `contains` operations, which ask about one element
    """

    adds: dict[Hashable, list[int]]
    reads: list[int]
    lookups: list[int]


def grow_only(operations: Sequence[Operation]) -> Decision | None:
    """Decide whether a set's history is linearizable. Return None if the history has a remove."""
    calls = _collect(operations)
    if calls is None:
        return None
    # Every element that was seen must have been added. Of the reads, we need to check only the largest, because the
    # next step checks that every other read is a subset of the largest read.
    for position in [*calls.reads[-1:], *calls.lookups]:
        if not _seen_elements(operations[position]) <= calls.adds.keys():
            return no(ALGORITHM, "never-added", [position])

    # A level is a group of reads with the same result. Each level must show all elements of the one before.
    levels: list[list[int]] = []
    level_of: dict[Hashable, int] = {}  # {element: the first level that shows it}
    for position in calls.reads:
        previous_elements = operations[levels[-1][0]].result if levels else frozenset()
        seen_elements = operations[position].result
        if not previous_elements <= seen_elements:
            return no(ALGORITHM, "incompatible-reads", [levels[-1][0], position])
        if not levels or previous_elements != seen_elements:
            level_of.update(dict.fromkeys(seen_elements - previous_elements, len(levels)))
            levels.append([])
        levels[-1].append(position)
    return _constraints(operations, calls, levels, level_of).decide()


def _collect(operations: Sequence[Operation]) -> _SetOperations | None:
    """Sort the operations by kind, leaving out crashed queries. Return None for a remove or a malformed result."""
    calls = _SetOperations({}, [], [])
    for position in sorted(range(len(operations)), key=lambda position: operations[position].invoked):
        operation = operations[position]
        if operation.f == "add":
            calls.adds.setdefault(operation.argument, []).append(position)
        elif operation.f in ("read", "contains") and operation.crashed:
            continue
        elif operation.f == "read" and isinstance(operation.result, frozenset):
            calls.reads.append(position)
        elif operation.f == "contains" and operation.result in _possible_results(operation):
            calls.lookups.append(position)
        else:
            return None
    calls.reads.sort(key=lambda position: len(operations[position].result))
    return calls


def _constraints(
    operations: Sequence[Operation],
    calls: _SetOperations,
    levels: Sequence[Sequence[int]],
    level_of: dict[Hashable, int],
) -> _ConstraintGraph:
    """Return the graph of the orderings that the results of the operations require.

    levels:   the positions of the reads, grouped by their result, from the smallest result to the largest
    level_of: {element: the first level that shows it}

    Barriers are extra nodes that separate the levels. The order is: barrier 2n, the adds of the elements that level n
    shows first, barrier 2n + 1, the reads of level n, barrier 2n + 2.
    """
    graph = _ConstraintGraph(operations, 2 * len(levels) + 2)
    for level, reads in enumerate(levels):
        for read in reads:
            graph.put_before(graph.barrier(2 * level + 1), read)
            graph.put_before(read, graph.barrier(2 * level + 2))

    looked_up = frozenset().union(*(_seen_elements(operations[position]) for position in calls.lookups))
    seen = looked_up | level_of.keys()
    # An element's first add inserts it (see the module's docstring). Its later adds only have to follow the first.
    for element, (first_add, *later_adds) in calls.adds.items():
        completed_later_adds = [add for add in later_adds if not operations[add].crashed]
        # If all adds of an element crashed and nobody saw it, they need not have happened, and stay out of the graph.
        was_added = completed_later_adds or element in seen or not operations[first_add].crashed
        if was_added:
            # An element that no read shows was added after all reads.
            level = level_of.get(element, len(levels))
            graph.put_before(graph.barrier(2 * level), first_add)
            graph.put_before(first_add, graph.barrier(2 * level + 1))
        for add in completed_later_adds:
            graph.put_before(first_add, add)

    # A `contains` comes after the element's first add if it saw the element, and otherwise before it.
    for lookup in calls.lookups:
        operation = operations[lookup]
        graph.include(lookup)
        if _seen_elements(operation):
            graph.put_before(calls.adds[operation.argument][0], lookup)
        elif operation.argument in calls.adds:
            first_add = calls.adds[operation.argument][0]
            if graph.includes(first_add):
                graph.put_before(lookup, first_add)
    return graph


def _seen_elements(operation: Operation) -> frozenset[Hashable]:
    """Return the elements that the operation saw in the set."""
    if operation.f == "read":
        return frozenset(operation.result)
    is_present = operation.result == (operation.argument, True)
    return frozenset([operation.argument] if is_present else [])


def _possible_results(operation: Operation) -> tuple[tuple[Hashable, bool], tuple[Hashable, bool]]:
    return (operation.argument, False), (operation.argument, True)


class _ConstraintGraph:
    """A graph of ordering constraints between operations.

    It also has barrier nodes, which separate groups of operations and have no real-time constraints.
    """

    def __init__(self, operations: Sequence[Operation], barriers: int) -> None:
        self._operations = operations
        nodes = len(operations) + barriers
        self._after: list[list[int]] = [[] for _ in range(nodes)]
        self._before: list[list[int]] = [[] for _ in range(nodes)]
        self._included = [False] * nodes

    def barrier(self, number: int) -> int:
        return len(self._operations) + number

    def include(self, node: int) -> None:
        self._included[node] = True

    def includes(self, node: int) -> bool:
        return self._included[node]

    def put_before(self, one: int, other: int) -> None:
        self._after[one].append(other)
        self._before[other].append(one)
        self.include(one)
        self.include(other)

    def decide(self) -> Decision:
        """Sort the operations topologically. Return a YES decision with the order, or a NO decision with a cycle."""
        operations = self._operations
        first_barrier = len(operations)
        nodes = range(len(self._before))
        by_invocation = [position for position in range(first_barrier) if self._included[position]]
        by_invocation.sort(key=lambda position: operations[position].invoked)
        by_return = sorted(by_invocation, key=lambda position: operations[position].returned)

        # A node is ready if all its predecessors are done, and real time allows it. Real time always allows a barrier.
        predecessors_left = [len(before) for before in self._before]
        is_allowed = [node >= first_barrier for node in nodes]
        is_done = [not included for included in self._included]
        ready = [barrier for barrier in nodes[first_barrier:] if not predecessors_left[barrier]]

        order: list[int] = []
        next_invocation = 0
        next_return = 0
        while True:
            while next_return < len(by_return) and is_done[by_return[next_return]]:
                next_return += 1
            if next_return == len(by_return):
                return Decision(Validity.YES, ALGORITHM, order=order)

            # Real time allows the operations that were invoked before the first remaining one returned.
            first_to_return = by_return[next_return]
            deadline = operations[first_to_return].returned
            while next_invocation < len(by_invocation):
                node = by_invocation[next_invocation]
                if operations[node].invoked >= deadline:
                    break
                is_allowed[node] = True
                if not predecessors_left[node]:
                    ready.append(node)
                next_invocation += 1
            if not ready:
                return no(ALGORITHM, "stale-read", self._cycle(first_to_return, is_done))

            node = ready.pop()
            is_done[node] = True
            if node < first_barrier:
                order.append(node)
            for successor in self._after[node]:
                predecessors_left[successor] -= 1
                if is_allowed[successor] and not predecessors_left[successor]:
                    ready.append(successor)

    def _cycle(self, first_to_return: int, is_done: Sequence[bool]) -> list[int]:
        """Return the operations on a cycle. Call this when the topological sort cannot continue.

        Every remaining operation then waits for a predecessor, or for the operation that returns first.
        """
        path: dict[int, None] = {}
        node = first_to_return
        while node not in path:
            path[node] = None
            node = next((before for before in self._before[node] if not is_done[before]), first_to_return)
        nodes = list(path)
        return [position for position in nodes[nodes.index(node) :] if position < len(self._operations)]
