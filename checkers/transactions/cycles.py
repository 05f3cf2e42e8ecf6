"""Dependency cycles between transactions. They are named as in Adya (Weak Consistency, 1999, §4) and in Elle."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import pairwise

from crosswind.checkers.transactions.codes import PROCESS, REALTIME, RW, VIEW, WR, WW
from crosswind.checkers.transactions.consistency import CAUSALITY, CYCLES, variant
from crosswind.checkers.transactions.order import Cycle, Graph, Precedence

# How many nodes one search for a shorter cycle may visit. That takes about a second.
_MAX_VISITS = 300_000
_WRITES = WW | VIEW
# The shapes of cycles, as (the relation of one step, the relations of all other steps). There are two groups: without
# and with rw dependencies. Of each group, only the first shape that occurs is reported.
_SHAPES = (
    ((_WRITES, _WRITES), (WR, _WRITES | WR)),
    ((RW, _WRITES | WR), (RW, _WRITES | WR | RW)),
)


def worst_cycles(graph: Graph, stuck: Collection[int]) -> list[Cycle]:
    """Return a short cycle for each of the most severe kinds of anomaly among the nodes in `stuck`.

    Process and real-time dependencies are used only if the data dependencies alone form no cycle.

    stuck: the nodes that a topological sort could not order
    """
    # `time` is a bit mask of the ordering relations that a cycle may use besides those of its shape.
    for time in (0, PROCESS, PROCESS | REALTIME):
        cycles = []
        for shapes in _SHAPES:
            for opening, others in shapes:
                cycle = _shortest(graph, stuck, opening, others | time)
                if cycle is not None:
                    cycles.append(cycle)
                    break
        if cycles:
            return cycles
    raise AssertionError("some nodes of the graph could not be ordered, but no cycle was found among them")


def _shortest(graph: Graph, stuck: Collection[int], opening: int, others: int) -> Cycle | None:
    """Return the shortest cycle that starts with a dependency of type `opening` and continues with types `others`.

    If there are too many candidates, return the shortest cycle found within the budget. Return None if none is found.

    stuck:           the nodes that a topological sort could not order
    opening, others: bit masks of relations
    """
    allowed = opening | others
    candidates = _cycle_candidates(graph, stuck, allowed)
    first_links = []  # (node, successor, step) for each link that may open the cycle
    for node in candidates:
        for successor, step in graph.out[node]:
            if step is not None and step.relation & opening and successor in candidates:
                first_links.append((node, successor, step))
    # Most links lead forward in the history, but every cycle has a link that leads back. So we start with the links
    # that lead back furthest. Nodes are numbered in order of invocation, so we sort by `successor - node`.
    first_links.sort(key=lambda link: link[1] - link[0])

    visits = 0

    def links(node: int) -> Iterator[tuple[int, Precedence | None]]:
        """Yield the links that the path may take from a node. A link without a step is no dependency, and is free."""
        nonlocal visits
        visits += 1
        for successor, step in graph.out[node]:
            if successor in candidates and (step is None or step.relation & others):
                yield successor, step

    best: Cycle | None = None
    for node, successor, step in first_links:
        # A new cycle consists of this step and a path back to `node`, and must be shorter than the best cycle so far.
        # For example, if the best cycle has 5 steps, the new cycle may have 4, which leaves 3 for the path.
        max_steps = len(best.steps) - 2 if best is not None else len(candidates)
        if max_steps < 1 or visits > _MAX_VISITS:
            break
        path = graph.walk(successor, node, links, max_steps)
        if path is not None:
            best = Cycle((step, *path))
    return best


def _cycle_candidates(graph: Graph, stuck: Collection[int], allowed: int) -> set[int]:
    """Return the nodes of `stuck` that may be on a cycle of links whose types are in `allowed`.

    Nodes that lack an incoming or an outgoing link of these types are removed repeatedly, until no such node is left.
    """
    remaining = set(stuck)
    successors: dict[int, list[int]] = {node: [] for node in remaining}
    predecessors: dict[int, list[int]] = {node: [] for node in remaining}
    for node in remaining:
        for successor, step in graph.out[node]:
            # A link without a step is no dependency, such as that from a transaction's start to its commit.
            if successor in remaining and (step is None or step.relation & allowed):
                successors[node].append(successor)
                predecessors[successor].append(node)

    # First remove the nodes without successors, and then, in the same way, those without predecessors.
    for neighbours, reverse_neighbours in ((successors, predecessors), (predecessors, successors)):
        degree = {node: len(neighbours[node]) for node in remaining}
        dead_ends = [node for node in remaining if not degree[node]]
        while dead_ends:
            node = dead_ends.pop()
            remaining.discard(node)
            for other in reverse_neighbours[node]:
                degree[other] = degree.get(other, 0) - 1
                if degree[other] == 0 and other in remaining:
                    dead_ends.append(other)
    return remaining


def name_of(cycle: Cycle, rule: str) -> str:
    """Return the name of the anomaly that a cycle represents, such as "G-single-item-realtime"."""
    # A proof by cases shows only the mildest of its anomalies, which comes last in CYCLES.
    kind = max((_kind(case, rule) for case in _leaf_cycles(cycle)), key=_position_in_cycles)
    times = [step.relation for step in _all_steps(cycle) if step.relation in (PROCESS, REALTIME)]
    if kind == "fractured-read" and rule == "causal" and (times or any(step.via for step in cycle.steps)):
        return variant(CAUSALITY, max(times, default=0))
    return variant(kind, max(times, default=0)) if kind in CYCLES else kind


def _position_in_cycles(kind: str) -> int:
    return CYCLES.index(kind) if kind in CYCLES else -1


def _kind(cycle: Cycle, rule: str) -> str:
    """Return the name of a plain cycle's anomaly, without the suffix for process order or real time.

    rule: the isolation level that is being checked, such as "serializable"
    """
    relations = [step.relation for step in cycle.steps]
    # A VIEW step means that a reader saw one write of a transaction, and missed another.
    if VIEW in relations:
        return "vanished-transaction" if rule == "monotonic-atomic-view" else "fractured-read"
    if RW not in relations:
        return "G1c" if WR in relations else "G0"

    of_one_key = len(relations) == 2 and cycle.steps[0].key == cycle.steps[1].key
    # In a lost update, a transaction overwrites a write that it missed. Under cursor stability, that is the only kind
    # of rw dependency that the search adds.
    if rule == "cursor-stability" or (of_one_key and set(relations) <= {RW, WW}):
        return "lost-update"
    if relations.count(RW) == 1:
        return "G-single-item"
    # The first relation is repeated at the end, because the last step of a cycle is next to the first.
    has_adjacent_rw = (RW, RW) in pairwise([*relations, relations[0]])
    return "G2-item" if has_adjacent_rw else "G-nonadjacent-item"


def _leaf_cycles(cycle: Cycle) -> Iterator[Cycle]:
    if not cycle.cases:
        yield cycle
    for _, case in cycle.cases:
        yield from _leaf_cycles(case)


def _all_steps(cycle: Cycle) -> Iterator[Precedence]:
    """Yield the dependencies of a cycle, and recursively the dependencies that justify them."""
    for step in cycle.steps:
        yield step
        yield from step.via
        for _, other in step.since:
            yield from _all_steps(other)
    for _, case in cycle.cases:
        yield from _all_steps(case)
