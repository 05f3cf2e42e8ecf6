"""Chooses the runs that repeat and shrink a finding. Real runs are slow, so the likeliest cause is tried first.

Shrinking makes progress only when the failure recurs, so failures that recur more often get more runs.
A failure that depends on the timing of a fault seldom recurs at once, so each run injects its faults many times.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from msgspec import structs

from crosswind.harness.adapters.system import USUAL_FAILOVER_S
from crosswind.harness.errors import PlanError
from crosswind.harness.hunt.space import fitted, plan_of
from crosswind.harness.planning.plan import Plan
from crosswind.harness.search.shrink import CALM_S, Fault, sooner, without_a_piece
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.disk.crash_points.choice import ERROR, KILL, POWER, STALL
from crosswind.nemesis.disk.crash_points.tally import RECOVERY, SHUTDOWN, START
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import Schedule, from_json, in_order, repeated, stride, to_json, write
from crosswind.reports.hunt.groups import Case, failure_of
from crosswind.reports.hunt.journal import (
    BACKGROUND,
    MANY_KEYS,
    Attempt,
    Failure,
    Mix,
    Options,
    Outcome,
    Purpose,
)
from crosswind.reports.hunt.names import harms
from crosswind.system.loading import name_of
from crosswind.system.sql import variations

# How often a hunt repeats a failure.
REPEATS = 3
# The maximum number of smaller runs that may pass, if the failure always comes back.
SHRINKS = 16
SHORTEST_RUN_S = 3.0
# The time between two faults that take turns, when those between them are gone.
LONGEST_GAP_S = 2.0
# The faults of a repeat fill so many seconds, but at most this share of the hunt. A smaller run gets half of that.
REPEAT_S = 40.0
REPEAT_SHARE = 0.2
# The schedule in a failing run's directory that its printed line uses, and how long that is.
AGAIN = "again.json"
AGAIN_S = 60.0
STOP = "stop"
# {a phase: what a crash point first does to the node, to bring it into that phase}
_FAULT_BEFORE_PHASE = {START: STOP, SHUTDOWN: STOP, RECOVERY: KILL}

Smaller = tuple[Mix, Sequence[Fault]]


def follow_up(
    options: Options, case: Case, number: int, others: Sequence[Case] = (), most_s: float = REPEAT_S
) -> Attempt | None:
    """Return the next run that repeats or shrinks a failure, or None if no more runs are needed.

    number: the number that the new run gets
    others: the hunt's other failures
    most_s: the faults are repeated only within this time
    """
    mix = case.smallest.attempt.mix
    failure = case.failure
    plan = plan_of(options, mix)
    faults = faults_of(plan, failure)

    def attempt(purpose: Purpose, mix: Mix, kept_faults: Sequence[Fault]) -> Attempt:
        """Build a run that injects `kept_faults`, a part of the failure's faults, as often as its time allows."""
        is_shrink = purpose == "shrink"
        if faults and not kept_faults and MANY_KEYS not in mix.shapes:
            # This run drops all faults. Its load needs to last only as long as the failure's schedule did.
            _, last_heal = faults[-1]
            shown_by_s = round(last_heal.at_s + CALM_S, 1)
            mix = structs.replace(mix, time_limit_s=min(mix.time_limit_s, shown_by_s))
        if is_shrink and mix.takes_turns:
            kept_faults = _packed(kept_faults)
        steps = in_order([step for fault in kept_faults for step in fault])
        wanted_s = min(REPEAT_S, REPEAT_SHARE * options.time_s)
        if is_shrink:
            # A smaller run starts its faults at once, and gets half of the time.
            steps = sooner(steps)
            wanted_s /= 2

        # Besides its faults, the run needs CALM_S without faults at its end, and its quiet time.
        available_s = most_s - CALM_S - mix.quiet_s
        times = _repetitions(plan, steps, min(wanted_s, available_s))
        mix = mix_for(options, mix, repeated(steps, times, _gap_s(plan)))
        first_run = case.first.attempt.number
        return Attempt(
            number, mix, purpose, first_run, to_json(steps), times=times, about=failure_of(case.first).key
        )

    finished_runs = [outcome for outcome in case.follow_ups if outcome.ending != "cut"]
    if plan.ends_with_proof and faults:
        # One scenario cannot be shrunk, and needs a new cluster each time.
        repeat = Attempt(number, mix, "repeat", case.first.attempt.number, about=failure_of(case.first).key)
        return repeat if len(finished_runs) < REPEATS else None

    shrinks = [outcome for outcome in finished_runs if outcome.attempt.purpose == "shrink"]
    if _may_shrink(case, finished_runs, shrinks):
        # Take the first simpler version that is new. The failing run itself counts as tried. A version is also skipped
        # if it is only a part of a run that has passed, since it would most likely pass too.
        tried_conditions = [_conditions(attempt("shrink", mix, faults))]
        tried_conditions += [_conditions(shrink.attempt) for shrink in shrinks]
        passed_conditions = [_conditions(shrink.attempt) for shrink in shrinks if shrink.ending == "yes"]
        for simpler_mix, simpler_faults in _simpler_versions(
            plan, mix, faults, case, others, options.include
        ):
            # A version may replace a crash point with an ordinary fault that the system does not support. Planning it
            # then raises PlanError, and the version is skipped.
            with contextlib.suppress(PlanError):
                candidate = attempt("shrink", simpler_mix, simpler_faults)
                conditions = _conditions(candidate)
                is_part_of_a_pass = any(conditions <= passed for passed in passed_conditions)
                if conditions not in tried_conditions and not is_part_of_a_pass:
                    return candidate

    repeats = len(finished_runs) - len(shrinks)
    return attempt("repeat", mix, faults) if repeats < REPEATS else None


def shortened(options: Options, attempt: Attempt, max_s: float) -> Attempt:
    """Return a repeat without as many of its first faults as it must lose to fit into `max_s`.

    The last faults stay, because the failure showed after them. The attempt is returned as it is if that does not help.
    """
    load_s = max_s - attempt.mix.quiet_s
    if attempt.purpose != "repeat" or not attempt.schedule or attempt.mix.time_limit_s <= load_s:
        return attempt
    faults = pairs(from_json(attempt.schedule, known=plan_of(options, attempt.mix).faults()))
    for first in range(len(faults)):
        steps = sooner(in_order([step for fault in faults[first:] for step in fault]))
        mix = mix_for(options, attempt.mix, steps)
        if mix.time_limit_s <= load_s:
            return structs.replace(attempt, mix=mix, schedule=to_json(steps), times=1)
    return attempt


def _may_shrink(case: Case, finished_runs: Sequence[Outcome], shrinks: Sequence[Outcome]) -> bool:
    """Tell whether a failure gets another smaller run. The more often it has recurred, the more of them may pass."""
    shrinks_without_failure = sum(not case.shows_in(outcome) for outcome in shrinks)
    recurrences = sum(map(case.shows_in, finished_runs))
    budget = SHRINKS * recurrences / max(1, recurrences + case.repeats.count(False))
    if case.is_mixed or case.is_at_point:
        # The finding's name has several faults or a crash point, and a smaller run may simplify that name. So one
        # smaller run is allowed even before the failure has recurred.
        budget = max(1, budget)
    return shrinks_without_failure < budget and case.first.reached != "start"


def steps_of(plan: Plan, attempt: Attempt) -> Schedule | None:
    """Return an attempt's fault schedule with all repetitions, or None if the attempt uses random faults."""
    if attempt.schedule is None:
        return None
    return repeated(from_json(attempt.schedule, known=plan.faults()), attempt.times, _gap_s(plan))


def folded(failure: Failure, attempt: Attempt) -> Failure:
    """Return the failure with its schedule cut to the first repetition, if the run repeated its faults."""
    if attempt.times == 1 or not attempt.schedule:
        return failure
    numbers_per_repetition = stride(step["number"] for step in attempt.schedule)
    first_repetition = [step for step in failure.schedule if step["number"] < numbers_per_repetition]
    return structs.replace(
        failure, schedule=first_repetition, blamed=failure.blamed and failure.blamed % numbers_per_repetition
    )


def write_again(plan: Plan, schedule: list[dict[str, Any]], path: Path) -> None:
    """Write the schedule that applies a failure's faults again and again."""
    steps = from_json(schedule, known=plan.faults())
    write(repeated(steps, max(2, _repetitions(plan, steps, AGAIN_S)), _gap_s(plan)), path)


def _repetitions(plan: Plan, steps: Sequence[Step], within_s: float) -> int:
    """Return how often a schedule fits into a run of this length; at least once."""
    if not steps:
        return 1
    once_s = steps[-1].at_s - steps[0].at_s + _gap_s(plan)
    if plan.back_to_back:
        # Back to back, each fault may wait for a failover, which the times of its two steps do not show.
        once_s = max(once_s, len(steps) / 2 * USUAL_FAILOVER_S * plan.subject.pace)
    return 1 + max(0, int((within_s - steps[-1].at_s) / once_s))


def _gap_s(plan: Plan) -> float:
    """Return the seconds between two repetitions. Back-to-back faults also wait until the system serves clients."""
    return LONGEST_GAP_S * (0.5 if plan.back_to_back else plan.subject.pace)


def faults_of(plan: Plan, failure: Failure) -> list[Fault]:
    return pairs(from_json(failure.schedule, known=plan.faults()))


def mix_for(options: Options, mix: Mix, steps: Sequence[Step]) -> Mix:
    """Return a copy of `mix` with only the faults and the run time that `steps` need. Raises PlanError."""
    nemeses = plan_of(options, fitted(mix)).nemeses_of(steps)
    length_s = round(steps[-1].at_s + CALM_S, 1) if steps else mix.time_limit_s
    # A run with many keys keeps its time limit, because that limit also bounds the time for writing the keys.
    length_s = max(length_s, mix.time_limit_s if MANY_KEYS in mix.shapes else SHORTEST_RUN_S)
    shorter = structs.replace(
        mix,
        nemeses=nemeses,
        time_limit_s=length_s,
        back_to_back=mix.takes_turns and bool(steps),
        turns=(),
        stretch=1.0,
        test="",
        not_given=(),
    )
    # Take the final length from the plan, which may need more time than `length_s`.
    return structs.replace(fitted(shorter), time_limit_s=plan_of(options, fitted(shorter)).length_s)


def _packed(faults: Sequence[Fault]) -> list[Fault]:
    """Shorten the gaps between back-to-back faults. Each fault still waits until the system serves clients."""
    packed: list[Fault] = []
    shift_s = 0.0
    for inject, heal in faults:
        if packed:
            previous_inject, _ = packed[-1]
            is_second_of_pair = inject.follows and inject.follows.step == previous_inject.number
            # The second fault of a pair keeps the shift of the first, so that the two move together. Any other fault
            # moves so far that it begins at most LONGEST_GAP_S after the last heal.
            if not is_second_of_pair:
                last_heal_s = max(earlier_heal.at_s for _, earlier_heal in packed)
                shift_s = max(0.0, inject.at_s - last_heal_s - LONGEST_GAP_S)
        inject_s = round(inject.at_s - shift_s, 3)
        heal_s = round(heal.at_s - shift_s, 3)
        packed.append((replace(inject, at_s=inject_s), replace(heal, at_s=heal_s)))
    return packed


def _conditions(attempt: Attempt) -> set[object]:
    """Return all that an attempt consists of, as a set. A simpler attempt has a subset."""
    faults = {(step["number"], step["nemesis"]) for step in attempt.schedule or ()}
    return {*attempt.mix.workloads, *attempt.mix.shapes, *attempt.mix.variations, *faults}


def _simpler_versions(
    plan: Plan, mix: Mix, faults: Sequence[Fault], case: Case, others: Sequence[Case], included: Sequence[str]
) -> Iterator[Smaller]:
    """Yield simpler versions of a failing run, each as (mix, faults).

    Versions with fewer kinds of fault or without the crash point come first, since they decide the finding's name.

    others:   the hunt's other failures, which hint at the likeliest kind of fault
    included: the workloads and faults that the user added with --include
    """
    failure = case.failure
    blamed_faults = [(inject, heal) for inject, heal in faults if inject.number == failure.blamed]
    # Among equally suspicious kinds, the blamed fault goes first, and then the latest.
    kinds = _kinds_by_suspicion(failure, [*blamed_faults, *reversed(faults)], others, included)
    likeliest_kind = kinds[:1]

    def of_kinds(wanted_kinds: Sequence[str]) -> list[Fault]:
        return [(inject, heal) for inject, heal in faults if inject.word in wanted_kinds]

    # First try bold guesses, with only the workload that showed the failure.
    knows_workload = failure.workload in mix.workloads
    narrow_mix = structs.replace(mix, workload=failure.workload) if knows_workload else mix
    if mix.background_maintenance:
        yield narrow_mix.without(BACKGROUND), faults
    if case.is_at_point:
        ordinary_faults = [
            _without_crash_point(plan, fault, early=False) for fault in of_kinds(likeliest_kind)
        ]
        yield narrow_mix, ordinary_faults
    # In a run of pairs, the last pair is the likeliest cause. So the guesses are: the last pair, the likeliest kind of
    # fault, the pair before the last, and no fault at all. The other pairs are tried near the end.
    single_pairs = [(narrow_mix, pair) for pair in _pairs_latest_first(faults)]
    yield from single_pairs[:1]
    yield narrow_mix, of_kinds(likeliest_kind)
    yield from single_pairs[1:2]
    yield narrow_mix, []
    if mix.variations:
        for fewer_variations in ([], *_halving(mix.variations)):
            yield structs.replace(narrow_mix, sql_variations=variations.joined(fewer_variations)), faults

    # Then remove one thing at a time from the original run.
    if case.is_at_point:
        for early in (False, True):
            yield mix, [_without_crash_point(plan, fault, early=early) for fault in faults]
    for fewer_kinds in _halving(kinds):
        yield mix, of_kinds(fewer_kinds)
    if knows_workload:
        yield narrow_mix, faults
    else:
        for fewer_workloads in _halving(mix.workloads):
            yield structs.replace(mix, workload="+".join(fewer_workloads)), faults
    for shape in mix.shapes:
        yield mix.without(shape), faults
    yield mix, []
    yield mix, blamed_faults
    yield from single_pairs[2:]

    # Last, remove ever smaller pieces of the schedule.
    pieces = 2
    while pieces < 2 * len(faults):
        yield from ((mix, fewer_faults) for fewer_faults in without_a_piece(faults, pieces))
        pieces *= 2


def _kinds_by_suspicion(
    failure: Failure, faults: Sequence[Fault], others: Sequence[Case], included: Sequence[str]
) -> list[str]:
    """Return the kinds of these faults, the likeliest cause of the failure first. Ties keep the given order."""
    kinds = list(dict.fromkeys(inject.word for inject, _ in faults))
    # A kind that came before more failures with this symptom is the likelier cause.
    similar_names = [
        other.failure.name for other in others if other.failure.name.symptom == failure.name.symptom
    ]
    kinds.sort(key=lambda kind: -sum(harms([kind])[0] in name.faults for name in similar_names))
    # The likeliest of all is one that the user has added, since that is what they suspect.
    included_faults = harms(map(name_of, included))
    kinds.sort(key=lambda kind: harms([kind])[0] not in included_faults)
    return kinds


def _pairs_latest_first(faults: Sequence[Fault]) -> Iterator[list[Fault]]:
    """Yield each fault that follows another one, together with that other fault."""
    for second, _ in reversed(faults):
        if second.follows:
            numbers = {second.follows.step, second.number}
            yield [(inject, heal) for inject, heal in faults if inject.number in numbers]


def _halving(items: Sequence[str]) -> Iterator[list[str]]:
    """Yield copies of the list with one half removed, then with one quarter removed, and so on.

    For each size, parts are removed from the end first, so the first items are kept longest.
    """
    size = len(items) // 2
    while size:
        for end in range(len(items), 0, -size):
            yield [*items[: max(0, end - size)], *items[end:]]
        size //= 2


def _without_crash_point(plan: Plan, fault: Fault, *, early: bool) -> Fault:
    """Convert a fault at a crash point into an ordinary fault on the same node, which waits for no disk call.

    Shrinking uses the result to test whether the crash point matters. The ordinary fault does what was done at the
    crash point, such as a kill or a disk error. The option "harm" names that kind of crash. A fault without a crash
    point, or whose kind of crash was never chosen, is returned unchanged.

    early: some crash points need a first fault that brings the node into their phase. For example, a crash point
           during recovery first kills the node. If True, convert that first fault instead, where there is one
    """
    inject, heal = fault
    point_options = inject.options
    if "point" not in point_options or not point_options.get("harm"):
        return fault

    # Find the node that the crash point hit, among those the fault aims at. `aim` is a node, a role, or "" for all.
    roles = plan.subject.roles(plan)
    nodes = [node for node, role in roles.items() if inject.aim in ("", node, role)]
    hit_nodes = point_options["nodes"].split()
    hit_index = next((index for index, node in enumerate(nodes) if node in hit_nodes), 0)

    effect = point_options["harm"]
    if early:
        effect = _FAULT_BEFORE_PHASE.get(point_options["phase"], effect)
    # {effect: (nemesis, target, options)}. For a disk fault, "of": "one" chooses the node by `pick`, and not by who
    # leads. "times" is the factor by which a slow disk is slower; disk errors ignore it.
    ordinary_faults: dict[str, tuple[str, str, dict[str, Any]]] = {
        KILL: ("kill", inject.target, {"lose_unsynced": False}),
        POWER: ("power-off", inject.target, {"torn": point_options["torn"]}),
        STOP: ("stop", "one", {}),
        STALL: ("disk", "slow", {"of": "one", "times": 1000}),
        ERROR: ("disk", "errors", {"of": "one", "times": 1}),
    }
    nemesis, target, options = ordinary_faults[effect]
    # The option `pick` selects a node by a fraction from 0 to 1, of which each node has an equal range. Take the middle
    # of the hit node's range. For example, 0.5 selects the second of three nodes.
    pick = round((hit_index + 0.5) / len(nodes), 3)
    ordinary_inject = replace(inject, nemesis=nemesis, target=target, options={"pick": pick, **options})
    return ordinary_inject, replace(ordinary_inject, at_s=heal.at_s, action="heal")
