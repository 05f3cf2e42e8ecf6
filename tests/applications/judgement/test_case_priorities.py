"""The place in the queue that a case asks for."""

from types import SimpleNamespace

import pytest

from crosswind.applications.explore.search.queue import END_OF_FIRST_ROUND, MIDDLE_OF_FIRST_ROUND, Round
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.learning.preparing import prepare
from crosswind.applications.judgement.model.lessons import NeedsRestart
from crosswind.applications.judgement.search.source import CaseSource
from crosswind.applications.judgement.search.team import Alone
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.result import Trial
from tests.applications.judgement.test_judgement_loop import VOTE, Poll, votes
from tests.applications.judgement.written import SETTINGS

RACE = Case((VOTE, VOTE))
FAULTS = Case((VOTE,))
UNLIKELY_RACE = Case((VOTE, VOTE), is_likely=False)


def new_source(case, *lessons):
    session = Poll(votes(2)).session
    session.run(prepare(session.model, RACE))
    for lesson in lessons:
        session.append(lesson)
    application = SimpleNamespace(model=session.model, settings=SETTINGS, cluster=None)
    return CaseSource(SimpleNamespace(team=Alone(), application=application), case, 0)


def due(case, next_round, *, trials=1, has_finding=False, was_restarted=False, lessons=()):
    """Return the place of a case that has begun, and whose next trial belongs to `next_round`."""
    source = new_source(case, *lessons)
    source._source = SimpleNamespace(due=lambda: next_round)
    source._result = SimpleNamespace(trials=[Trial(None)] * trials)
    source._has_finding = has_finding
    source._has_needed_restart = was_restarted
    return source.due()


@pytest.mark.parametrize(
    ("case", "place"), [(RACE, Round.FIRST), (FAULTS, MIDDLE_OF_FIRST_ROUND), (UNLIKELY_RACE, Round.WRITES)]
)
def test_likely_races_begin_before_faults_and_other_races(case, place):
    assert new_source(case).due() == place


def test_a_race_lets_the_others_go_first_after_four_orders():
    assert due(RACE, Round.FIRST, trials=3) == Round.FIRST
    assert due(RACE, Round.FIRST, trials=4) == MIDDLE_OF_FIRST_ROUND


@pytest.mark.parametrize(
    ("history", "delay"),
    [
        ({"has_finding": True}, 2),
        ({"was_restarted": True}, 3),
        ({"lessons": [NeedsRestart("vote")]}, 3),
        ({"has_finding": True, "was_restarted": True, "lessons": [NeedsRestart("vote")]}, 5),
    ],
)
def test_findings_and_restarts_postpone_trials_but_not_out_of_the_first_round(history, delay):
    assert due(RACE, Round.FIRST, **history) == END_OF_FIRST_ROUND
    assert due(RACE, Round.READS, **history) == Round.READS + delay
    assert due(UNLIKELY_RACE, Round.FIRST, **history) == Round.WRITES + delay


def test_the_restarts_of_another_action_postpone_nothing():
    assert due(RACE, Round.READS, lessons=[NeedsRestart("login")]) == Round.READS


def test_a_case_without_a_trial_left_is_not_due():
    assert due(RACE, None) is None


def test_a_closed_case_is_not_due():
    source = new_source(RACE)
    source.is_closed = True
    assert source.due() is None


def test_a_dead_application_is_a_new_symptom_beside_a_confirmed_difference():
    symptoms = new_source(FAULTS).symptoms
    doubled = Finding(Rule.ACKNOWLEDGED, "vote", "a vote counts twice", ["votes"])
    also_dead = Finding(Rule.ALIVE, "api->db", "it keeps failing").beside(doubled)
    assert symptoms(Trial(None, finding=also_dead)) > symptoms(Trial(None, finding=doubled))
