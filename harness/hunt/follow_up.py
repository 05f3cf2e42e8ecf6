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
from crosswind.reports.hunt.journal import BACKGROUND, MANY_KEYS, Attempt, Failure, Mix, Options, Purpose
from crosswind.reports.hunt.names import harms
from crosswind.system.loading import name_of
from crosswind.system.sql import variations

# SHRINKS: the most smaller runs that may pass, if the failure always comes back.
REPEATS = 3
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
# {a phase: what a crash point does to the node before it, to bring it there}
_BEFORE = {START: STOP, SHUTDOWN: STOP, RECOVERY: KILL}

Smaller = tuple[Mix, Sequence[Fault]]


def follow_up(
    options: Options, case: Case, number: int, others: Sequence[Case] = (), most_s: float = REPEAT_S
) -> Attempt | None:
    """Return the next run that repeats or shrinks a failure, or None if no more runs are needed.

    others: the hunt's other failures. most_s: the faults are repeated only within this time
    """
    mix = case.smallest.attempt.mix
    failure = case.failure
    plan = plan_of(options, mix)
    faults = faults_of(plan, failure)

    def attempt(purpose: Purpose, mix: Mix, kept: Sequence[Fault]) -> Attempt:
        if faults and not kept and MANY_KEYS not in mix.shapes:  # the load need only last until it showed
            mix = structs.replace(
                mix, time_limit_s=min(mix.time_limit_s, round(faults[-1][1].at_s + CALM_S, 1))
            )
        kept = _packed(kept) if purpose == "shrink" and mix.takes_turns else kept
        steps = in_order([step for fault in kept for step in fault])
        steps = sooner(steps) if purpose == "shrink" else steps
        wanted_s = min(REPEAT_S, REPEAT_SHARE * options.time_s) / (2 if purpose == "shrink" else 1)
        times = _times(plan, steps, min(wanted_s, most_s - CALM_S - mix.quiet_s))
        mix = mix_for(options, mix, repeated(steps, times, _gap_s(plan)))
        of = case.first.attempt.number
        return Attempt(
            number, mix, purpose, of, to_json(steps), times=times, about=failure_of(case.first).key
        )

    done = [it for it in case.follow_ups if it.ending != "cut"]
    shrinks = [it for it in done if it.attempt.purpose == "shrink"]
    in_vain = sum(not case.shows_in(it) for it in shrinks)
    came_back = sum(map(case.shows_in, done))
    # One guess comes before the first repeat if it may change the name.
    guesses = int(case.is_mixed or case.is_at_point)
    allowed = max(guesses, SHRINKS * came_back / max(1, came_back + case.repeats.count(False)))
    if in_vain < allowed and case.first.reached != "start":
        tried = [
            _conditions(it)
            for it in (attempt("shrink", mix, faults), *(shrink.attempt for shrink in shrinks))
        ]
        passed = [_conditions(shrink.attempt) for shrink in shrinks if shrink.ending == "yes"]
        for smaller in _smaller(plan, mix, faults, case, others, options.include):
            with contextlib.suppress(PlanError):  # the system may have a crash point's harm only at points
                candidate = attempt("shrink", *smaller)
                conditions = _conditions(candidate)
                if conditions not in tried and not any(conditions <= it for it in passed):
                    return candidate
    return attempt("repeat", mix, faults) if len(done) - len(shrinks) < REPEATS else None


def steps_of(plan: Plan, attempt: Attempt) -> Schedule | None:
    """Return an attempt's fault schedule with all repetitions, or None if the attempt uses random faults."""
    if attempt.schedule is None:
        return None
    return repeated(from_json(attempt.schedule, known=plan.faults()), attempt.times, _gap_s(plan))


def folded(failure: Failure, attempt: Attempt) -> Failure:
    """Return the failure with its schedule cut to the first repetition, if the run repeated its faults."""
    if attempt.times == 1 or not attempt.schedule:
        return failure
    size = stride(step["number"] for step in attempt.schedule)
    once = [step for step in failure.schedule if step["number"] < size]
    return structs.replace(failure, schedule=once, blamed=failure.blamed and failure.blamed % size)


def write_again(plan: Plan, schedule: list[dict[str, Any]], path: Path) -> None:
    """Write the schedule that applies a failure's faults again and again."""
    steps = from_json(schedule, known=plan.faults())
    write(repeated(steps, max(2, _times(plan, steps, AGAIN_S)), _gap_s(plan)), path)


def _times(plan: Plan, steps: Sequence[Step], within_s: float) -> int:
    """Return how often a schedule fits into a run of this length; at least once."""
    if not steps:
        return 1
    once_s = steps[-1].at_s - steps[0].at_s + _gap_s(plan)
    if plan.back_to_back:
        # The steps do not show a failover that a fault awaits within its inject, or that delays the next fault.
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
    # The time limit also bounds the writing of many keys.
    length_s = max(length_s, mix.time_limit_s if MANY_KEYS in mix.shapes else SHORTEST_RUN_S)
    shorter = structs.replace(
        mix,
        nemeses=nemeses,
        time_limit_s=length_s,
        back_to_back=mix.takes_turns and bool(steps),
        turns=(),
        stretch=1.0,
    )
    return structs.replace(fitted(shorter), time_limit_s=plan_of(options, fitted(shorter)).length_s)


def _packed(faults: Sequence[Fault]) -> list[Fault]:
    """Shorten the gaps between back-to-back faults. Each fault still waits until the system serves clients."""
    packed: list[Fault] = []
    early_s = 0.0
    for inject, heal in faults:
        is_second = packed and inject.follows and inject.follows.step == packed[-1][0].number
        if packed and not is_second:  # the halves of a pair move together
            early_s = max(0.0, inject.at_s - max(it.at_s for _, it in packed) - LONGEST_GAP_S)
        inject_s, heal_s = (round(step.at_s - early_s, 3) for step in (inject, heal))
        packed.append((replace(inject, at_s=inject_s), replace(heal, at_s=heal_s)))
    return packed


def _conditions(attempt: Attempt) -> set[object]:
    faults = {(step["number"], step["nemesis"]) for step in attempt.schedule or ()}
    return {*attempt.mix.workloads, *attempt.mix.shapes, *attempt.mix.variations, *faults}


def _smaller(
    plan: Plan, mix: Mix, faults: Sequence[Fault], case: Case, others: Sequence[Case], included: Sequence[str]
) -> Iterator[Smaller]:
    """Yield simpler versions of a failing run, each as (mix, faults).

    Versions with fewer kinds of fault or without the crash point come first, since they decide the finding's name.
    """
    failure = case.failure
    likeliest = [fault for fault in faults if fault[0].number == failure.blamed]
    kinds = list(dict.fromkeys(inject.word for inject, _ in (*likeliest, *reversed(faults))))
    # A kind that came before more failures with this symptom is the likelier cause.
    alike = [it.failure.name.faults for it in others if it.failure.name.symptom == failure.name.symptom]
    kinds.sort(key=lambda word: -sum(harms([word])[0] in names for names in alike))
    # The likeliest of all is one that the user has added, since that is what they doubt.
    added = harms(map(name_of, included))
    kinds.sort(key=lambda word: harms([word])[0] not in added)

    def only(words: Sequence[str]) -> list[Fault]:
        return [fault for fault in faults if fault[0].word in words]

    narrow = structs.replace(mix, workload=failure.workload) if failure.workload in mix.workloads else mix
    if mix.background_maintenance:
        yield narrow.without(BACKGROUND), faults
    if case.is_at_point:
        yield narrow, [_off_point(plan, fault, early=False) for fault in only(kinds[:1])]
    # In a run of pairs, the last one is the likeliest cause. Once it is alone, its halves are tried below.
    halves = [{it.follows.step, it.number} for it, _ in reversed(faults) if it.follows]
    alone = [(narrow, [fault for fault in faults if fault[0].number in numbers]) for numbers in halves]
    yield from alone[:1]
    yield narrow, only(kinds[:1])
    yield from alone[1:2]
    yield narrow, []
    for chosen in ([], *_halving(mix.variations)) if mix.variations else ():
        yield structs.replace(narrow, sql_variations=variations.joined(chosen)), faults
    if case.is_at_point:
        yield from ((mix, [_off_point(plan, it, early=early) for it in faults]) for early in (False, True))
    for fewer in _halving(kinds):
        yield mix, only(fewer)
    for workloads in [[failure.workload]] if narrow is not mix else _halving(mix.workloads):
        yield structs.replace(mix, workload="+".join(workloads)), faults
    for shape in mix.shapes:
        yield mix.without(shape), faults
    yield mix, []
    yield mix, likeliest
    yield from alone[2:]
    pieces = 2
    while pieces < 2 * len(faults):
        yield from ((mix, fewer_faults) for fewer_faults in without_a_piece(faults, pieces))
        pieces *= 2


def _halving(words: Sequence[str]) -> Iterator[list[str]]:
    """Yield copies of the list with one half removed, then with one quarter removed, and so on.

    For each size, parts are removed from the end first, so the first items are kept longest.
    """
    size = len(words) // 2
    while size:
        for end in range(len(words), 0, -size):
            yield [*words[: max(0, end - size)], *words[end:]]
        size //= 2


def _off_point(plan: Plan, fault: Fault, *, early: bool) -> Fault:
    """Convert a fault at a crash point into an ordinary fault with the same effect, not tied to any disk call.

    early: use the effect that the fault has before the crash point is reached, if it has such an effect
    """
    inject, heal = fault
    given = inject.options
    if "point" not in given or not given.get("harm"):
        return fault
    roles = plan.subject.roles(plan)
    among = [node for node, role in roles.items() if inject.aim in ("", node, role)]
    first = next((at for at, node in enumerate(among) if node in given["nodes"].split()), 0)
    nemesis, target, options = {
        KILL: ("kill", inject.target, {"lose_unsynced": False}),
        POWER: ("power-off", inject.target, {"torn": given["torn"]}),
        STOP: ("stop", "one", {}),
        STALL: ("disk", "slow", {"of": "one", "times": 1000}),
        ERROR: ("disk", "errors", {"of": "one", "times": 1}),
    }[_BEFORE.get(given["phase"], given["harm"]) if early else given["harm"]]
    plain = replace(
        inject,
        nemesis=nemesis,
        target=target,
        options={"pick": round((first + 0.5) / len(among), 3), **options},
    )
    return plain, replace(plain, at_s=heal.at_s, action="heal")
