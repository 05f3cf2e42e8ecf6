"""A failure that was seen stays visible, whatever happens to its case afterwards."""

from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.stopping import Limits
from crosswind.applications.judgement.actions import Case, LeftOut, NotJudged
from crosswind.applications.judgement.search.source import CaseSource, Shared
from crosswind.applications.judgement.session import Session
from crosswind.applications.report.screen import screen
from crosswind.applications.results.result import Outcome, Point, Trial
from crosswind.applications.stores import StoreError
from crosswind.checkers.verdict import Validity
from tests.applications.judgement.test_judgement_baseline import explored, found
from tests.applications.judgement.test_judgement_groups import ORDER
from tests.applications.judgement.test_judgement_loop import VOTE
from tests.applications.judgement.written import SETTINGS

POINT = Point("lose-reply", "api", "db", "INSERT orders -> ok")
PROBLEM = "vote did none of its work after a restart"
ERRORS = [NotJudged(PROBLEM), LeftOut(PROBLEM), StoreError(PROBLEM)]


def search_until(error, *, is_repeated):
    """Return the result of a case whose trial fails, and which then ends with an error."""
    failed = Attempt(Trial(POINT, Outcome.FAIL, finding=found(ORDER, ORDER, once=(ORDER,))))

    def fail(*_):
        raise error

    result = explored()
    session = Session(None, SETTINGS)
    application = SimpleNamespace(
        model=session.model,
        session=session,
        settings=SETTINGS,
        cluster=None,
        renewing=lambda work: work(),
    )
    with closing(
        Progress(result, Limits(fail_fast=False, time_limit_s=None), lists_trials=False)
    ) as progress:
        shared = Shared(application, result, progress, None, None, str, None, False)
        source = CaseSource(shared, Case((VOTE,)), 0)
        source._result = source._new_result()
        source.runner.confirm = (lambda *_: replace(failed)) if is_repeated else fail
        source._repeat_for_repair = fail
        with source.working():
            source.watch(Plan(POINT), source.confirm(Plan(POINT), failed))
    return result


@pytest.mark.parametrize("error", ERRORS)
def test_a_confirmed_failure_fails_the_search_although_the_watch_for_a_repair_breaks_its_case(error):
    result = search_until(error, is_repeated=True)
    assert result.validity is Validity.NO
    assert "`orders` has the row twice" in screen(result)
    assert result.trials[0].notes == [f"it was not watched for a repair, since {PROBLEM}"]


@pytest.mark.parametrize("error", ERRORS)
def test_a_failure_that_could_not_be_repeated_is_listed_as_not_confirmed(error):
    result = search_until(error, is_repeated=False)
    assert result.validity is Validity.UNKNOWN
    assert "Not confirmed: `orders` has the row twice" in screen(result)
