"""Probes that find out why the controls of a case differ from each other.

Each returns whether the controls so far are outdated, because they need another reset or a longer wait.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise

from crosswind.applications.judgement.actions import Action, NotJudged
from crosswind.applications.judgement.experiments import IDLE_S, KeepRowOrder, Run
from crosswind.applications.judgement.learning.controls import differences_of, plain_run
from crosswind.applications.judgement.learning.recovery import take
from crosswind.applications.judgement.learning.runs import watch_idle
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import (
    Awaited,
    Cause,
    Excluded,
    NeedsRestart,
    Sequences,
    Step,
    Steps,
    Varies,
)
from crosswind.applications.stores import Difference, State
from crosswind.applications.stores.masks import written
from crosswind.applications.stores.noise import patterns_of

# The table, the key and the path of a value.
_Location = tuple[str, str, str]


def explain_differences(expected: Expected, actions: Sequence[Action]) -> Steps[bool]:
    """Find out why runs differ in unmasked values: the order of rows, a timer, a cache, late work, or chance."""
    habits = expected.habits
    found = differences_of(expected, expected.runs_of(actions))
    if not found:
        return False

    def unexplained() -> list[Difference]:
        return [difference for difference in found if not habits.background.noise.hides(difference)]

    # "Take any free row" takes another one if a reset has changed the order of the rows.
    seen = yield KeepRowOrder(frozenset(difference.table for difference in found if difference.fact.key))
    if seen.has_effect:
        return True
    if unexplained():
        yield from watch_idle(habits, expected.case, after=actions[0])
    if any(difference.fact.key for difference in unexplained()) and (
        yield from _remembers(expected, actions)
    ):
        yield NeedsRestart(expected.case.name)
        return True
    if unexplained() and actions[-1] not in habits.pace.awaited:
        yield Awaited(tuple(actions))
        yield from plain_run(expected, actions, IDLE_S)
        if expected.waits.gap_s:
            return True
    yield from _take_for_chance(expected, actions, found)
    return False


def _take_for_chance(
    expected: Expected, actions: Sequence[Action], found: Sequence[Difference]
) -> Steps[None]:
    runs = expected.runs_of(actions)
    views = [expected.comparison.view(run.state) for run in runs]
    steady = [fact for fact, count in views[0].items() if all(view[fact] == count for view in views)]
    patterns = tuple(pattern for difference in found for pattern in patterns_of(difference, steady))
    yield Varies(expected.title, patterns)
    yield Excluded(Cause.CHANCE, patterns)
    if all(views) and not any(expected.comparison.view(run.state) for run in runs):
        raise NotJudged(
            f"runs without faults differ in all their work: {', '.join(sorted(set(map(str, patterns))))};"
            " make the request do the same each time, or raise quiet_s if its work is late"
        )


def _remembers(expected: Expected, actions: Sequence[Action]) -> Steps[bool]:
    """Tell whether each restart brings the work of the first run back, and only for one run."""
    first, *_, last = expected.runs_of(actions)
    if expected.habits.restarted(expected.case) or not differences_of(expected, [first, last]):
        return False
    for _ in range(2):
        without_restart = yield from plain_run(expected, actions)
        if differences_of(expected, [last, without_restart]):
            return False
        yield from take(expected.habits, expected.case, Step.RESTART)
        after_restart = yield from plain_run(expected, actions)
        if differences_of(expected, [first, after_restart]):
            return False
    return True


def explain_drifts(expected: Expected, actions: Sequence[Action]) -> Steps[bool]:
    """Find out whether values that go on from run to run come from a sequence, or from a service's memory."""
    runs = expected.runs_of(actions)
    steps = drifts(expected, runs)
    if not steps:
        return False
    yield from take(expected.habits, expected.case, Step.RESTART)
    after_restart = yield from plain_run(expected, actions)
    before = _numbers(runs[-1].state)
    after = _numbers(after_restart.state)
    if any((after.get(location, 0) - before[location]) * step <= 0 for location, step in steps.items()):
        yield NeedsRestart(expected.case.name)
        return True
    yield Sequences(frozenset((table, path) for table, _, path in steps))
    return False


def drifts(expected: Expected, runs: Sequence[Run]) -> dict[_Location, float]:
    """Return the values that move in one direction from run to run, as if the reset had no effect, with their step.

    Masking such a value would also hide the change that the action makes to it.
    """
    if len(runs) < 2 or runs[-2].state == runs[-1].state:
        return {}
    series = defaultdict(list)
    for run in runs:
        for location, number in _numbers(run.state).items():
            series[location].append(number)
    new_ids = [
        {part for change in run.state if not change.old for part in change.key.split(",")} for run in runs
    ]

    first_steps = {}
    for location, numbers in series.items():
        table, _, path = location
        if len(numbers) < len(runs) or (table, path) in expected.habits.background.sequences:
            continue
        steps = [round(later - earlier, 6) for earlier, later in pairwise(numbers)]
        is_steady = len(set(steps[1:])) <= 1 or len({step > 0 for step in steps}) == 1
        is_link = all(f"{number:.0f}" in ids for number, ids in zip(numbers, new_ids, strict=True))
        if all(steps) and is_steady and not is_link and not expected.comparison.is_ignored(table, path):
            first_steps[location] = steps[0]
    return first_steps


def _numbers(state: State) -> dict[_Location, float]:
    """Return the updated numbers, and the lengths of texts that were appended to."""
    numbers: dict[_Location, float] = {}
    for change in state:
        if not change.old:
            continue
        old, new = written(change)
        for path, leaf in new.items():
            if leaf and re.fullmatch(r"-?\d{1,9}(\.\d+)?", leaf):
                numbers[change.table, change.key, path] = float(leaf)
            elif leaf and leaf.startswith(old.get(path) or ""):
                numbers[change.table, change.key, path] = len(leaf)
    return numbers
