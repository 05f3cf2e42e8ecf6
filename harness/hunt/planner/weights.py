"""Says how promising a fault, a workload or a node count is. All systems use the same weights."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import TypeVar

from crosswind.harness.hunt.planner.tally import (
    Tally,
    family_of,
)
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.nemesis import Aimed
from crosswind.reports.hunt.names import NO_FAULT
from crosswind.system.loading import is_own

T = TypeVar("T")
# A list shows every lost, stale, repeated or reordered write; a counter or an id shows few of them.
WORKLOADS = {
    "append": 8.0,
    **dict.fromkeys(("register", "watch", "set", "phantom"), 4.5),
    **dict.fromkeys(("counter", "bank", "lock", "unique-ids"), 1.5),
}
# The weights of our other workloads, and of those that the user defines or includes.
USUAL = 3.0
OWN = 8.0
# The factor for the weight of a run on a single node. It counts twice for faults that expect other nodes to take over.
ONE_NODE = 0.4
# The factor for five nodes, unless the user has named them. They cost more, and most bugs also show on three.
FIVE_NODES = 0.4
# Each failure multiplies the weight of its cause: a crash point that can be avoided, a fault, or a workload alone.
# A fault without effect, such as a crash point in a system without files, counts as one that failed.
FAILED_POINT = 0.7
FAILED_FAULT = 0.2
FAILED_WORKLOAD = 0.02
# Scores are varied at random by up to this fraction.
JITTER = 0.1


def initial_weight(tally: Tally, name: str) -> float:
    """Return the initial weight of a workload or fault."""
    if is_own(name) or name in tally.space.options.include:
        return OWN
    if Aimed.parse(name).name in NEMESES:
        return does_of(name).hunt_weight
    return WORKLOADS.get(name, USUAL)


def fault_weight(tally: Tally, fault: str, nodes: int) -> float:
    """Return a fault's weight, lowered for each run in which it had no effect or caused a failure."""
    weight = initial_weight(tally, fault)
    if fault in NEMESES and NEMESES[fault].min_nodes > nodes:
        weight *= ONE_NODE
    weight *= FAILED_FAULT ** tally.runs_without_effect[family_of(fault)]
    for (name, _, failed_nodes), times in tally.failures.items():
        if fault != NO_FAULT and tally.name_in_findings[fault] in name.faults:
            at_point = bool(name.place)
            # A failure on another node count counts only half, unless it happened at a crash point.
            relevance = 1 if failed_nodes == nodes or at_point else 0.5
            blame = relevance / len(name.faults)  # The faults of a failure share the blame.
            penalty = FAILED_POINT if at_point else FAILED_FAULT
            weight *= penalty ** (times * blame)
    return weight


def choose_nodes(tally: Tally, rng: Random, run_type: str, counts: Iterable[int]) -> int:
    """Choose the node count for a run.

    Prefer a count that the user named and no run has used. Otherwise prefer the count that runs of this type
    have used least.
    """
    scores = {}
    for nodes in counts:
        weight = ONE_NODE**2 if nodes == 1 else 1
        if tally.space.is_optional(nodes):
            weight = FIVE_NODES
        scores[nodes] = weight / (1 + tally.runs_by_type[run_type, nodes])
    used_counts = {nodes for (_, nodes), runs in tally.runs_by_type.items() if runs > 0}
    unused_counts = set(tally.space.options.nodes) - used_counts
    preferred_scores = {nodes: score for nodes, score in scores.items() if nodes in unused_counts}
    return best_with_jitter(rng, preferred_scores or scores)


def fitting_group(
    tally: Tally, ranked: Sequence[str], max_size: int, fits: Callable[[Sequence[str], str], bool]
) -> list[str]:
    """Return the best-ranked workloads or faults that fit into one run.

    The maximum group size is halved for each earlier run that included a group member and gave no usable result.
    """
    first, *others = ranked
    group = [first]
    for other in others:
        halvings = max(tally.inconclusive_runs[member] for member in (*group, other))
        if fits(group, other) and len(group) < max_size >> halvings:
            group.append(other)
    return group


def best_with_jitter(rng: Random, scores: Mapping[T, float]) -> T:
    return max(scores, key=lambda key: scores[key] * rng.uniform(1 - JITTER, 1 + JITTER))
