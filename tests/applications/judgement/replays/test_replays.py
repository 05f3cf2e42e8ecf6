"""Each habit neither hides its bug nor is taken for one, and the model says which habit it is."""

import pytest

from crosswind.applications.judgement.model.lessons import Step
from crosswind.applications.judgement.model.model import fit
from crosswind.applications.judgement.session import Session
from crosswind.applications.results.result import Outcome
from tests.applications.judgement.replays.scenes import SCENES, SETTINGS
from tests.applications.judgement.replays.tape import Player


def replayed(name):
    """Return the conclusion of a scene, and its log."""
    player = Player(name)
    log = []
    session = Session(player, SETTINGS, log.append)
    conclusion = session.run(SCENES[name].steps(session.model))
    assert not player.left
    return conclusion, log


def habits_of(name):
    _, log = replayed(name)
    return fit(log, SETTINGS).habits


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in SCENES if name.endswith("bug")])
def test_a_bug_is_found_and_confirmed(name):
    conclusion, _ = replayed(name)
    assert conclusion.first.run.finding.name == SCENES[name].finding
    assert conclusion.repetition.run.finding.name == SCENES[name].finding


@pytest.mark.parametrize("name", [name for name in SCENES if name.endswith("twin")])
def test_a_twin_passes(name):
    conclusion, _ = replayed(name)
    assert conclusion.first.run.trial.outcome is Outcome.OK


def test_a_timer_hides_only_its_own_column():
    assert list(map(str, habits_of("timer-bug").background.timed)) == ["`polls.age` of one row"]


def test_a_buffer_is_told_from_the_work():
    assert {pattern.table for pattern in habits_of("buffer-twin").background.noise.flushed} == {"visits"}


def test_a_cache_gets_restarts():
    assert habits_of("cache-bug").memory.needs_restart == {"vote"}


def test_a_token_is_renewed_without_a_restart():
    assert habits_of("token-bug").memory.cures == {"answered 401": Step.LOGIN}
