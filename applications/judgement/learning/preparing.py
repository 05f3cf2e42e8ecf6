"""Gets a case ready for its trials: a running cluster, a start from which it works, and its first controls."""

from __future__ import annotations

from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.judgement.actions import Case, CaseProblem, LeftOut, NotJudged, Postponed
from crosswind.applications.judgement.experiments import (
    FileProbe,
    Idle,
    Locate,
    LookForStrangers,
    MuteFiles,
    Reset,
    Start,
    Verify,
)
from crosswind.applications.judgement.learning.cases import learn_first
from crosswind.applications.judgement.learning.controls import DID_NOTHING
from crosswind.applications.judgement.learning.recovery import end_timers, remedy, steps_for, take
from crosswind.applications.judgement.model import lessons
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.model.model import Model
from crosswind.checkers.verdict import Validity
from crosswind.reports.account import Effect


def start_cluster() -> Steps[None]:
    """Start the cluster unless it runs. A new one first shows what it does by itself."""
    seen = yield Start()
    if not seen.layout:
        return
    if seen.layout.workers:
        yield Reset(None)
        yield Idle(None, is_first=True)
    # Otherwise a recording would take each request that is logged for one that writes.
    yield MuteFiles(FileProbe.NEW_CLUSTER)


def prepare(model: Model, case: Case) -> Steps[Expected]:
    """Return what a case does without faults, and learn that first if need be. Raises CaseProblem."""
    yield from start_cluster()
    expected = model.cases.get(case.title)
    if expected and expected.is_learned:
        return expected
    with timed("learning"):
        yield LookForStrangers(closely=True)
        try:
            expected = yield from _verified(model, case)
        except CaseProblem:
            yield LookForStrangers(closely=False)
            raise
        yield LookForStrangers(closely=False)
    return expected


def _verified(model: Model, case: Case) -> Steps[Expected]:
    """Learn a case, and again if checksums show that a reset has missed a change."""
    habits = model.habits
    # Late work of earlier trials must not be learned as noise. If there are earlier runs to compare with, a control
    # shows whether any has come, and only then is a restart needed.
    if not model.has_runs_of(case):
        yield from end_timers(habits, case)
    # Checksums read whole tables. They are compared once for each action, and once more at the end of the search.
    if habits.verified.issuperset(case.actions):
        expected = yield from _recovered(model, case)
        yield lessons.Learned(case.title)
        return expected

    if habits.has_unverified_runs:
        yield Verify(will_repeat=False)
    while True:
        try:
            expected = yield from _recovered(model, case)
        except CaseProblem:
            if not (yield Verify(will_repeat=True)).has_effect:
                raise
            continue
        if not (yield Verify(will_repeat=True)).has_effect:
            yield lessons.Verified(expected.case.actions)
            yield lessons.Learned(case.title, is_verified=True)
            return expected


def _recovered(model: Model, case: Case) -> Steps[Expected]:
    """Learn a case, after a recovery if it does not do its work from the start."""
    habits = model.habits
    try:
        return (yield from _located(model, case))
    except CaseProblem as error:
        problem = error
    symptom = _curable_symptom(model, problem)
    if not symptom:
        raise problem

    since_s = habits.now_s
    for step in steps_for(habits, symptom):
        if not (yield from take(habits, case, step, symptom)):
            continue
        try:
            expected = yield from _located(model, case)
        except CaseProblem as error:
            if _is_needless(error) or isinstance(error, Postponed):
                raise
        else:
            yield lessons.Cured(symptom, step)
            return expected

    yield lessons.Incurable(symptom, since_s)
    if isinstance(problem, LeftOut):
        raise LeftOut(f"{problem} {remedy(habits, symptom)}", problem.effect, incurable=symptom)
    assert isinstance(problem, NotJudged)
    raise NotJudged(str(problem), problem.validity, incurable=symptom)


def _curable_symptom(model: Model, problem: CaseProblem) -> str:
    """Return the symptom of a problem if a recovery may cure it, or else ""."""
    if isinstance(problem, LeftOut):
        return "" if _is_needless(problem) else problem.symptom
    # Nothing can be used up before a case has worked.
    if not any(expected.is_learned for expected in model.cases.values()):
        return ""
    is_vacuous = isinstance(problem, NotJudged) and problem.validity is Validity.VACUOUS
    return DID_NOTHING if is_vacuous and DID_NOTHING in model.habits.memory.cures else problem.symptom


def _is_needless(problem: CaseProblem) -> bool:
    return isinstance(problem, LeftOut) and problem.effect is Effect.NONE


def _located(model: Model, case: Case) -> Steps[Expected]:
    if case.locate:
        was_slow = model.habits.needs_restart(case)
        seen = yield Locate(case)
        if model.habits.needs_restart(case) and not was_slow:
            raise Postponed("it needs a restart with each reset")
        assert seen.located
        yield lessons.CaseBegins(seen.located, seen.probes)
    else:
        yield lessons.CaseBegins(case)
    expected = model.cases[case.title]
    yield from learn_first(model, expected)
    return expected
