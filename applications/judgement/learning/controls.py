"""Controls: runs of a case without faults. One counts only if it still does the case's usual work."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.applications.judgement.actions import Action, Answer, NotJudged, Reply
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.experiments import Run
from crosswind.applications.judgement.learning import runs
from crosswind.applications.judgement.learning.recovery import end_timers, remedy, steps_for, take
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import (
    Cured,
    Incurable,
    Step,
    Steps,
    TimersDisturb,
    WearsOut,
)
from crosswind.applications.stores import Difference, State
from crosswind.applications.stores.noise import without

TOO_MANY = "429"
DID_NOTHING = "did none of its work"
_DID_LESS = "did only a part of its work"
# How long a control is repeated at most to wear a service out.
_WEARING_S = 20.0
# An application that is still busy after so many watches may never become quiet.
_MAX_WATCHES = 3


def plain_run(expected: Expected, actions: Sequence[Action], linger_s: float = 0.0) -> Steps[Run]:
    """Run the actions once, whatever comes of it."""

    def is_known(state: State, count: int) -> bool:
        earlier = expected.runs_of(actions[:count])
        has_masks = len(expected.runs_of(actions[:1])) > 1
        return has_masks and bool(earlier) and expected.comparison.match(state, earlier[-1].state).is_exact

    return (yield from runs.run(expected.habits, expected.case, actions, is_known, linger_s))


def good_run(expected: Expected, actions: Sequence[Action], linger_s: float = 0.0) -> Steps[Run]:
    """Return a run that does the usual work, after a recovery if one is needed. Raises NotJudged."""
    run = yield from plain_run(expected, actions, linger_s)
    symptom = symptom_of(expected, actions, run)
    is_first_of_two = len(actions) > 1 and not expected.runs_of(actions)
    if not symptom and is_first_of_two and is_unusual(expected, actions[1], run.replies[1]):
        # The first action may be why the second is refused, but so may a limit that was reached just now.
        second_alone = yield from plain_run(expected, actions[1:])
        symptom = symptom_of(expected, actions[1:], second_alone)
    # The work that is missing may have been a timer's.
    if symptom == _DID_LESS and (yield from runs.watch_idle(expected.habits, expected.case)):
        symptom = symptom_of(expected, actions, run)
    if not symptom:
        return run
    return (yield from _recovered_run(expected, actions, run, symptom))


def _recovered_run(expected: Expected, actions: Sequence[Action], poor_run: Run, symptom: str) -> Steps[Run]:
    habits = expected.habits
    since_s = habits.now_s
    for step in steps_for(habits, symptom, has_worked=bool(expected.runs_of(actions[:1]))):
        if not (yield from take(habits, expected.case, step, symptom)):
            continue
        run = yield from plain_run(expected, actions)
        if symptom_of(expected, actions, run, is_fresh=step is Step.RESTART):
            continue
        if symptom == _DID_LESS and step is not Step.RESTART:  # that part comes by chance
            return poor_run
        yield Cured(symptom, step)
        return run

    yield Incurable(symptom, since_s)
    if symptom == _DID_LESS:
        return poor_run
    names = " and then ".join(action.name for action in actions)
    raise NotJudged(f"without any fault, {names} {symptom} {remedy(habits, symptom)}", incurable=symptom)


def undisturbed_run(expected: Expected, actions: Sequence[Action], linger_s: float = 0.0) -> Steps[Run]:
    """Return a good run without late work of earlier trials, which would be learned as noise."""
    memory = expected.habits.memory
    earlier = expected.runs_of(actions)
    # A restart is slow, and needless as long as the runs are like those before.
    if earlier and memory.pending and not memory.timers_disturb:
        run = yield from good_run(expected, actions, linger_s)
        if not differences_of(expected, [earlier[-1], run]):
            return run
        yield TimersDisturb()
    if (yield from end_timers(expected.habits, expected.case)):
        yield from plain_run(expected, actions)  # the first run of fresh programs may do more than the others
    return (yield from good_run(expected, actions, linger_s))


def afresh(expected: Expected) -> Steps[None]:
    """Restart the programs. Their first run may have other exchanges than later ones, so it is made here."""
    yield from take(expected.habits, expected.case, Step.RESTART)
    yield from good_run(expected, expected.case.actions)


def without_timers(expected: Expected) -> Steps[None]:
    """Start afresh if late work of an earlier trial may be due."""
    if expected.habits.memory.pending:
        yield from afresh(expected)


def wait_out_timers(expected: Expected) -> Steps[bool]:
    """Wait until a whole watch has no late work. Return False if the application stays busy.

    One watch is not enough, because a worker may take the retries of many trials one at a time.
    """
    habits = expected.habits
    for _ in range(_MAX_WATCHES):
        late_work = yield from runs.watch(habits, habits.settings.late_watch_s)
        if not late_work.changes:
            return True
    return False


def wears_out(expected: Expected, most_runs: int) -> Steps[str]:
    """Return the symptom if freshly started services stop working within so many runs without a fault, or else ""."""
    action = expected.action
    until_s = expected.habits.now_s + _WEARING_S
    yield from good_run(expected, [action])
    for count in range(1, most_runs + 1):
        run = yield from plain_run(expected, [action])
        if symptom := symptom_of(expected, [action], run):
            yield Cured(symptom, Step.RESTART)
            yield WearsOut(expected.title, symptom, count)
            return symptom
        if expected.habits.now_s > until_s:
            break
        yield from plain_run(expected, [action, action])  # as with the retry of a trial
    return ""


def is_unusual(expected: Expected, action: Action, reply: Reply) -> bool:
    return any(answered(reply) != answered(run.replies[0]) for run in expected.runs_of([action])[-1:])


def symptom_of(expected: Expected, actions: Sequence[Action], run: Run, *, is_fresh: bool = False) -> str:
    """Return how a run falls short of the earlier ones, or "". is_fresh: whether the services have just started"""
    alone = expected.runs_of(actions[:1])
    usual_replies = (expected.runs_of(actions) or alone)[-1].replies if alone else ()
    for index, reply in enumerate(run.replies):
        if reply.answer is Answer.NONE and not usual_replies:
            limit = f"within timeout_s={expected.habits.rules.timeout_s:g}"
            raise NotJudged(f"{actions[index].name} got no answer {limit}, without any fault")
        if index < len(usual_replies):
            is_wrong = answered(reply) != answered(usual_replies[index])
        else:
            is_wrong = reply.answer is Answer.NONE or (reply.status == TOO_MANY and not is_fresh)
        if is_wrong:
            return answered(reply)
    if not alone:
        return ""

    usual_tables = set.intersection(*(_tables_of_work(expected, earlier.state) for earlier in alone))
    lacking = usual_tables - {change.table for change in (run.first or run).state}
    if not lacking:
        return ""
    if lacking == usual_tables:
        return DID_NOTHING
    # A first run may also set something up, as a client does that declares its queue.
    is_setup = len(alone) == 1 and not any(change.old for change in alone[0].state if change.table in lacking)
    return _DID_LESS if 2 * len(lacking) >= len(usual_tables) and not is_setup else ""


def _tables_of_work(expected: Expected, state: State) -> set[str]:
    view = without(expected.comparison.view(state), expected.habits.background.noise)
    return {fact.table for fact in view if fact.kind != "touch"}


def differences_of(expected: Expected, runs: Sequence[Run]) -> list[Difference]:
    """Return how the last of some runs differs from the others."""
    matches = (expected.comparison.match(runs[-1].state, run.state) for run in runs[:-1])
    return [found for match in matches for found in match.differences if not found.is_renewal]
