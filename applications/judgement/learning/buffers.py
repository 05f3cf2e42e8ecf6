"""Tells the jobs of a request from the writes that a service collects in its memory and flushes by a timer.

Both come after the reply. A job either waits in a store, so that a reset removes it, or it takes as long each time.
A flush survives the reset, and comes sooner after a request that is nearer to the timer's next tick.
It would land in other runs, so it cannot be judged. A slow timer looks alike, but needs no request at all.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from crosswind.applications.explore.profile.pollers import SLOWEST_S
from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.comparing.messages import may_have_written
from crosswind.applications.judgement.experiments import Observation, Pause, Send
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import (
    Awaited,
    CameOnce,
    Cause,
    Excluded,
    Kind,
    LateKindsExamined,
    Steps,
)
from crosswind.applications.judgement.model.pace import kind_of
from crosswind.applications.stores import Difference, State, View, differences
from crosswind.applications.stores.noise import Pattern, patterns_of

# Work that is quicker than this is cheap to await, whatever makes it.
_PROMPT_S = 0.6
_FLUSH_S = 0.1


@dataclass(frozen=True, slots=True)
class _Arrival:
    """A kind of late work: when it has come, the patterns that would hide it, and the labels of the writes."""

    after_s: float
    patterns: tuple[Pattern, ...]
    labels: frozenset[str]


def examine_late_work(habits: Habits, case: Case, action: Action) -> Steps[bool]:
    """Measure each new kind of an action's late work. Return whether that makes the earlier runs outdated."""
    changes = habits.pace.unexamined(action.name)
    kinds = set(map(kind_of, changes))
    if not kinds or habits.rules.quiet_s:
        return False
    are_new_rows = all(change.is_surplus for change in changes)
    yield LateKindsExamined(frozenset(kinds))

    # The first run ends at a tick, so the second waits for a whole period.
    for _ in range(2):
        yield habits.reset(case)
        yield Send(action)
        arrivals = yield from _arrivals(habits, case, kinds, SLOWEST_S, after=action.name)
        if not arrivals:
            # A task of the application's start may have fallen into the first run, which then differs from all others.
            # It is cheaper to begin anew than to probe. An update needs its probes, since a cache may explain it.
            if are_new_rows:
                yield CameOnce(action.name, frozenset(kinds))
            return are_new_rows
        kinds = set(arrivals)
    slow_s = {
        kind: arrival.after_s
        for kind, arrival in arrivals.items()
        if _PROMPT_S <= arrival.after_s < SLOWEST_S
    }
    if slow_s:
        yield Awaited((action,))
        yield from _exclude_flushes(habits, case, action, slow_s)
    yield habits.wait(case, lambda _: habits.waits(case).pause_s)
    return bool(slow_s)


def _exclude_flushes(
    habits: Habits, case: Case, action: Action, usual_s: Mapping[Kind, float]
) -> Steps[None]:
    """Send the action in the middle of a period, reset at once, and see which work still comes, and when."""
    longest_s = max(usual_s.values())
    yield Pause(longest_s / 2)
    yield habits.reset(case, restarts=False)
    yield Send(action)
    yield habits.reset(case, restarts=False)
    survivors = yield from _arrivals(habits, case, usual_s, 1.2 * longest_s)
    yield habits.reset(case, restarts=False)
    unasked = yield from _arrivals(habits, case, survivors, 1.6 * longest_s)

    for kind, survivor in survivors.items():
        if kind in unasked:
            yield Excluded(Cause.TIMER, unasked[kind].patterns, survivor.labels)
        elif 0.2 < survivor.after_s / usual_s[kind] < 0.75:
            yield Excluded(Cause.BUFFER, survivor.patterns, survivor.labels)


def _arrivals(
    habits: Habits, case: Case, kinds: Collection[Kind], within_s: float, after: str = ""
) -> Steps[dict[Kind, _Arrival]]:
    """Wait for changes of these kinds, and return those that have come."""

    def changes_in(state: State) -> list[Difference]:
        return [change for change in differences(habits.work(state), View()) if kind_of(change) in kinds]

    def delays_s(seen: Observation) -> dict[Kind, float]:
        first_s: dict[Kind, float] = {}
        for index, moment in enumerate(seen.timeline):
            if moment.is_change or not index:
                for change in changes_in(moment.state):
                    first_s.setdefault(kind_of(change), moment.at_s - seen.began_s)
        return first_s

    def stay_s(seen: Observation) -> float | None:
        # A flush may take several statements.
        return _FLUSH_S if len(delays_s(seen)) == len(kinds) or seen.seconds > within_s else None

    seen = yield replace(habits.wait(case, stay_s, within_s), after=after)
    labels = frozenset(message.label for message in seen.messages if may_have_written(message))
    arrivals = {}
    for kind, delay_s in delays_s(seen).items():
        changes = [change for change in changes_in(seen.state) if kind_of(change) == kind]
        if changes:
            patterns = tuple(pattern for change in changes for pattern in patterns_of(change))
            arrivals[kind] = _Arrival(delay_s, patterns, labels)
    return arrivals
