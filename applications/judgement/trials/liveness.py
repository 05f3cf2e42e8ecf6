"""Checks that the application still works after a fault."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from crosswind.applications.judgement.actions import Answer
from crosswind.applications.judgement.comparing.findings import clause, rows_of
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.experiments import Pause, Run, Send
from crosswind.applications.judgement.learning.controls import plain_run, symptom_of, wears_out
from crosswind.applications.judgement.learning.recovery import take
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Cured, Step, Steps
from crosswind.applications.judgement.rules.alive import not_alive
from crosswind.applications.judgement.trials.settling import wait_for_end
from crosswind.applications.results.finding import Finding
from crosswind.applications.results.result import Point
from crosswind.applications.stores import Difference

# A fault ends one connection, and a restart all of a pool. An application is broken if more runs fail.
_FEW_FAILURES = 3
MAX_FAILURES = 20
# A pool hands out its connections in turn, so a dead one shows only after some runs.
POOL_SIZE = 10


@dataclass(frozen=True, slots=True)
class Health:
    """The result of the check. symptom: a failure that needs no fault, as that of a token which has expired"""

    finding: Finding | None = None
    notes: tuple[str, ...] = ()
    symptom: str = ""


@dataclass(frozen=True, slots=True)
class _Failure:
    """A run without a fault that did not work. is_prompt: whether that showed without any waiting"""

    run: Run
    description: str
    differences: Sequence[Difference] = ()
    is_prompt: bool = True


def check_life(expected: Expected, point: Point, runs: int, *, is_known_to_break: bool) -> Steps[Health]:
    """Repeat the action without faults until it works `runs` times in a row, or has failed too often."""
    habits = expected.habits
    recover_s = habits.settings.recover_s
    max_failures = MAX_FAILURES if any(fault.fault == "restart" for fault in point.faults) else _FEW_FAILURES
    notes: list[str] = []
    failure_times_s: list[float] = []
    streak = 0
    while streak < runs:
        failure = yield from _try(expected, point, notes)
        if not failure:
            streak += 1
            continue
        if symptom := (yield from _symptom_of_wear(expected, failure.run)):
            return Health(symptom=symptom)

        failure_times_s.append(habits.now_s)
        streak = 0
        runs = max(runs, POOL_SIZE)
        is_lasting = len(failure_times_s) > 1 and habits.now_s - failure_times_s[0] >= recover_s
        is_frequent = len(failure_times_s) > max_failures or not failure.is_prompt
        if is_known_to_break or (is_lasting and is_frequent):
            finding = _keeps_failing(expected, point, failure.description)
            finding.rows = rows_of(failure.differences)
            return Health(finding, tuple(notes))
        if failure.is_prompt:
            yield Pause(recover_s / MAX_FAILURES)
    if failure_times_s:
        notes.append(f"after a fault on {point.link}, later requests can fail before they work again")
    return Health(notes=tuple(notes))


def _keeps_failing(expected: Expected, point: Point, description: str) -> Finding:
    sentence = f"after {point}, {expected.action.name} keeps failing without a fault: it {description}"
    return not_alive(point, "", sentence)


def _try(expected: Expected, point: Point, notes: list[str]) -> Steps[_Failure | None]:
    """Run the action once without a fault and without a restart. Harmless differences are added to `notes`."""
    habits = expected.habits
    once = expected.once
    yield habits.reset(expected.case, restarts=False)
    reply = (yield Send(expected.action)).reply
    if habits.restarted(expected.case):  # the roles remember the run before, so only an error tells something
        yield habits.wait(expected.case, lambda _: expected.waits.pause_s, expected.waits.within_s)
        usual_answers = [Answer.SUCCESS, Answer.REFUSAL, *(run.replies[1].answer for run in expected.serial)]
        if reply.answer in usual_answers:
            return None
    if reply.answer is not once.replies[0].answer:
        return _Failure(Run((reply,), ()), answered(reply), is_prompt=reply.answer is not Answer.NONE)

    seen = yield wait_for_end(expected, [once.state])
    match = expected.comparison.match(seen.state, once.state)
    # Chance or a timer may add work. What a broken application adds comes with work that it lacks.
    if found := [difference for difference in match.unexplained if difference.kind != "extra"]:
        is_prompt = not (seen.state or expected.waits.is_late)
        return _Failure(
            Run((reply,), seen.state), f"{answered(reply)}, but {clause(found)}", found, is_prompt
        )
    if match.differences:
        notes.append(f"in a run after a fault on {point.link}, {clause(match.differences)}")
    return None


def _symptom_of_wear(expected: Expected, run: Run) -> Steps[str]:
    """Return the symptom if a run has failed in a way that needs no fault, or else ""."""
    memory = expected.habits.memory
    actions = [expected.action]
    reply = run.replies[0]
    symptom = symptom_of(expected, actions, run)
    is_refused = reply.status.startswith(("3", "4"))
    may_need_login = is_refused and symptom not in memory.cures
    if may_need_login and (yield from take(expected.habits, expected.case, Step.LOGIN, symptom)):
        after_login = yield from plain_run(expected, actions)
        if not symptom_of(expected, actions, after_login):
            yield Cured(symptom, Step.LOGIN)
    # A restart also cures what a fault has broken, which mostly shows as an error.
    is_curable = memory.cures.get(symptom, Step.RESET) is not Step.RESET
    is_wear = symptom in memory.worn or (is_curable and (is_refused or reply.answer is Answer.SUCCESS))
    return symptom if is_wear else ""


def fails_early(expected: Expected, point: Point, symptom: str) -> Steps[Finding | None]:
    """Return a finding if a symptom of wear lasts, and has come sooner after a restart than without the fault."""
    habits = expected.habits
    actions = [expected.action]
    recover_s = habits.settings.recover_s
    resets = habits.memory.resets
    is_usual = resets >= expected.endurance.get(symptom, math.inf)
    if is_usual or habits.restarted(expected.case) or habits.memory.cures.get(symptom) is not Step.RESTART:
        return None

    until_s = habits.now_s + recover_s
    while habits.now_s < until_s:
        run = yield from plain_run(expected, actions)
        if not symptom_of(expected, actions, run):
            return None
        yield Pause(recover_s / MAX_FAILURES)
    yield from take(habits, expected.case, Step.RESTART)
    is_wear = yield from wears_out(expected, resets)
    yield from take(habits, expected.case, Step.RESTART)
    return None if is_wear else _keeps_failing(expected, point, symptom)
