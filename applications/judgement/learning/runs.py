"""Single runs without faults, and watches of the idle application."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.comparing.messages import calls_of, client_calls
from crosswind.applications.judgement.experiments import IDLE_S, Idle, Observation, Run, Send, Wait, Watch
from crosswind.applications.judgement.learning.recovery import end_timers
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import LateWork, Steps
from crosswind.applications.judgement.model.waits import FIRST_QUIET_S, POLL_S, WORKER_QUIET_S, is_restless
from crosswind.applications.stores import Difference, Masks, State, View, differences

# Tells whether earlier runs had a state after so many of their actions.
IsKnown = Callable[[State, int], bool]


def run(
    habits: Habits,
    case: Case,
    actions: Sequence[Action],
    is_known: IsKnown = lambda state, count: False,
    linger_s: float = 0.0,
) -> Steps[Run]:
    """Run one action, or two in sequence, from the start of a case. linger_s: how long the run lasts at least"""
    until_s = habits.now_s + linger_s
    yield habits.reset(case)
    result = None
    for count, action in enumerate(actions, 1):
        sent = yield Send(action)
        is_last = count == len(actions)
        wait = _wait_for_work(habits, case, action, is_known, count, until_s if is_last else 0.0)
        seen = yield wait
        # A timer may be why the state never came to rest. Once that timer is known, its changes do not count.
        if _may_have_quick_timer(habits, wait, seen) and (yield from watch_idle(habits, case)):
            return (yield from run(habits, case, actions, is_known))
        result = _extended(result, sent, seen)
    assert result
    return result


def _may_have_quick_timer(habits: Habits, wait: Wait, seen: Observation) -> bool:
    """Tell whether a wait never came to rest, for a reason that a watch of the idle application may show."""
    # A single slow change uses up a wait too. `buffers.py` examines it, and then has the runs made anew.
    is_slow = habits.pace.gap_s([wait.after], only_unannounced=True) > IDLE_S
    will_be_examined = bool(habits.pace.unexamined(wait.after)) and not habits.rules.quiet_s
    has_changed_once = all(
        moment.at_s > seen.changed_s - FIRST_QUIET_S for moment in seen.timeline if moment.is_change
    )
    return is_restless(wait, seen) and not (is_slow and has_changed_once and will_be_examined)


def _extended(first: Run | None, sent: Observation, seen: Observation) -> Run:
    """Return the run that ends with this action and this wait."""
    earlier = first or Run((), ())
    return Run(
        replies=(*earlier.replies, sent.reply),
        state=seen.state,
        calls=earlier.calls or client_calls(sent.messages),
        messages=seen.messages,
        seconds=max(earlier.seconds, sent.seconds),
        work_s=seen.changed_s - sent.began_s,
        first=first,
        lasted_s=earlier.lasted_s + seen.ended_s - sent.began_s,
    )


def _wait_for_work(
    habits: Habits, case: Case, action: Action, is_known: IsKnown, count: int, until_s: float
) -> Wait:
    """Return the wait after an action without a fault. It is short if the state is that of earlier runs."""
    quiet_s = habits.rules.quiet_s
    is_first = action.name not in habits.pace.late_labels
    usual_waits = habits.waits(case)

    def stay_s(seen: Observation) -> float:
        if seen.ended_s < until_s:
            return math.inf
        if is_known(seen.state, count):
            return POLL_S
        # The first run of an action gets the whole wait, since more work may follow its jobs.
        if not is_first and (after_jobs_s := habits.after_jobs_s(case, seen.state)):
            return after_jobs_s
        if seen.polling and seen.polling.is_due:
            return math.inf
        waits = usual_waits.during(seen)
        has_open_job = habits.pace.job_rows.are_under_way(habits.work(seen.state))
        if quiet_s or not (is_first or has_open_job):
            return waits.quiet_s
        # A service whose poll has found work is a worker too, and its job may pause.
        has_job = has_open_job or (seen.polling and seen.polling.found_work)
        may_go_on = has_job or (waits.has_workers and not waits.all_sleep(seen))
        return max(WORKER_QUIET_S if may_go_on else FIRST_QUIET_S, waits.quiet_s)

    wait = habits.wait(case, stay_s, max(1.0, until_s - habits.now_s))
    awaits_polls = not quiet_s and (is_first or habits.pace.queues_jobs(action.name))
    return replace(wait, after=action.name, awaits_polls=awaits_polls)


def watch_idle(habits: Habits, case: Case, after: Action | None = None) -> Steps[bool]:
    """Learn what changes without a request at the start of a case. Return False if that was watched before.

    after: an action to run before the reset, since it may leave writes in a buffer
    """
    if (case.start, after) in habits.background.watched:
        return False
    yield from end_timers(habits, case)
    if after:
        yield from run(habits, case, [after])
    yield habits.reset(case, restarts=False)
    yield Idle(case.start, after)
    return True


def watch(habits: Habits, seconds: float) -> Steps[LateWork]:
    """Leave the application alone for some time, and return its work apart from known timers.

    Calls count as well as changes, because a timer changes nothing if a reset has removed the row that it looks for.
    """
    seen = yield Watch(seconds)
    changes = _changes_between(seen.timeline[0].state, seen.state)
    background = habits.background
    return LateWork(
        frozenset(calls_of(seen.new_messages) - calls_of(background.idle)),
        tuple(change for change in changes if not (change.is_renewal or background.timed.hides(change))),
    )


def _changes_between(before: State, after: State) -> list[Difference]:
    """Return how a state has changed. Each new call to a stub is listed by itself, since a view drops its key."""
    view = Masks().view
    old_rows = tuple(change for change in before if change.store != "stub")
    new_rows = tuple(change for change in after if change.store != "stub")
    changes = differences(view(new_rows), view(old_rows))
    for call in after:
        if call.store == "stub" and call not in before:
            changes += differences(view((call,)), View())
    return changes
