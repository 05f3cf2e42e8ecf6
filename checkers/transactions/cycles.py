"""Dependency cycles between transactions. They are named as in Adya (Weak Consistency, 1999, §4) and in Elle."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from crosswind.checkers.transactions.codes import PROCESS, REALTIME, RW, VIEW, WR, WW
from crosswind.checkers.transactions.consistency import CAUSALITY, CYCLES, variant
from crosswind.checkers.transactions.order import Cycle, Graph, Step

# Nodes that one search for a shorter cycle looks at: about a second.
_BUDGET = 300_000
_WRITES = WW | VIEW
# Of each pair the first that there is: the relation of one step, and of all others.
_SHAPES = (
    ((_WRITES, _WRITES), (WR, _WRITES | WR)),
    ((RW, _WRITES | WR), (RW, _WRITES | WR | RW)),
)


def worst_cycles(graph: Graph, stuck: Collection[int]) -> list[Cycle]:
    """Return a short cycle for each of the most severe kinds of anomaly among the nodes in `stuck`.

    Process and real-time dependencies are used only if the data dependencies alone form no cycle.
    """
    for time in (0, PROCESS, PROCESS | REALTIME):
        found = []
        for shapes in _SHAPES:
            cycles = (_shortest(graph, stuck, opening, others | time) for opening, others in shapes)
            found += [next((cycle for cycle in cycles if cycle is not None), None)]
        if any(found):
            return [cycle for cycle in found if cycle is not None]
    raise AssertionError("some nodes of the graph could not be ordered, but no cycle was found among them")


def _shortest(graph: Graph, stuck: Collection[int], opening: int, others: int) -> Cycle | None:
    """Return the shortest cycle that starts with a dependency of type `opening` and continues with types `others`.

    If there are too many candidates, return the shortest cycle found within the budget. Return None if none is found.
    """
    allowed = opening | others
    core = _core(graph, stuck, allowed)
    starts = [
        (node, after, step)
        for node in core
        for after, step in graph.out[node]
        if step is not None and step.relation & opening and after in core
    ]
    # Most steps lead forward in the history; a cycle has one that leads back.
    starts.sort(key=lambda start: start[1] - start[0])
    best: Cycle | None = None
    looked_at = 0

    def links(node: int) -> Iterator[tuple[int, Step | None]]:
        nonlocal looked_at
        looked_at += 1
        for after, step in graph.out[node]:
            if after in core and (step is None or step.relation & others):
                yield after, step

    for node, after, step in starts:
        most = len(best.steps) - 2 if best is not None else len(core)
        if most < 1 or looked_at > _BUDGET:
            break
        path = graph.walk(after, node, links, most)
        if path is not None:
            best = Cycle((step, *path))
    return best


def _core(graph: Graph, stuck: Collection[int], allowed: int) -> set[int]:
    """Return the nodes of `stuck` that may be on a cycle of links whose types are in `allowed`.

    Nodes that lack an incoming or an outgoing link of these types are removed repeatedly, until no such node is left.
    """
    core = set(stuck)
    out: dict[int, list[int]] = {node: [] for node in core}
    into: dict[int, list[int]] = {node: [] for node in core}
    for node in core:
        for after, step in graph.out[node]:
            if after in core and (step is None or step.relation & allowed):
                out[node].append(after)
                into[after].append(node)
    for near, far in ((out, into), (into, out)):
        count = {node: len(near[node]) for node in core}
        ends = [node for node in core if not count[node]]
        while ends:
            node = ends.pop()
            core.discard(node)
            for before in far[node]:
                count[before] = count.get(before, 0) - 1
                if count[before] == 0 and before in core:
                    ends.append(before)
    return core


def name_of(cycle: Cycle, rule: str) -> str:
    """Return the name of the anomaly that a cycle represents, such as "G-single-item-realtime"."""
    kind = max((_kind(each, rule) for each in _ends(cycle)), key=_rank)
    times = [step.relation for step in _steps(cycle) if step.relation in (PROCESS, REALTIME)]
    if kind == "fractured-read" and rule == "causal" and (times or any(step.via for step in cycle.steps)):
        return variant(CAUSALITY, max(times, default=0))
    return variant(kind, max(times, default=0)) if kind in CYCLES else kind


def _rank(kind: str) -> int:
    return CYCLES.index(kind) if kind in CYCLES else -1


def _kind(cycle: Cycle, rule: str) -> str:
    relations = [step.relation for step in cycle.steps]
    missed = [relation == RW for relation in relations]
    if VIEW in relations:
        return "vanished-transaction" if rule == "monotonic-atomic-view" else "fractured-read"
    if not any(missed):
        return "G1c" if WR in relations else "G0"
    of_one_key = len(relations) == 2 and cycle.steps[0].key == cycle.steps[1].key
    if rule == "cursor-stability" or (of_one_key and set(relations) <= {RW, WW}):
        return "lost-update"  # each wrote a key that it had read, or the later of the two did
    if sum(missed) == 1:
        return "G-single-item"
    in_a_row = any(a and b for a, b in zip(missed, missed[1:] + missed[:1], strict=True))
    return "G2-item" if in_a_row else "G-nonadjacent-item"


def _ends(cycle: Cycle) -> Iterator[Cycle]:
    if not cycle.cases:
        yield cycle
    for _, case in cycle.cases:
        yield from _ends(case)


def _steps(cycle: Cycle) -> Iterator[Step]:
    """Yield the dependencies of a cycle, and recursively the dependencies that justify them."""
    for step in cycle.steps:
        yield step
        yield from step.via
        for _, other in step.since:
            yield from _steps(other)
    for _, case in cycle.cases:
        yield from _steps(case)
