"""A buffer is learned once, for all cases and copies, and hides no work of a request. The clock is virtual."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from crosswind.applications.appfile.copies.lessons import Inbox, SharedLessons
from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.learning import runs
from crosswind.applications.judgement.learning.preparing import start_cluster
from crosswind.applications.judgement.model.lessons import Cause, Excluded
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.search.team import Alone
from crosswind.applications.stores import Change
from crosswind.applications.stores.noise import Pattern
from tests.applications.judgement.test_judgement_loop import VOTE, Poll, votes
from tests.applications.judgement.test_lazy_learning import Later
from tests.applications.judgement.written import SETTINGS

VIEWS = Excluded(Cause.BUFFER, (Pattern("events", "insert", values=frozenset({("kind", "viewed")})),))
VOTED = Change("events", "", None, {"kind": "voted"})


def started(poll, *lessons):
    poll.session.run(start_cluster())
    for lesson in lessons:
        poll.session.append(lesson)
    return poll


@pytest.mark.parametrize("total", [1, 2], ids=["bug", "twin"])
def test_other_rows_of_a_known_buffer_are_left_out_without_probes(total):
    poll = started(Poll([*votes(total), VOTED]), VIEWS)
    finding = poll.settle().first.run.finding
    assert (finding and finding.tables) == (["polls"] if total == 1 else None)
    assert poll.counts()[do.Ordered] == (5 if total == 1 else 1)
    assert "events" in {pattern.table for pattern in poll.session.model.cases["vote+vote"].omissions.patterns}


@pytest.mark.parametrize("row_count", [2, 1], ids=["bug", "twin"])
def test_a_request_that_writes_to_a_buffered_table_itself_is_still_judged_there(row_count):
    poll = Poll([*votes(2), *[VOTED] * row_count])
    poll.once.append(VOTED)
    poll.twice.append(VOTED)
    finding = started(poll, VIEWS).settle().first.run.finding
    assert (finding and finding.tables) == (["events"] if row_count == 2 else None)


class Polled(Later):
    """A row comes three seconds after each reply, just after a poll."""

    def state_at(self, state, age_s):
        return (*state, VOTED) if age_s > 3 else state

    def perform(self, experiment):
        if not isinstance(experiment, do.Wait):
            return super().perform(experiment)
        until_the_row = replace(
            experiment, stay_s=lambda seen: experiment.stay_s(seen) if VOTED in seen.state else 9
        )
        polling = do.Polling(
            has_timers=True, workers_are_asleep=False, is_due=False, found_work=True, polls=frozenset()
        )
        return replace(super().perform(until_the_row), experiment=experiment, polling=polling)


def test_polls_are_awaited_until_their_work_turns_out_to_be_a_flush():
    session = started(Polled()).session
    habits = session.model.habits
    session.run(runs.run(habits, Case((VOTE,)), [VOTE]))
    assert habits.pace.queues_jobs("vote")
    session.append(VIEWS)
    assert not habits.pace.queues_jobs("vote")


def test_one_slow_change_is_left_to_the_probes_for_buffers():
    poll = started(Polled())
    habits = poll.session.model.habits
    poll.session.run(runs.run(habits, Case((VOTE,)), [VOTE]))
    assert not poll.counts()[do.Idle]
    assert habits.pace.unexamined("vote")


class Member(Alone):
    def __init__(self, lessons, number):
        self._lessons = lessons
        self._number = number
        self._inbox = Inbox()
        lessons.subscribe(number, self._inbox.put)

    def share(self, lesson):
        self._lessons.add(self._number, lesson)

    def take_lessons(self):
        return self._inbox.take_all()


@pytest.mark.parametrize(
    ("lesson", "is_shared"),
    [
        (VIEWS, True),
        (replace(VIEWS, cause=Cause.TIMER), True),
        (replace(VIEWS, cause=Cause.CHANCE), False),
        (Excluded(Cause.TIMER, (Pattern("polls", "column", "7", "age"),)), False),
    ],
)
def test_earlier_and_later_copies_take_over_what_holds_for_all(lesson, is_shared):
    lessons = SharedLessons()
    author = Member(lessons, 0)
    earlier = Member(lessons, 1)
    Application(Mock(), SETTINGS, team=author).session.append(lesson)

    for team in (earlier, Member(lessons, 2)):
        copy = Application(Mock(), SETTINGS, team=team)
        copy._executor = Poll()
        copy.perform(do.Reset(None))
        assert bool(list(copy.model.habits.background.noise)) is is_shared
    assert not author.take_lessons()
