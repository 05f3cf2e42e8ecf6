"""Plans a pair run, which injects the pairs of faults that were tried least often (pair_choice.py)."""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.planner.tally import (
    MOST_KINDS,
    Candidate,
    Tally,
    family_of,
)
from crosswind.harness.hunt.planner.weights import (
    USUAL,
    choose_nodes,
    fault_weight,
)
from crosswind.harness.hunt.planner.workloads import (
    CLIENTS,
    choose_workloads,
    with_transactions,
    workload_scores,
)
from crosswind.harness.hunt.space import ALL_PAIRS, has_keys
from crosswind.nemesis import does_of
from crosswind.nemesis.pairs import DURING, OTHERS, Pair, kinds_in
from crosswind.nemesis.process.kill import Kill
from crosswind.reports.hunt.journal import (
    SPREAD_KEYS,
    Mix,
)
from crosswind.reports.hunt.names import NO_FAULT

# On shards, one in IN_DOUBT_EVERY pair runs only crashes nodes during commits. It lasts for IN_DOUBT_TURNS outages.
IN_DOUBT_EVERY = 4
IN_DOUBT_TURNS = 11
# A pair run plans pairs for this multiple of its time.
_OVERBOOKING = 1.5


def pairs_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run of the least tried pairs of faults, or None if there is no pair or no time for one."""
    pairs_by_nodes = _usable_pairs(tally, candidates, max_s)
    if not pairs_by_nodes:
        return None
    nodes = choose_nodes(tally, rng, "pairs", pairs_by_nodes)
    pairs = pairs_by_nodes[nodes]
    room_s = tally.costs.max_load_s(nodes, max_s)
    if in_doubt_mix := _in_doubt_mix(tally, pairs, nodes, room_s):
        return in_doubt_mix

    weights = {fault: _weight_in_pairs(tally, fault, nodes) for fault, count in candidates if count == nodes}
    # Every second pair run prefers pairs that crash a node while transactions commit.
    at_commits = bool(tally.space.transactional) and tally.runs_begun("pairs") % 2 == 0
    # Each pair run without a verdict halves the number of pairs.
    halvings = tally.inconclusive_runs[ALL_PAIRS]
    max_turns = max(1, (2 * MOST_KINDS) >> halvings)

    # The names of the chosen pairs, and the time that it takes to inject each of them once.
    turns: list[str] = []
    round_s = 0.0
    for pair in tally.pair_chooser.in_order(rng, pairs, nodes, weights, at_commits=at_commits):
        # Plan more pairs than are likely to fit. A pair that gets no turn is not lost, since a later run takes it.
        if round_s > _OVERBOOKING * room_s or len(turns) >= max_turns:
            break
        turns.append(str(pair))
        round_s += tally.costs.pair_cost_s(pair, nodes)

    # Drop pairs from the end until some workload can run with all their faults.
    while turns and not workload_scores(tally, kinds_in(turns), nodes):
        turns.pop()
    if not turns:
        return None
    # Opt-in faults go last, since their damage stays.
    turns.sort(key=lambda turn: any(does_of(fault).opt_in for fault in kinds_in([turn])))
    faults = kinds_in(turns)
    return Mix(
        workload=choose_workloads(tally, rng, faults, nodes),
        nemeses=faults,
        nodes=nodes,
        time_limit_s=tally.costs.length_of_turns_s(round_s, room_s),
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        turns=tuple(turns),
    )


def _usable_pairs(tally: Tally, candidates: Sequence[Candidate], max_s: float) -> dict[int, list[Pair]]:
    """Return {node count: the pairs of faults that the next run may inject}, without counts that have none."""
    usable = {(fault, nodes) for fault, nodes in candidates if _may_join_pair(tally, fault)}
    pairs_by_nodes = {}
    for nodes, all_pairs in tally.space.pairs.items():
        pairs = [pair for pair in all_pairs if {(pair.first, nodes), (pair.second, nodes)} <= usable]
        if pairs and 3 * tally.costs.turn_s(nodes) <= max_s:
            pairs_by_nodes[nodes] = pairs

    # Pairs on a single node are quick. But while a fault is still untried on a cluster of several nodes, trying it
    # is more useful. So the single node waits, unless the user has named a pair that is still untried.
    has_due_fault = any(nodes > 1 and tally.is_due(fault) for fault, nodes in tally.mixable(candidates))
    if has_due_fault and not tally.pair_chooser.has_asked_due:
        pairs_by_nodes.pop(1, None)
    return pairs_by_nodes


def _may_join_pair(tally: Tally, fault: str) -> bool:
    if fault == NO_FAULT or tally.is_masking(fault):
        return False
    # A fault that has left a run without a verdict, or has never had an effect, must prove itself alone first.
    never_had_effect = tally.runs_without_effect[family_of(fault)] and fault not in tally.tried
    return not never_had_effect and not tally.inconclusive_runs[fault]


def _weight_in_pairs(tally: Tally, fault: str, nodes: int) -> float:
    due_factor = USUAL if tally.is_due(fault) else 1
    return fault_weight(tally, fault, nodes) * due_factor / math.sqrt(tally.costs.cost(fault, nodes))


def _in_doubt_mix(tally: Tally, pairs: Sequence[Pair], nodes: int, room_s: float) -> Mix | None:
    """Return a run that again and again kills one shard and then the others, or None if it is not due.

    All clients commit on keys that seldom conflict, so the first kill leaves several transactions in doubt: they
    are prepared, but their outcome is not known. The second kill hits the nodes that must remember that outcome.
    """
    space = tally.space
    pair = Pair(Kill.name, Kill.name, DURING, OTHERS)
    is_due = tally.runs_begun("pairs") % IN_DOUBT_EVERY == 0 and not tally.pair_chooser.has_asked_due
    if not (space.is_sharded and is_due and pair in pairs):
        return None
    # For an empty group, `with_transactions` returns just a workload with transactions over several keys, or "".
    workload = with_transactions(tally, [], [Kill.name], nodes)
    if not workload:
        return None
    # The run lasts as long as IN_DOUBT_TURNS outages need, if it has that much time. Passing all of the time as
    # the length of one round makes `length_of_turns_s` go up to this maximum.
    max_length_s = min(room_s, IN_DOUBT_TURNS * tally.costs.turn_s(nodes))
    length_s = tally.costs.length_of_turns_s(round_s=room_s, room_s=max_length_s)
    keys = SPREAD_KEYS if has_keys(workload) else None
    return Mix(
        workload=workload,
        nemeses=(Kill.name,),
        nodes=nodes,
        time_limit_s=length_s,
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        keys=keys,
        turns=(str(pair),),
    )
