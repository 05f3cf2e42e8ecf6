"""The one loop of a trial: ask what it needs, do that, and ask again."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.judgement.actions import NotJudged
from crosswind.applications.judgement.learning.cases import learn_more
from crosswind.applications.judgement.learning.controls import afresh
from crosswind.applications.judgement.learning.preparing import prepare
from crosswind.applications.judgement.learning.recovery import take
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Step, Steps, Varies
from crosswind.applications.judgement.model.model import Model
from crosswind.applications.judgement.trials.confirmation import (
    Chance,
    Conclusion,
    Controlled,
    Decision,
    History,
    NeedsControl,
    NeedsRun,
    is_beyond_chance,
)
from crosswind.applications.judgement.trials.running import TrialRun, control, run_trial
from crosswind.applications.judgement.trials.task import TIMERS_PENDING, Task
from crosswind.applications.stores.noise import patterns_of

# The budget of a trial: how often it may begin anew because a control has shown more that varies, plus how many runs
# in a row may be void because the application had stopped doing its work.
MAX_SETBACKS = 15
_UNSTEADY = "each run without faults differs in a new way; name what timers write in `ignore`"


def settle(
    model: Model, task: Task, decide: Callable[[Task, History], Decision], history: History = ()
) -> Steps[Conclusion]:
    """Run a trial and its controls until `decide` has a conclusion. Raises NotJudged if the budget is used up.

    history: the runs that the trial has had before
    """
    new_beginnings = 0
    symptoms: list[str] = []  # those of the void runs since the last run that counted
    while new_beginnings + len(symptoms) < MAX_SETBACKS:
        decision = decide(task, history)
        if isinstance(decision, Conclusion):
            return decision
        expected = yield from prepare(model, task.case)

        entry: TrialRun | Controlled | None = None  # None means that what is expected has changed
        match decision:
            case NeedsRun(order):
                next_task = replace(task, order=order or task.order)
                last_symptom = symptoms[-1] if symptoms else ""
                entry, symptom = yield from _controlled_run(model, expected, next_task, last_symptom)
                if symptom:
                    symptoms.append(symptom)
                    continue
                symptoms = []
            case NeedsControl(linger_s):
                with timed("learning"):
                    has_changed = yield from learn_more(model, expected, linger_s)
                entry = None if has_changed else Controlled()
            case Chance(differences):
                patterns = tuple(pattern for found in differences for pattern in patterns_of(found))
                yield Varies(expected.title, patterns, is_used=True)

        if entry:
            history = [*history, entry]
        else:
            new_beginnings += 1
            # The runs so far were judged by other expectations. Those have no bearing on a dead application.
            if not any(isinstance(first, TrialRun) and is_beyond_chance(first) for first in history[:1]):
                history = []
    raise NotJudged(f"runs without faults often fail: one {symptoms[-1]}" if symptoms else _UNSTEADY)


def _controlled_run(
    model: Model, expected: Expected, task: Task, last_symptom: str
) -> Steps[tuple[TrialRun | None, str]]:
    """Make one run with its control. Return the run if it counts, and the symptom if the application has voided it.

    last_symptom: that of the run before, from which the application is first brought back
    """
    habits = expected.habits
    memory = habits.memory
    step = memory.cures.get(last_symptom, Step.RESTART) if last_symptom else Step.RESET
    is_restarted_anyway = step is Step.RESTART and habits.restarted(expected.case)
    if not is_restarted_anyway or last_symptom == TIMERS_PENDING:
        yield from take(habits, expected.case, step)
    task = replace(task, is_fresh=step is not Step.RESET)
    if task.is_first_fault:
        yield from afresh(expected)

    recoveries = len(memory.recoveries)
    run = yield from run_trial(model, expected, task)
    if run.seen.symptom:
        return None, run.seen.symptom
    with timed("learning"):
        is_controlled = yield from control(model, expected, task, run)
    # If a control had to bring the application back, the run may have failed for the same reason.
    if len(memory.recoveries) > recoveries and not (task.is_fresh and is_controlled):
        return None, memory.recoveries[-1]
    return (run if is_controlled else None), ""
