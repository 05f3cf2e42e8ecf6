"""Whatever an unasked case shows, the search keeps its exit code and stays complete."""

import pytest

from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.cases.pairs import named
from crosswind.applications.judgement.production.unasked import UnaskedResult
from crosswind.applications.results.baseline import Baseline
from crosswind.applications.results.finding import Finding, Guess, Part, Rule
from crosswind.applications.results.judgement import CaseResult, Judgement, verdict
from crosswind.applications.results.result import BLIND_SPOTS, CASES, Outcome, Trial
from crosswind.checkers.verdict import Validity
from crosswind.reports.account import Effect

RACE = Case((Action("pay", None),) * 2, variant="on two instances", declaration="replicas = true")


@pytest.fixture
def real():
    result = Judgement("api", "app.toml", False, "", 0, False, accepted=Baseline("accepted.toml"))
    result.cases.append(CaseResult("pay", ["pay"], trials=1, validity=Validity.YES))
    result.account.tried(CASES, "pay")
    result.finished = True
    return result


@pytest.fixture
def unasked(real):
    return UnaskedResult.of(real, [RACE])


def failed(case=RACE.title, outcome=Outcome.FAIL, effect="doubled", gap="", guess=None):
    part = Part("serial:pay+pay:charges", f"charges:{effect}", effect, guess=guess)
    finding = Finding(Rule.SERIAL, "pay+pay", effect, ["charges"], parts=[part], gap=gap)
    return Trial(None, outcome, finding=finding, case=case)


def test_a_finding_is_put_up_for_review_with_its_line(real, unasked):
    unasked.add(failed(), "", ())
    assert verdict(real)[0] == "REVIEW"
    assert RACE.declaration in real.to_review[0].hint


@pytest.mark.parametrize("trial", [failed(outcome=Outcome.FLAKY), failed(gap="a store was unreadable")])
def test_an_inconclusive_trial_is_only_mentioned(real, unasked, trial):
    unasked.add(trial, "", ())
    unasked.hand_over()
    assert verdict(real)[0] == "PASS"
    assert RACE.title in real.untried[0]


def test_problems_and_refused_calls_are_only_mentioned(real, unasked):
    unasked.cases.append(CaseResult(RACE.title, ["pay"], trials=1, problem="api-2 has exited"))
    unasked.account.leave_out(BLIND_SPOTS, "a call", "it was refused", Effect.UNKNOWN)
    unasked.hand_over()
    assert verdict(real)[0] == "PASS"
    assert len(real.untried) == 2


def test_a_search_that_has_tested_nothing_stays_vacuous(real, unasked):
    real.cases[0].validity = Validity.VACUOUS
    unasked.cases.append(CaseResult(RACE.title, ["pay"], trials=1, validity=Validity.YES))
    unasked.hand_over()
    assert real.validity is Validity.VACUOUS


def test_a_race_that_one_instance_has_too_fails_and_is_listed_once(real, unasked):
    real.add(failed("pay+pay"), "", ())
    unasked.add(failed(), "", ())
    assert real.exit_code == 1
    assert not real.to_review


def test_a_difference_never_joins_one_that_counts(real, unasked):
    real.add(failed("pay+pay", effect="extra", guess=Guess("a log", is_general=False)), "", ())
    unasked.add(failed(), "", ())
    assert [real.lacking(finding) for finding in real.new_findings] == [["charges:extra"]]


@pytest.mark.parametrize(("name", "declaration"), [(RACE.name, RACE.declaration), (RACE.title, "")])
def test_only_its_whole_title_asks_for_a_case(name, declaration):
    assert named([RACE], [name])[0].declaration == declaration
