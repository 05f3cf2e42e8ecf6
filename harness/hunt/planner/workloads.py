"""Chooses the workloads of a run whose faults are known."""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random

from crosswind.harness.hunt.planner.tally import (
    ASKED_TRIES,
    MOST_WORKLOADS,
    Tally,
)
from crosswind.harness.hunt.planner.weights import (
    FAILED_WORKLOAD,
    JITTER,
    best_with_jitter,
    fitting_group,
    initial_weight,
)
from crosswind.harness.hunt.space import CALM, has_keys
from crosswind.reports.hunt.journal import (
    Mix,
)
from crosswind.reports.hunt.names import Name
from crosswind.system.loading import is_own

# {a fault's need: factors of the workloads that suit it}. Lists and sets show each write that a crash has lost.
# A set overwrites nothing, so all of its files matter, and all of them must be handed over.
# Compaction removes what watches read. A wrong clock lets an old value win over a new one.
SUITED = {
    "kill": {"append": 2, "set": 2},
    "disk-files": {"set": 5},
    "members": {"set": 2},
    "maintenance": {"watch": 2},
    "clock": {"register": 2},
}
CLIENTS = 24
# A slow system is short of CPU. More clients would add only timeouts, and the cost of connecting again after each.
SLOW_CLIENTS = 12
# A workload's score halves after this many runs with any faults.
_RUNS_TO_HALVE_SCORE = 6


def workload_scores(tally: Tally, faults: Sequence[str], nodes: int) -> dict[str, float]:
    """Return {workload: score} for each workload that can run with these faults."""
    space = tally.space
    needs = {need for fault in faults for need in space.needs[fault, nodes]}
    factor_tables = [SUITED[need] for need in SUITED if need in needs]
    scores = {}
    for workload in space.workloads:
        if space.allows(Mix(workload, tuple(faults), nodes)):
            suitability = math.prod(factors.get(workload, 1) for factors in factor_tables)
            weight = initial_weight(tally, workload) * suitability
            # Earlier runs lower the score: much if they had these faults, and a little otherwise.
            runs_with_faults = sum(tally.combination_runs[workload, fault, nodes] for fault in faults)
            runs_per_fault = runs_with_faults / len(faults)
            all_runs = tally.uses[workload]
            scores[workload] = weight / (1 + runs_per_fault) / (1 + all_runs / _RUNS_TO_HALVE_SCORE)

    # A workload that fails without any fault would hide what the faults cause.
    for (name, workload, failed_nodes), times in tally.failures.items():
        if name.faults == CALM and failed_nodes == nodes and workload in scores:
            scores[workload] *= FAILED_WORKLOAD**times
    return scores


def choose_workloads(
    tally: Tally,
    rng: Random,
    faults: Sequence[str],
    nodes: int,
    max_workloads: int = MOST_WORKLOADS,
    preferred: Sequence[str] = (),
) -> str:
    """Choose the workloads of a run, and return their names joined by "+".

    Prefer the workloads in `preferred`, the best workload for the faults, and those that still have to be tried.
    """
    space = tally.space
    scores = workload_scores(tally, faults, nodes)
    best_workload = best_with_jitter(rng, scores)
    # This limit keeps out a workload that has failed without faults, whose score has fallen by FAILED_WORKLOAD.
    min_score = FAILED_WORKLOAD * 2 * max(scores.values())

    def rank(workload: str) -> tuple[bool, bool, bool, bool, float]:
        """Return a partly random sort key. The workload with the greatest key is chosen first."""
        is_due = tally.is_due(workload)
        # A user-defined workload cannot share a run, so it is chosen only if it ranks first.
        leads = workload == best_workload or (is_due and is_own(workload))
        jittered = scores[workload] * rng.uniform(1 - JITTER, 1 + JITTER)
        return workload in preferred, is_due and space.is_asked(workload), leads, is_due, jittered

    def fits(group: Sequence[str], other: str) -> bool:
        joint_mix = Mix("+".join([*group, other]), tuple(faults), nodes)
        return (
            len(group) < max_workloads
            and all(space.can_share(workload, other) for workload in group)
            and space.allows(joint_mix)
        )

    ranked_workloads = sorted(
        (workload for workload in scores if scores[workload] >= min_score or tally.is_due(workload)),
        key=rank,
        reverse=True,
    )
    # `fitting_group` halves the maximum size after each run without a verdict. It starts from 4 instead of 3, so
    # that the next sizes are 2 and 1. The group still never exceeds `max_workloads`, because `fits` checks that.
    group = fitting_group(tally, ranked_workloads, MOST_WORKLOADS + 1, fits)
    return with_transactions(tally, group, faults, nodes)


def with_transactions(
    tally: Tally, group: Sequence[str], faults: Sequence[str], nodes: int, *, has_hot_key: bool = False
) -> str:
    """Return the workloads in `group` joined by "+". A run with faults also gets a transactional workload.

    The reason is that only transactions over several keys commit on several nodes. If the group is full, the added
    workload replaces its last one. A workload is not added if it fails without faults, or if its runs keep ending
    without a verdict.

    has_hot_key: whether the run limits its workloads to a single key
    """
    space = tally.space
    if tuple(faults) == CALM:
        return "+".join(group)

    failing_workloads = {workload for name, workload, _ in tally.failures if name.faults == CALM}
    known_findings = map(Name.parse, space.options.exclude)
    # In the name of a finding without faults, `place` holds the workload.
    failing_workloads |= {name.place for name in known_findings if name.faults == CALM}
    for workload in space.transactional:
        if has_hot_key and has_keys(workload):
            continue  # On a hot key, this workload would have only one key.
        if workload in group:
            break  # The group already has the best transactional workload that is available.
        partners = group[: MOST_WORKLOADS - 1]
        joined_workloads = "+".join([*partners, workload])
        is_sound = workload not in failing_workloads and tally.inconclusive_runs[workload] < ASKED_TRIES
        if (
            is_sound
            and all(space.can_share(partner, workload) for partner in partners)
            and space.allows(Mix(joined_workloads, tuple(faults), nodes))
        ):
            return joined_workloads
    return "+".join(group)
