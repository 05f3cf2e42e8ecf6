"""Chooses the controls of a case: few before its first trial, and more for a trial that differs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Answer, NotJudged
from crosswind.applications.judgement.comparing.replies import answered, http_calls, only_reads
from crosswind.applications.judgement.experiments import Faulted, FileProbe, MuteFiles, Run
from crosswind.applications.judgement.learning.buffers import examine_late_work
from crosswind.applications.judgement.learning.causes import drifts, explain_differences, explain_drifts
from crosswind.applications.judgement.learning.controls import symptom_of, undisturbed_run
from crosswind.applications.judgement.learning.rate_limits import is_rate_limit
from crosswind.applications.judgement.learning.runs import watch_idle
from crosswind.applications.judgement.model import lessons
from crosswind.applications.judgement.model.expected import KEPT_RUNS, Actions, Expected
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.model.model import Model
from crosswind.applications.results.result import Point
from crosswind.checkers.verdict import Validity
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.words import shorten

# How long a control is watched at most to last as long as its trial.
_MAX_LINGER_S = 8.0
_MAX_BEGINNINGS = 6


def learn_first(model: Model, expected: Expected) -> Steps[None]:
    """Make the controls that a first trial needs to compare with. Raises NotJudged."""
    for _ in range(_MAX_BEGINNINGS):
        is_outdated = yield from _first_controls(model, expected)
        if not is_outdated:
            return
        yield lessons.Outdated(expected.title)
    raise NotJudged(
        "runs without faults keep differing; name what timers write in `ignore`, or raise quiet_s"
    )


def _first_controls(model: Model, expected: Expected) -> Steps[bool]:
    """Return whether the controls have turned out to be outdated."""
    if expected.is_race and (yield from _serial_first(expected)):
        return True
    for actions in expected.singles:
        # Faults are planned from two runs, and the very first may have exchanges that do not recur.
        if (yield from _learn(model, expected, actions, 2 if expected.is_race else 3)):
            return True
    yield from _expect_success(expected)

    # Most trials with a fault end as one run does, or leave nothing, and never need the result of two runs.
    is_at_hand = bool(expected.runs_of(expected.sequences[0]))
    needs_serial = expected.is_race or is_at_hand or not expected.comparison.view(expected.once.state)
    if needs_serial and (yield from _learn_serial(model, expected)):
        return True
    yield from _expect_changes(expected)
    return False


def _serial_first(expected: Expected) -> Steps[bool]:
    """Run the serial orders of a race early, since the first half of each is also a run of one action by itself.

    Return whether the controls are outdated.
    """
    for actions in expected.singles:
        if not expected.runs_of(actions):
            run = _probe_of(expected, actions) or (yield from undisturbed_run(expected, actions))
            yield lessons.Control(expected.title, actions, run)
        if (yield from examine_late_work(expected.habits, expected.case, actions[0])):
            return True
    # An action that fails is not worth more runs yet, and files need runs of their own to tell logs from work.
    if any(run.replies[0].answer is not Answer.SUCCESS or _has_files([run]) for run in expected.alone):
        return False

    for actions in expected.sequences:
        if expected.runs_of(actions) or len(expected.runs_of(actions[:1])) > 1:
            continue
        run = yield from undisturbed_run(expected, actions)
        if run.first and not _has_files([run]):
            yield lessons.Control(expected.title, actions, run)
            yield lessons.Control(expected.title, actions[:1], run.first)
    return False


def _probe_of(expected: Expected, actions: Actions) -> Run | None:
    """Return the run that has located the case, if it can serve as its first control."""
    probe = expected.probes.get(actions)
    return probe if probe and not symptom_of(expected, actions, probe) else None


def _learn(
    model: Model, expected: Expected, actions: Actions, count: int, linger_s: float = 0.0
) -> Steps[bool]:
    """Repeat the actions until they have `count` runs, and explain how these differ. Return True if outdated."""
    habits = expected.habits
    if not expected.runs_of(actions) and (probe := _probe_of(expected, actions)):
        yield lessons.Control(expected.title, actions, probe)
    while True:
        runs = expected.runs_of(actions)
        for action in actions if runs else ():
            if (yield from examine_late_work(habits, expected.case, action)):
                return True
        yield lessons.Compared(expected.title, actions, are_enough=False)
        # Three small random numbers are often in step by chance, and five seldom are.
        if len(runs) >= count and (len(runs) >= KEPT_RUNS or not drifts(expected, runs)):
            break
        run = yield from undisturbed_run(expected, actions, linger_s)
        yield lessons.Control(expected.title, actions, run)
        if _has_files(expected.runs_of(actions)):
            count = max(count, 3 if len(actions) == 1 else 1)
            yield from _mute_files(model, expected.runs_of(actions))

    yield lessons.Compared(expected.title, actions, are_enough=True)
    if habits.background.has_timers:
        yield from watch_idle(habits, replace(expected.case, start=None))
    if (yield from explain_drifts(expected, actions)) or (yield from explain_differences(expected, actions)):
        return True
    yield lessons.Explained(expected.title, actions)
    return False


def _has_files(runs: Sequence[Run]) -> bool:
    return any(change.store == "file" for run in runs for change in run.state)


def _mute_files(model: Model, runs: Sequence[Run]) -> Steps[None]:
    if _has_files(runs[-1:]):
        seen = yield MuteFiles(FileProbe.AFTER_CONTROL, model.file_changes())
        if seen.has_effect:
            return
    if len(runs) > 2:
        yield MuteFiles(FileProbe.AMONG_RUNS, model.file_changes(), [run.state for run in runs])


def _learn_serial(model: Model, expected: Expected) -> Steps[bool]:
    for actions in expected.sequences:
        if actions not in expected.learned and (yield from _learn(model, expected, actions, 1)):
            return True
    return False


def _expect_success(expected: Expected) -> Steps[None]:
    reply = expected.once.replies[0]
    name = expected.action.name
    # The name of a request that was refused in its recording ends with that status.
    was_refused_when_recorded = reply.answer is Answer.REFUSAL and f" -> {reply.status}" in name
    ever_succeeded = any(run.replies[0].answer is Answer.SUCCESS for run in expected.alone)
    if ever_succeeded or was_refused_when_recorded:
        return
    text = f": {shorten(reply.text.strip(), 200)}" if reply.text.strip() and not reply.is_prose else ""
    yield lessons.Outdated(expected.title)
    raise NotJudged(f"{name} {answered(reply)} without any fault{text}", symptom=answered(reply))


def _expect_changes(expected: Expected) -> Steps[None]:
    if expected.changed_tables():
        return
    problem = f"{expected.action.name} {answered(expected.once.replies[0])}, but changes nothing"
    if expected.omissions.notes:
        problem += f" that is judged ({'; '.join(sorted(expected.omissions.notes))})"
    yield lessons.Outdated(expected.title)
    raise NotJudged(problem, Validity.VACUOUS)


def learn_more(
    model: Model,
    expected: Expected,
    linger_s: float = 0.0,
    *,
    needs_more_runs: bool = False,
    counters: Collection[str] = (),
) -> Steps[bool]:
    """Make the control that a differing trial is owed. Return whether what is expected has changed.

    linger_s:        for how long a timer could have changed the trial. It gets as much time in the control
    needs_more_runs: whether the trial has lacked the serial orders, or the states between the action's requests
    counters:        the tables in which the trial has a raised counter, which may be a rate limit
    """
    seen = yield MuteFiles(FileProbe.AFTER_TRIAL, model.file_changes())
    if seen.has_effect:
        return True

    has_new_limit = False
    for table in sorted(set(counters) - expected.rate_limits.keys()):
        is_limit = yield from is_rate_limit(expected, table)
        yield lessons.RateLimit(expected.title, table, is_limit)
        has_new_limit |= is_limit

    if needs_more_runs and expected.lacks_runs:
        is_outdated = yield from _learn_serial(model, expected)
        if not is_outdated:
            yield from _learn_between_calls(expected)
            return True
    elif has_new_limit:
        return True
    else:
        extent = expected.comparison.extent()
        is_outdated, has_new_renewals = yield from _one_more_control(
            model, expected, min(linger_s, _MAX_LINGER_S)
        )
        if not is_outdated:
            return has_new_renewals or expected.comparison.extent() != extent

    yield lessons.Outdated(expected.title)
    yield from learn_first(model, expected)
    yield lessons.Learned(expected.title)
    return True


def _one_more_control(model: Model, expected: Expected, linger_s: float) -> Steps[tuple[bool, bool]]:
    """Repeat the runs that a trial is compared with. Return whether they are outdated, and whether they renew more."""
    compared = [
        actions
        for actions in expected.learned
        if len(actions) == len(expected.case.actions) or len(expected.runs_of(actions)) < 2
    ]
    for index, actions in enumerate(compared):
        count = len(expected.runs_of(actions)) + 1
        if (yield from _learn(model, expected, actions, count, 0.0 if index else linger_s)):
            return True, False

    # A time in whole seconds is renewed only once its second has passed, so the first runs may lack the renewal.
    has_new_renewals = any(
        found.got and not set(found.got.renewed) <= set(found.wanted.renewed if found.wanted else ())
        for runs in map(expected.runs_of, compared)
        for found in expected.comparison.match(runs[-1].state, runs[-2].state).differences
    )
    if has_new_renewals:
        for actions in [actions for actions in expected.learned if actions not in compared]:
            if (yield from _learn(model, expected, actions, len(expected.runs_of(actions)) + 1)):
                return True, True
    return False, has_new_renewals


def _learn_between_calls(expected: Expected) -> Steps[None]:
    """Learn the intermediate states of an action that sends several HTTP requests.

    For each request that follows a write, run the action with that request dropped.
    """
    habits = expected.habits
    counts = Counter[str]()
    has_written = False
    states = []
    for message in expected.once.messages:
        if (message.source, message.side) != (CLIENT, "request") or not http_calls([message.label]):
            continue
        counts[message.label] += 1
        if has_written:
            point = Point("lose-request", CLIENT, message.target, message.label, counts[message.label])
            yield habits.reset(expected.case)
            yield Faulted(expected.action, point, hit_within_s=0.1)
            seen = yield habits.wait(expected.case, lambda _: expected.waits.quiet_s)
            states.append(seen.state)
        has_written |= not only_reads([message.label])
    yield lessons.BetweenCalls(expected.title, tuple(states))
