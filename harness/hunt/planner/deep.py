"""Plans a deep run, which injects one kind of fault: at successive crash points, repeatedly, or for longer."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.planner.costs import (
    CALM_S,
    LIGHT,
    USUAL_S,
    floor_to_tenths,
)
from crosswind.harness.hunt.planner.scenarios import scenario_mix
from crosswind.harness.hunt.planner.tally import (
    CRASH_POINT,
    Candidate,
    Tally,
    family_of,
)
from crosswind.harness.hunt.planner.weights import (
    FIVE_NODES,
    ONE_NODE,
    best_with_jitter,
    fault_weight,
    initial_weight,
)
from crosswind.harness.hunt.planner.workloads import (
    CLIENTS,
    choose_workloads,
)
from crosswind.harness.hunt.space import CALM
from crosswind.nemesis import does_of
from crosswind.reports.hunt.journal import (
    LONG_FAULTS,
    Mix,
)
from crosswind.reports.hunt.names import NO_FAULT

# The factor for a single node at crash points. One node restarts soonest, and no replica hides what it has lost.
ONE_NODE_AT_POINTS = 1.3
# A deep run counts as this fraction of a try for the same fault on other node counts, and for other faults at crash
# points.
KIN = 0.3
# (operations a second, clients). Without faults, only contention can show a bug.
CONTENTION = (300.0, 24)
CRASH_POINTS_S = 30.0
STRETCH = 3.0


def deep_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix:
    """Return a run that injects only the most promising fault."""
    requested = tally.requested_due_alone(candidates) or tally.requested_due(candidates)
    scores = {candidate: _depth_score(tally, *candidate) for candidate in requested or candidates}
    fault, nodes = best_with_jitter(rng, scores)
    if fault == NO_FAULT:
        return fault_free_mix(tally, rng, nodes)
    if tally.space.runs_alone(fault):
        return scenario_mix(tally, rng, fault, nodes)

    at_points = family_of(fault) == CRASH_POINT
    min_length_s = tally.space.alone[fault, nodes].length_s
    # A fault is important if its weight is above that of the fault "pause". The first deep run of such a fault
    # has only the best workload.
    has_high_weight = initial_weight(tally, fault) > does_of("pause").hunt_weight
    has_one_workload = has_high_weight and not tally.deep_runs[fault, nodes]

    # Long faults, which last STRETCH times as long as usual, are tried once, and after that in one of three runs
    # that allow them.
    may_be_long = not (at_points or has_one_workload or requested) and tally.costs.cost(fault, nodes) != LIGHT
    wants_long = may_be_long and (tally.is_due(LONG_FAULTS) or rng.choice((True, False, False)))
    has_time_for_long = STRETCH * min_length_s <= min(max_s, 2 * tally.costs.run_budget_s)
    stretch = STRETCH if wants_long and has_time_for_long else 1.0

    # Back to back, each fault starts as soon as the system serves again. That is the default. Long faults and
    # crash points follow an ordinary schedule instead, if the hunt has the time that such a schedule needs.
    prefers_schedule = stretch != 1 or at_points
    has_time_for_schedule = min_length_s <= max_s
    back_to_back = not (prefers_schedule and has_time_for_schedule)
    length_s = max(CALM_S, deep_length_s(tally, rng, fault, nodes, max_s, stretch))
    if not back_to_back:
        length_s = max(length_s, stretch * min_length_s)
    return Mix(
        workload=choose_workloads(tally, rng, [fault], nodes, max_workloads=1 if has_one_workload else 2),
        nemeses=(fault,),
        nodes=nodes,
        time_limit_s=length_s,
        rate=AUTO_RATE,
        concurrency=CLIENTS,
        back_to_back=back_to_back,
        stretch=stretch,
    )


def fault_free_mix(tally: Tally, rng: Random, nodes: int) -> Mix:
    rate, clients = CONTENTION
    workload = choose_workloads(tally, rng, CALM, nodes)
    return Mix(workload, CALM, nodes, time_limit_s=CALM_S, rate=rate, concurrency=clients)


def _depth_score(tally: Tally, fault: str, nodes: int) -> float:
    """Score how promising a run with only this fault is. Earlier such runs lower the score.

    Injections in runs that mix many faults count much less, since they test the fault only briefly.
    """
    family = family_of(fault)
    if nodes > 1:
        nodes_factor = FIVE_NODES if tally.space.is_optional(nodes) else 1.0
    elif family == CRASH_POINT and tally.space.system.has_replicas:
        nodes_factor = ONE_NODE_AT_POINTS
    else:
        nodes_factor = ONE_NODE
    # A family is this fault on any node count, except that all faults at crash points form one family together.
    own_runs = tally.deep_runs[fault, nodes]
    family_runs = sum(runs for (other, _), runs in tally.deep_runs.items() if family_of(other) == family)
    # Each run of the family counts as the fraction KIN of a try. The fault's own runs are among them, and get the
    # missing fraction too, so that they count in full.
    tries = (1 - KIN) * own_runs + KIN * family_runs
    return nodes_factor * fault_weight(tally, fault, nodes) / (1 + tries)


def deep_length_s(tally: Tally, rng: Random, fault: str, nodes: int, max_s: float, stretch: float) -> float:
    """Return the seconds of load of a deep run. Later runs may be longer, for bugs that need much data."""
    factor = rng.choice((1, 1, 2, 4)) if tally.deep_runs[fault, nodes] > 3 else 1
    if family_of(fault) == CRASH_POINT:
        wanted_s = factor * CRASH_POINTS_S
    else:
        wanted_s = min(tally.costs.run_budget_s, factor * USUAL_S)
        if nodes > 1:
            # Leave room for five faults, however slowly the system fails over.
            wanted_s = max(
                wanted_s, factor * stretch * 5 * max(tally.costs.turn_s(nodes), tally.costs.restart_s)
            )
    wanted_s = max(wanted_s, tally.costs.worthwhile_s / 2)
    return floor_to_tenths(min(max_s, 2 * tally.costs.run_budget_s, wanted_s))
