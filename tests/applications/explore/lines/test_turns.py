"""The highest finding gets the time and the working application that its line needs."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from crosswind.applications.explore.lines.repeating import _repeat_all
from crosswind.applications.explore.search.stopping import Stopped
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.search.source import CaseSource
from crosswind.applications.judgement.search.team import Alone
from tests.applications.judgement.test_judgement_loop import VOTE, Poll, votes
from tests.applications.judgement.written import SETTINGS


@pytest.mark.parametrize(("failed_turns", "expected"), [(0, "abc"), (1, "abac"), (3, "abc")])
def test_the_first_trial_gets_another_turn_once_the_application_works(failed_turns, expected):
    turns = []

    def take_stacks(trial):
        turns.append(trial)
        return len(turns) > failed_turns

    _repeat_all("abc", take_stacks)
    assert "".join(turns) == expected


def test_learning_ends_with_the_time_for_trials_and_leaves_the_application_usable():
    application = Application(Mock(), SETTINGS)
    application._executor = Poll(votes(2))
    progress = Mock(check_limits=Mock(side_effect=[None, Stopped]))
    shared = SimpleNamespace(
        application=application, progress=progress, team=Alone(), note_side_effects=Mock()
    )
    source = CaseSource(shared, Case((VOTE,)), 0)
    with pytest.raises(Stopped):
        source.next()
    assert source.runner.expected.is_learned
