"""The rules are pure: a verdict depends on the trial and on the log, and not on what was judged before."""

from copy import deepcopy
from dataclasses import replace
from functools import cache

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crosswind.applications.judgement.actions import Rules
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.model.model import fit
from crosswind.applications.judgement.rules import judge
from crosswind.applications.judgement.trials import gathering, race
from crosswind.applications.stores import Change
from crosswind.applications.stores.noise import Noise, Pattern
from tests.applications.judgement.replays.scenes import SCENES, SETTINGS
from tests.applications.judgement.replays.test_replays import replayed

pytestmark = pytest.mark.slow


@cache
def recorded(name):
    """Return the log of a scene, and the rules and the evidence of each of its trials."""
    trials = []

    def noting_judge(rules, evidence, expected):
        trials.append((rules, evidence))
        return judge(rules, evidence, expected)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gathering, "judge", noting_judge)
        patch.setattr(race, "judge", noting_judge)
        _, log = replayed(name)
    # A trial that has changed nothing gets another verdict, so each scene has verdicts that differ.
    return log, trials + [(rules, replace(evidence, state=())) for rules, evidence in trials]


def expected_of(log):
    [expected] = fit(log, SETTINGS).cases.values()
    return expected


@cache
def verdicts_alone(name):
    log, trials = recorded(name)
    return [judge(rules, evidence, expected_of(log)) for rules, evidence in trials]


@pytest.mark.parametrize("name", SCENES)
@settings(max_examples=5, deadline=None, derandomize=True, database=None)
@given(data=st.data())
def test_recorded_trials_get_the_same_verdicts_in_any_order(name, data):
    log, trials = recorded(name)
    assert trials
    expected = expected_of(log)
    omissions = expected.omissions

    for index in data.draw(st.permutations(2 * list(range(len(trials))))):
        rules, evidence = trials[index]
        assert judge(rules, evidence, expected) == verdicts_alone(name)[index]
    assert expected.omissions == omissions


def row(table, **values):
    return Change(table, "1", None, values, "postgres")


ORDER = row("orders", item="book", note="gift")
TICK = row("ticks", name="tick")
STATES = st.lists(st.sampled_from([ORDER, TICK, row("logs", text="a"), row("prices", book="7")])).map(tuple)


def comparison_that_omits():
    noise = Noise()
    noise.add([Pattern("ticks", "insert")])
    comparison = Comparison(Rules(ignore=["logs", "orders.note"], cache=["prices"]), (), noise)
    comparison.learn([(ORDER,), (ORDER,)])
    return comparison


def knowledge_of(comparison):
    """Return all fields of a comparison that can be compared, and the extent of the others."""
    others = ("masks", "noise", "_links", "_shared")
    fields = {name: value for name, value in vars(comparison).items() if name not in others}
    return deepcopy(fields), comparison.extent()


@settings(max_examples=30, deadline=None, derandomize=True, database=None)
@given(st.lists(st.tuples(STATES, STATES), max_size=4))
def test_a_question_does_not_change_the_comparison(pairs):
    comparison = comparison_that_omits()
    before = knowledge_of(comparison)
    for state, wanted in pairs:
        assert comparison.match(state, wanted) == comparison_that_omits().match(state, wanted)
        assert comparison.omissions([state]) == comparison_that_omits().omissions([state])
    assert knowledge_of(comparison) == before


def test_the_omissions_name_the_noise_and_what_the_user_has_excluded():
    state = ORDER, TICK, row("logs", text="a"), row("prices", book="7")
    omissions = comparison_that_omits().omissions([state])
    assert omissions.patterns == {Pattern("ticks", "insert")}
    assert omissions.notes == {
        "`logs` is not judged since `ignore` names it",
        "`orders.note` is not judged since `ignore` names it",
        "`prices` may lack rows since `cache` names it",
    }
