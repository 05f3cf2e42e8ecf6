"""Plans a broad run, which injects many kinds of fault in turn (Groce et al., Swarm Testing, 2012)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from msgspec.structs import replace

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.planner.costs import (
    LIGHT,
    LOAD_PER_OVERHEAD,
    SHORTEST_S,
    SLOW,
)
from crosswind.harness.hunt.planner.shapes import (
    KEYS_LAST_S,
    keys_are_due,
)
from crosswind.harness.hunt.planner.tally import (
    MOST_KINDS,
    Candidate,
    Tally,
    type_of,
)
from crosswind.harness.hunt.planner.weights import (
    choose_nodes,
    fault_weight,
    fitting_group,
)
from crosswind.harness.hunt.planner.workloads import (
    CLIENTS,
    choose_workloads,
    workload_scores,
)
from crosswind.harness.hunt.space import LARGE_CLUSTER
from crosswind.nemesis import does_of
from crosswind.nemesis.network.latency import Latency
from crosswind.reports.hunt.journal import (
    Mix,
)

# Outages fill at most this share of a broad run.
OUTAGE_SHARE = 0.8


def broad_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a run that injects many kinds of fault one after another, or None if no two can share a run."""
    mixable = tally.mixable(candidates)
    # The first broad run is never given up for many keys, however late it comes.
    is_last_chance_for_keys = tally.has_calibrated and keys_are_due(tally, max_s) and max_s < KEYS_LAST_S
    # If the untried faults need the remaining time too, they come first.
    if is_last_chance_for_keys and not is_last_call(tally, candidates, max_s):
        # The run with many keys must start now or never. A run gets them only if its faults were
        # all tried before, so this run is limited to such faults, if there are any.
        tried_candidates = [(fault, nodes) for fault, nodes in mixable if not tally.is_due(fault)]
        mixable = tried_candidates or mixable
    if not mixable:
        return None

    # While some faults are untried, the run uses the node count of the first untried fault, and takes as many
    # faults as it can. Once all are tried, the node count and the number of faults vary from run to run.
    node_counts_of_due_faults = [nodes for fault, nodes in mixable if tally.is_due(fault)]
    if node_counts_of_due_faults:
        nodes = node_counts_of_due_faults[0]
    else:
        nodes = choose_nodes(tally, rng, "broad", dict.fromkeys(node_count for _, node_count in mixable))
    max_faults = MOST_KINDS if node_counts_of_due_faults else rng.randint(3, MOST_KINDS)
    return _broad_mix_on(tally, rng, mixable, nodes, max_s, max_faults)


def five_node_restarts_mix(
    tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float
) -> Mix | None:
    """Return a broad run that restarts the nodes of a cluster of five, or None if five nodes have had a broad run.

    Some bugs of elections need several followers that lag by different amounts.
    """
    restarts = [
        (fault, nodes)
        for fault, nodes in tally.mixable(candidates)
        if nodes == LARGE_CLUSTER
        and "kill" in tally.space.needs[fault, nodes]
        and not tally.space.alone[fault, nodes].needs_disks
    ]
    if not restarts or tally.runs_by_type["broad", LARGE_CLUSTER]:
        return None
    mix = _broad_mix_on(tally, rng, restarts, LARGE_CLUSTER, max_s, MOST_KINDS)
    return (
        replace(mix, seed=rng.randrange(1, 1_000_000))
        if type_of(mix, tally.space.scenarios) == "broad"
        else None
    )


def shut_out_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return a broad run for a workload that could not join the earlier ones, or None if there is no such workload."""
    mixable = tally.mixable(candidates)
    workloads = tally.shut_out_workloads
    if not mixable or not workloads or max_s < SHORTEST_S:
        return None
    _, nodes = mixable[0]
    mix = _broad_mix_on(tally, rng, mixable, nodes, max_s, MOST_KINDS, preferred=workloads)
    if type_of(mix, tally.space.scenarios) != "broad" or set(workloads).isdisjoint(mix.workloads):
        return None
    return replace(mix, seed=rng.randrange(1, 1_000_000))


def _broad_mix_on(
    tally: Tally,
    rng: Random,
    mixable: Sequence[Candidate],
    nodes: int,
    max_s: float,
    max_faults: int,
    *,
    preferred: Sequence[str] = (),
) -> Mix:
    """Return a broad run on this node count. preferred: the workloads that go first"""
    costs = {fault: tally.costs.cost(fault, nodes) for fault, node_count in mixable if node_count == nodes}
    room_s = tally.costs.max_load_s(nodes, max_s)
    faults = _broad_faults(tally, rng, costs, nodes, room_s, max_faults)
    round_s = sum(tally.costs.cost_s(fault, nodes) for fault in faults)
    return Mix(
        workload=choose_workloads(tally, rng, faults, nodes, preferred=preferred),
        nemeses=tuple(faults),
        nodes=nodes,
        time_limit_s=tally.costs.length_of_turns_s(round_s, room_s),
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        back_to_back=True,
    )


def is_last_call(tally: Tally, candidates: Sequence[Candidate], max_s: float) -> bool:
    """Return whether the untried faults still fit into the time left, but only if broad runs get most of it."""
    # The order is reversed so that each fault keeps its first node count.
    due_faults = {fault: nodes for fault, nodes in reversed(tally.mixable(candidates)) if tally.is_due(fault)}
    needed_s = sum(
        tally.costs.cost_s(fault, nodes)
        for fault, nodes in due_faults.items()
        if fault not in tally.effective_in_pairs
    )
    return max_s / LOAD_PER_OVERHEAD < needed_s <= max_s * (1 + len(tally.running_mixes))


def _broad_faults(
    tally: Tally, rng: Random, costs: Mapping[str, float], nodes: int, room_s: float, max_faults: int
) -> list[str]:
    """Choose the faults of a broad run, in the order of their turns. costs: {available fault: its `cost`}"""
    favoured_fault = _favoured_slow_fault(tally, costs, nodes)

    def score(fault: str) -> tuple[bool, bool, int, bool, bool, float]:
        """Return a partly random sort key. The fault with the greatest key is chosen first.

        Untried faults go first, and among them those that the user named. Next come those with the fewest runs
        without a verdict, those that no pair has tried either, and the favoured slow fault. Chance breaks ties.
        """
        weight = fault_weight(tally, fault, nodes) / max(1, costs[fault]) / (1 + tally.uses[fault])
        is_due = tally.is_due(fault)
        # The weight matters most in the first runs. Later, the seed has more influence on the order.
        exponent = 0.5 if tally.has_calibrated else 4
        # Dividing by an exponential draw makes a fault's chance to be first proportional to the numerator.
        random_priority = weight**exponent / rng.expovariate(1)
        return (
            is_due and tally.space.is_asked(fault),
            is_due,
            -tally.inconclusive_runs[fault],
            is_due and fault not in tally.effective_in_pairs,
            fault == favoured_fault,
            random_priority,
        )

    def fits(group: Sequence[str], other: str) -> bool:
        """Tell whether the run has time for `other` beside the faults in `group`. Two faults always have time."""
        # Outages may fill only a share of the run. The system still serves during a light fault, so such a fault
        # may also use the rest.
        share = 1 if costs[other] == LIGHT else OUTAGE_SHARE
        needed_s = sum(tally.costs.cost_s(fault, nodes) for fault in (*group, other))
        has_time = needed_s <= share * room_s or len(group) < 2
        return len(group) < max_faults and has_time

    faults = fitting_group(tally, sorted(costs, key=score, reverse=True), MOST_KINDS, fits)
    if faults[0] == favoured_fault:
        # The favoured fault is slow. It goes second, so that the best of the other faults need not wait for it.
        faults[:2] = reversed(faults[:2])
    # On shards, the latency goes first. It costs little time, and it prolongs each phase of a commit across shards.
    has_latency = Latency.name in costs and not tally.inconclusive_runs[Latency.name]
    if tally.space.is_sharded and has_latency and not tally.has_untried_requested_fault:
        faults = list(dict.fromkeys([Latency.name, *faults]))
    # Opt-in faults go last, since their damage stays.
    faults.sort(key=lambda fault: does_of(fault).opt_in)
    # Drop faults from the end until some workload can run with all of them.
    while not workload_scores(tally, faults, nodes):
        faults.pop()
    return faults


def _favoured_slow_fault(tally: Tally, costs: Mapping[str, float], nodes: int) -> str | None:
    """Return the untried slow fault that the next broad run should prefer, or None.

    The slowest kinds seldom fit into a short hunt. Each seed begins at another one, so that ten seeds reach all.
    """
    if not tally.has_calibrated and tally.runs_by_type["broad", nodes]:
        return None
    slow_faults = [fault for fault, cost in costs.items() if cost == SLOW]
    start = tally.space.options.seed % max(1, len(slow_faults))
    rotated_faults = slow_faults[start:] + slow_faults[:start]
    return next((fault for fault in rotated_faults if tally.is_due(fault)), None)
