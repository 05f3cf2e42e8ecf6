"""Brings an application back when a reset of its stores is not enough, as with tokens, rate limits and caches."""

from __future__ import annotations

from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.experiments import ExpireCredentials, Reset, Restart
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import NeedsRestart, RestartedFor, Step, Steps

# If a case needs a restart again within so many resets, it is cheaper to restart with each of them.
_SOON = 3


def steps_for(habits: Habits, symptom: str, *, has_worked: bool = False) -> list[Step]:
    """Return the steps that may cure a symptom: first the one that has cured it before, then the cheapest.

    has_worked: whether the case has ever done its work
    """
    memory = habits.memory
    steps = sorted(Step, key=lambda step: step is not memory.cures.get(symptom))
    # A restart may take a minute, and many cases that never work may share a symptom.
    if symptom in memory.incurable and symptom not in memory.cures and not has_worked:
        steps.remove(Step.RESTART)
    return steps


def take(habits: Habits, case: Case, step: Step, symptom: str = "") -> Steps[bool]:
    """Take a step, and return whether it applies to the case. The reset itself comes with the next run."""
    memory = habits.memory
    if step is Step.RESTART:
        is_soon = memory.restarted_for == case.name and memory.resets <= _SOON
        if is_soon and memory.cures.get(symptom) is Step.RESTART:
            yield NeedsRestart(case.name)
        yield Reset(case.start)  # a service may fill its cache when it starts
        yield Restart()
        yield RestartedFor(case.name)
    if step is not Step.RESET and case.credentials:
        seen = yield ExpireCredentials(case.credentials, were_refused=step is Step.LOGIN and bool(symptom))
        return seen.has_effect or step is Step.RESTART
    return step is not Step.LOGIN


def end_timers(habits: Habits, case: Case) -> Steps[bool]:
    """Restart the programs if late work of an earlier trial may be due. Return whether that was needed."""
    if not habits.memory.pending:
        return False
    return (yield from take(habits, case, Step.RESTART))


def remedy(habits: Habits, symptom: str) -> str:
    """Return the end of the sentence about a symptom that no step has cured."""
    return (
        f"since {habits.memory.incurable[symptom] - habits.began_s:.0f} s, and a restart does not help."
        " If a token has expired or a limit is used up, raise it in the application's settings"
    )
