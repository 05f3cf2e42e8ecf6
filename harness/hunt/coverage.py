"""Builds a hunt's coverage record (`Account`), which says what was tried and what was left out.

It lists every workload, kind of fault, pair of faults, node count, load variation, crash point and run.
A case counts as tried only if a judged run shows that it was tried.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import product

from crosswind.harness.hunt.space import ALL_PAIRS, Space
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
    points_of,
)

NOT_DRAWN = "not drawn yet"
_UNJUDGED = {
    "unknown": "unknown",
    "vacuous": "vacuous",
    "excluded": "ended by an excluded finding",
    "dropped": "dropped",
    "cut": "cut short by the end of the hunt",
}


def account_of(space: Space, outcomes: Sequence[Outcome]) -> Account:
    """Return the account of a hunt so far."""
    account = Account()
    _enter_choices(account, space, WORKLOADS, space.known_workloads, outcomes)
    _enter_choices(account, space, FAULTS, space.known_faults, outcomes)
    _enter_choices(account, space, NODES, [f"nodes={count}" for count in space.known_nodes], outcomes)
    _enter_choices(account, space, SHAPES, list(SHAPE_FIELDS), outcomes)
    _enter_deletes(account, outcomes)
    _enter_pairs(account, space, outcomes)
    _enter_combinations(account, space, outcomes)
    _enter_points(account, outcomes)
    _enter_failover(account, outcomes)
    _enter_runs(account, space, outcomes)
    return account


def _enter_choices(
    account: Account, space: Space, unit: str, known: Sequence[str], outcomes: Sequence[Outcome]
) -> None:
    tried = {case: None for it in outcomes for case in cases_tried(it)[unit]}
    for case in tried:  # a resumed hunt may have tried more than it now knows of
        account.tried(unit, case)
    for case in known:
        if case in tried:
            continue
        endings = {outcome.ending for outcome in outcomes if case in cases_drawn(outcome)[unit]} - {"cut"}
        if not endings:
            reason = NOT_DRAWN if all(case not in cases_drawn(it)[unit] for it in outcomes) else "cut short"
        elif "excluded" in endings:
            reason = "its runs ended in excluded findings"
        elif unit == FAULTS and any(case in outcome.effective for outcome in outcomes):
            reason = "took effect only in runs that neither passed nor failed"
        elif unit == FAULTS and all(
            _had_no_turn(outcome, case) for outcome in outcomes if case in outcome.attempt.mix.nemeses
        ):
            reason = "its runs ended before its turn"
        else:
            reason = (
                "no effect in a run that passed or failed" if unit == FAULTS else "no run passed or failed"
            )
        reason = space.why_not(case) or reason
        if space.is_asked(case) and "excluded" not in endings:
            account.leave_out(unit, case, f"asked for, but {reason}", Effect.UNKNOWN)
        else:
            account.leave_out(
                unit, case, reason, Effect.NONE if space.why_needless(case) else Effect.INCOMPLETE
            )


def _had_no_turn(outcome: Outcome, fault: str) -> bool:
    was_reached = fault in (*outcome.effective, *outcome.unproven)
    return outcome.ending == "cut" or (
        outcome.is_judged and outcome.attempt.mix.takes_turns and not was_reached
    )


def _enter_pairs(account: Account, space: Space, outcomes: Sequence[Outcome]) -> None:
    """Record each ordered pair of faults in the account.

    One proven variant counts for the whole pair. But a variant that the user named must itself be proven.
    """
    proven = {
        it for outcome in outcomes if outcome.is_judged for it in filter(None, map(Pair.parse, outcome.pairs))
    }
    begun = (it for outcome in outcomes for it in (*outcome.pairs, *outcome.unproven_pairs))
    reasons = {
        it[:2]: "no proof in a run that passed or failed" for it in filter(None, map(Pair.parse, begun))
    }
    for pair in (it for ways in space.pairs.values() for it in ways):
        account.leave_out(PAIRS, f"{pair.first} then {pair.second}", reasons.get(pair[:2], NOT_DRAWN))
    for word, why in space.unwanted_pairs.items():
        account.leave_out(KINDS_OF_RUN if word == ALL_PAIRS else PAIRS, word, why)
    for pair in sorted(proven):
        account.tried(PAIRS, f"{pair.first} then {pair.second}")
    for pair in space.asked_pairs:
        if not any(pair in (it, it._replace(on="")) for it in proven):
            reason = f"{pair} was asked for, but {reasons.get(pair[:2], NOT_DRAWN)}"
            account.leave_out(PAIRS, f"{pair.first} then {pair.second}", reason, Effect.UNKNOWN)


def _enter_combinations(account: Account, space: Space, outcomes: Sequence[Outcome]) -> None:
    """Record in the coverage account how many combinations of workload, fault and node count were tried."""
    tried = {
        (workload, (fault, outcome.attempt.mix.nodes))
        for outcome in outcomes
        if outcome.is_judged and outcome.reached == "load"
        for workload in outcome.attempt.mix.workloads
        for fault in (*outcome.faults_tried, *{NO_FAULT} & set(outcome.attempt.mix.nemeses))
    }
    sizes = Counter[str]()
    done = 0
    for workload, (fault, nodes) in product(space.workloads, space.alone):
        is_tried = (workload, (fault, nodes)) in tried
        done += is_tried
        sizes["" if is_tried else space.why_dropped(Mix(workload, (fault,), nodes))] += 1
    if size := sizes.pop("", 0):
        account.sampled(COMBINATIONS, "workload, fault and nodes", done, size, "a longer hunt tries more")
    for dropped, size in sizes.items():
        account.leave_out(COMBINATIONS, dropped, space.left_out[dropped], size=size)


def _enter_deletes(account: Account, outcomes: Sequence[Outcome]) -> None:
    """Record in the coverage account whether deletes were tested, for each workload that ran and supports them."""
    runs = [(outcome, workload, why) for outcome in outcomes for workload, why in outcome.deletes.items()]
    tried = {workload for it, workload, why in runs if it.is_judged and not why}
    for _, workload, why in runs:
        if workload in tried:
            account.tried(DELETES, f"deletes of {workload}")
        else:
            account.leave_out(DELETES, f"deletes of {workload}", why or "no run passed or failed")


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
    led = [outcome for outcome in outcomes if outcome.failovers is not None]
    if any(it.failovers and it.is_judged for it in led):
        account.tried(FAILOVERS, "failover")
    elif led:
        account.leave_out(FAILOVERS, "failover", "no other node became leader in a run that passed or failed")


def _enter_runs(account: Account, space: Space, outcomes: Sequence[Outcome]) -> None:
    """Record the runs in the coverage account.

    If some runs have an unknown verdict, the hunt can pass only if a greater number of runs passed under faults.
    The hunt never passes if the workload of any run broke.
    """
    calm = space.options.nemeses == (NO_FAULT,)
    passed = sum(it.ending == "yes" and (calm or it.faults > 0) for it in outcomes)
    unknown = sum(it.ending == "unknown" and not it.doubted for it in outcomes)
    most_served = max((it.attempt.mix.nodes for it in outcomes if it.reached == "load"), default=0)
    rechecked = {it.attempt.rechecks for it in outcomes if it.is_judged or it.ending == "excluded"}
    for outcome in outcomes:
        mix = outcome.attempt.mix
        case = f"run {outcome.attempt.number}"
        # The system may need more nodes, or a call that our disks lack.
        is_excused = outcome.ending == "dropped" and mix.nodes <= most_served and not space.has_served(mix)
        broke = outcome.broke and not is_excused
        culprit = "+".join(outcome.culprits) or mix.workload
        if outcome.is_judged:
            account.tried(RUNS, case)
        elif outcome.doubted:
            is_open = outcome.suspect is not None and outcome.attempt.number not in rechecked
            account.leave_out(RUNS, case, outcome.why, Effect.UNKNOWN if is_open else Effect.INCOMPLETE)
        elif broke or (outcome.ending, outcome.reached) == ("dropped", "load"):
            account.leave_out(RUNS, case, f"the workload {culprit} broke: {outcome.why}", Effect.UNKNOWN)
        elif outcome.ending == "unknown" and unknown >= passed:
            account.leave_out(RUNS, case, f"unknown, and only {passed} passed under faults", Effect.UNKNOWN)
        else:
            account.leave_out(RUNS, case, _UNJUDGED[outcome.ending])
