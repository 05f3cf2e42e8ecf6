"""Builds a hunt's coverage record (`Account`), which says what was tried and what was left out.

It lists every workload, kind of fault, pair of faults, node count, load variation, crash point and run.
A case counts as tried only if a judged run shows that it was tried. A run is judged if its `ending` is "yes" (passed)
or "no" (failed); `_UNJUDGED` describes the other endings.

A case that was left out has an `Effect` on the hunt's verdict: UNKNOWN keeps the hunt from passing, INCOMPLETE marks
a gap in its coverage, and NONE is no gap.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence, Set
from itertools import product

from crosswind.harness.hunt.space import ALL_PAIRS, LARGE_CLUSTER, Space
from crosswind.harness.hunt.stalls import is_about_data
from crosswind.nemesis.disk.crash_points.tally import FIRST_START
from crosswind.nemesis.pairs import Pair
from crosswind.reports.account import Account, Effect
from crosswind.reports.hunt.journal import SHAPE_FIELDS, Mix, Outcome
from crosswind.reports.hunt.names import NO_FAULT
from crosswind.reports.hunt.units import (
    COMBINATIONS,
    DELETES,
    FAILOVERS,
    FAULTS,
    KINDS_OF_RUN,
    NODES,
    PAIRS,
    POINTS,
    RUNS,
    SHAPES,
    WORKLOADS,
    cases_drawn,
    cases_tried,
    not_tested,
    points_of,
    ruled_out,
)

NOT_DRAWN = "not drawn yet"
_STEP_NOT_REACHED = "it did not reach one of its steps"
_UNJUDGED = {
    "unknown": "unknown",
    "vacuous": "vacuous",
    "excluded": "ended by an excluded finding",
    "dropped": "dropped",
    "cut": "cut short by the end of the hunt",
}


def account_of(space: Space, outcomes: Sequence[Outcome], why_too_large: str = "") -> Account:
    """Return the account of a hunt so far. why_too_large: why the machine does not hold five nodes, if it does not"""
    account = Account()
    _enter_choices(account, space, WORKLOADS, space.known_workloads, outcomes)
    _enter_choices(account, space, FAULTS, space.known_faults, outcomes)
    _enter_choices(account, space, NODES, [f"nodes={count}" for count in space.known_nodes], outcomes)
    if why_too_large and all(outcome.attempt.mix.nodes != LARGE_CLUSTER for outcome in outcomes):
        account.leave_out(NODES, f"nodes={LARGE_CLUSTER}", why_too_large)
    _enter_choices(account, space, SHAPES, list(SHAPE_FIELDS), outcomes)
    _enter_deletes(account, outcomes)
    _enter_pairs(account, space, outcomes)
    _enter_combinations(account, space, outcomes)
    _enter_points(account, outcomes)
    _enter_failover(account, outcomes)
    if any(outcome.attempt.mix.stale_reads for outcome in outcomes):
        account.leave_out(KINDS_OF_RUN, "stale reads under faults", "reads are stale even without a fault")
    _enter_runs(account, space, outcomes)
    return account


def _enter_choices(
    account: Account, space: Space, unit: str, all_cases: Sequence[str], outcomes: Sequence[Outcome]
) -> None:
    """Record for each case of one unit, such as each workload, that it was tried, or why it was left out."""
    # A resumed hunt may have tried cases that are no longer among `all_cases`.
    tried_cases = dict.fromkeys(case for outcome in outcomes for case in cases_tried(outcome)[unit])
    for case in tried_cases:
        account.tried(unit, case)

    impossible_cases = ruled_out(outcomes)
    untested_cases = not_tested(outcomes)
    for case in all_cases:
        if case in tried_cases:
            continue
        if case in impossible_cases:
            account.leave_out(unit, case, f"ruled out: {impossible_cases[case]}", Effect.NONE)
            continue
        endings = {outcome.ending for outcome in outcomes if case in cases_drawn(outcome)[unit]}
        if case in untested_cases:
            reason = f"not tested: {untested_cases[case]}"
        else:
            reason = space.why_not(case) or _why_untried(space, unit, case, endings, outcomes)
        # A hunt cannot pass without a case that the user named, unless a known finding has ended that case's runs.
        if space.is_asked(case) and "excluded" not in endings:
            account.leave_out(unit, case, f"asked for, but {reason}", Effect.UNKNOWN)
        else:
            effect = Effect.NONE if space.why_needless(case) else Effect.INCOMPLETE
            account.leave_out(unit, case, reason, effect)


def _why_untried(space: Space, unit: str, case: str, endings: Set[str], outcomes: Sequence[Outcome]) -> str:
    """Return why no run has tried a case that the hunt may choose. endings: those of the runs that had the case"""
    if endings <= {"cut"}:
        return "cut short" if endings else NOT_DRAWN
    if "excluded" in endings:
        return "its runs ended in excluded findings"
    if unit != FAULTS:
        return "no run passed or failed"
    if any(case in outcome.effective for outcome in outcomes):
        return "took effect only in runs that neither passed nor failed"
    if all(_had_no_turn(outcome, case) for outcome in outcomes if case in outcome.attempt.mix.nemeses):
        return "its runs ended before its turn"
    return _STEP_NOT_REACHED if case in space.scenarios else "no effect in a run that passed or failed"


def _had_no_turn(outcome: Outcome, fault: str) -> bool:
    was_reached = fault in (*outcome.effective, *outcome.unproven)
    return outcome.ending == "cut" or (
        outcome.is_judged and outcome.attempt.mix.takes_turns and not was_reached
    )


def _enter_pairs(account: Account, space: Space, outcomes: Sequence[Outcome]) -> None:
    """Record each ordered pair of faults in the account.

    A pair has variants, which differ in when the second fault begins and which node it hits. One variant whose effect
    is proven counts for the whole pair. But a variant that the user named must itself be proven.
    """
    proven_pairs: set[Pair] = set()
    begun_cases: set[str] = set()
    for outcome in outcomes:
        if outcome.is_judged:
            proven_pairs.update(filter(None, map(Pair.parse, outcome.pairs)))
        begun_pairs = filter(None, map(Pair.parse, (*outcome.pairs, *outcome.unproven_pairs)))
        begun_cases.update(map(_case_of, begun_pairs))

    def why_untried(pair: Pair) -> str:
        return "no proof in a run that passed or failed" if _case_of(pair) in begun_cases else NOT_DRAWN

    # All pairs are entered as left out first, and then the proven ones as tried.
    for pairs in space.pairs.values():
        for pair in pairs:
            account.leave_out(PAIRS, _case_of(pair), why_untried(pair))
    for name, reason in space.unwanted_pairs.items():
        account.leave_out(KINDS_OF_RUN if name == ALL_PAIRS else PAIRS, name, reason)
    for pair in sorted(proven_pairs):
        account.tried(PAIRS, _case_of(pair))

    for pair in space.asked_pairs:
        # If the user did not say which node the second fault hits (`on` is ""), a proof for any node is enough.
        if not any(pair in (proven, proven._replace(on="")) for proven in proven_pairs):
            reason = f"{pair} was asked for, but {why_untried(pair)}"
            account.leave_out(PAIRS, _case_of(pair), reason, Effect.UNKNOWN)


def _case_of(pair: Pair) -> str:
    return f"{pair.first} then {pair.second}"


def _enter_combinations(account: Account, space: Space, outcomes: Sequence[Outcome]) -> None:
    """Record in the coverage account how many combinations of workload, fault and node count were tried."""
    tried_combinations: set[tuple[str, str, int]] = set()
    for outcome in outcomes:
        if outcome.is_judged and outcome.reached == "load":
            mix = outcome.attempt.mix
            faults = list(outcome.faults_tried)
            if NO_FAULT in mix.nemeses:
                faults.append(NO_FAULT)
            tried_combinations.update(product(mix.workloads, faults, [mix.nodes]))

    tried_count = 0
    possible_count = 0
    impossible_count = 0
    # {the parts with which the system could not run, such as "bank with nodes=1": how many combinations have them}
    dropped_counts = Counter[str]()
    impossible_faults = ruled_out(outcomes)
    for workload, (fault, nodes) in product(space.workloads, space.alone):
        if fault in impossible_faults:
            impossible_count += 1
        elif (workload, fault, nodes) in tried_combinations:
            tried_count += 1
            possible_count += 1
        elif dropped_parts := space.why_dropped(Mix(workload, (fault,), nodes)):
            dropped_counts[dropped_parts] += 1
        else:
            possible_count += 1

    if possible_count:
        account.sampled(
            COMBINATIONS, "workload, fault and nodes", tried_count, possible_count, "a longer hunt tries more"
        )
    if impossible_count:
        account.leave_out(COMBINATIONS, "scenarios", "ruled out", Effect.NONE, size=impossible_count)
    for dropped_parts, count in dropped_counts.items():
        account.leave_out(COMBINATIONS, dropped_parts, space.left_out[dropped_parts], size=count)


def _enter_deletes(account: Account, outcomes: Sequence[Outcome]) -> None:
    """Record in the coverage account whether deletes were tested, for each workload that ran and supports them."""
    runs = [
        (outcome, workload, why_not) for outcome in outcomes for workload, why_not in outcome.deletes.items()
    ]
    tried_workloads = {workload for outcome, workload, why_not in runs if outcome.is_judged and not why_not}
    for _, workload, why_not in runs:
        if workload in tried_workloads:
            account.tried(DELETES, f"deletes of {workload}")
        else:
            account.leave_out(DELETES, f"deletes of {workload}", why_not or "no run passed or failed")


def _enter_points(account: Account, outcomes: Sequence[Outcome]) -> None:
    for row in points_of(outcomes):
        case = f'"{row["point"]}" during {row["phase"]}'
        if row["tried"]:
            account.tried(POINTS, case)
        elif row["phase"] == FIRST_START:
            account.leave_out(POINTS, case, "they come before any data")
        else:
            account.leave_out(POINTS, case, "no run that passed or failed has hit them")


def _enter_failover(account: Account, outcomes: Sequence[Outcome]) -> None:
    runs_with_leader = [outcome for outcome in outcomes if outcome.failovers is not None]
    if any(outcome.failovers and outcome.is_judged for outcome in runs_with_leader):
        account.tried(FAILOVERS, "failover")
    elif runs_with_leader:
        account.leave_out(FAILOVERS, "failover", "no other node became leader in a run that passed or failed")


def _enter_runs(account: Account, space: Space, outcomes: Sequence[Outcome]) -> None:
    """Record the runs in the coverage account.

    If some runs have an unknown verdict, the hunt can pass only if a greater number of runs passed under faults.
    The hunt never passes if the workload of any run broke, or if data stayed unreadable.
    """
    is_fault_free_hunt = space.options.nemeses == (NO_FAULT,)
    passed_count = sum(
        outcome.ending == "yes" and (is_fault_free_hunt or outcome.faults > 0) for outcome in outcomes
    )
    unknown_count = sum(outcome.ending == "unknown" and not outcome.doubted for outcome in outcomes)
    max_nodes_served = max(
        (outcome.attempt.mix.nodes for outcome in outcomes if outcome.reached == "load"), default=0
    )
    rechecks = {outcome.attempt.rechecks: outcome for outcome in outcomes}
    for outcome in outcomes:
        mix = outcome.attempt.mix
        case = f"run {outcome.attempt.number}"
        # "dropped" means that the system could not run this mix. The workload is not always to blame: the system may
        # simply need more nodes, or a system call that our faulty disks lack. We assume so if the system has never
        # served with this node count and kind of disk, although it has served in a cluster at least as large.
        # A class may also be written for fewer than the five nodes that the hunt has added by itself.
        may_be_unsupported = mix.nodes <= max_nodes_served or space.is_optional(mix.nodes)
        is_tolerated = outcome.ending == "dropped" and may_be_unsupported and not space.has_served(mix)
        broke = outcome.broke and not is_tolerated
        was_dropped_during_load = outcome.ending == "dropped" and outcome.reached == "load"
        culprit = "+".join(outcome.culprits) or mix.workload
        if outcome.is_judged:
            account.tried(RUNS, case)
        elif outcome.ending == "skipped":
            account.leave_out(RUNS, case, "its scenario cannot be played", Effect.NONE)
        elif outcome.blocks_pass and not broke:
            account.leave_out(RUNS, case, outcome.why, Effect.UNKNOWN)
        elif outcome.doubted:
            is_unresolved = _is_in_doubt(outcome, rechecks.get(outcome.attempt.number))
            account.leave_out(RUNS, case, outcome.why, Effect.UNKNOWN if is_unresolved else Effect.INCOMPLETE)
        elif broke or was_dropped_during_load:
            account.leave_out(RUNS, case, f"the workload {culprit} broke: {outcome.why}", Effect.UNKNOWN)
        elif outcome.ending == "unknown" and unknown_count >= passed_count:
            account.leave_out(
                RUNS, case, f"unknown, and only {passed_count} passed under faults", Effect.UNKNOWN
            )
        else:
            account.leave_out(RUNS, case, _UNJUDGED[outcome.ending])


def _is_in_doubt(outcome: Outcome, recheck: Outcome | None) -> bool:
    """Return whether a failure that the machine may have caused still keeps the hunt from passing.

    A recheck that passes clears a missed deadline. It does not clear a loss of data, because such a bug depends on
    the timing of a fault, and seldom shows twice in a row.
    """
    if outcome.suspect is None:
        return False
    if recheck is None:
        return True
    has_started_alone = outcome.reached == "start" and recheck.reached == "load"
    was_rechecked = recheck.is_judged or recheck.ending == "excluded" or has_started_alone
    return not was_rechecked or any(map(is_about_data, (outcome.suspect, *outcome.suspects)))
