"""Crash points on real processes: each harm and each phase has a broken store and its correct twin."""

from dataclasses import replace

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.stored.record import load
from crosswind.reports.terminal.text import findings_of
from crosswind.system.loading import word_of
from tests.required import lacking
from tests.systems.stores import described, snapshots
from tests.systems.test_broken_stores import AT_POINT, CRASH_POINT, run

pytestmark = pytest.mark.slow


def at(harm, point, phase="load"):
    options = AT_POINT | {"harm": harm, "point": point, "phase": phase}
    return replace(CRASH_POINT, nemesis=f"crash-point-{harm}", options=options)


TRIMMED = "after truncate log"
CREATED = "after create snapshot.new"
LOST = "lost-element"
# (scene, correct store, broken store, its anomaly)
ROWS = [
    (at("power", "before sync log"), snapshots.LongLog, snapshots.AnswersFirst, LOST),
    (at("error", "before write log"), snapshots.LongLog, snapshots.IgnoresErrors, LOST),
    (at("kill", TRIMMED, "shutdown"), snapshots.LongLog, snapshots.TrimsFirstAtShutdown, LOST),
    (at("kill", TRIMMED, "recovery"), snapshots.LongLog, snapshots.TrimsFirstAtStart, LOST),
    (
        at("stall", "before sync log"),
        described.Setsid,
        described.SetsidTimeoutMeansFailed,
        "unexpected-element",
    ),
    (at("kill", CREATED, "start"), snapshots.LongLog, snapshots.RefusesLeftovers, "unexpected-exit"),
]


def cases(*usual):
    """Return the rows; all but these run only among the long tests."""
    return [
        pytest.param(*row, id=row[2].__name__, marks=() if row[2] in usual else pytest.mark.long)
        for row in ROWS
    ]


@pytest.mark.parametrize(("scene", "correct", "broken", "anomaly"), cases(snapshots.IgnoresErrors))
def test_the_correct_twin_passes(scene, correct, broken, anomaly, tmp_path):
    result, said = run(scene, correct, tmp_path)
    assert result.validity is Validity.YES, said


@pytest.mark.parametrize(
    ("scene", "correct", "broken", "anomaly"), cases(snapshots.AnswersFirst, snapshots.TrimsFirstAtShutdown)
)
def test_the_broken_store_fails_and_the_headline_names_the_point(scene, correct, broken, anomaly, tmp_path):
    result, said = run(scene, broken, tmp_path)
    assert result.validity is Validity.NO, said
    first = findings_of(load(result.directory))[1][0]
    assert first.anomaly.kind == anomaly
    assert scene.options["point"] in first.headline
    assert f"<td>{scene.options['point']}</td>" in (result.directory / "report.html").read_text()


@pytest.mark.long
def test_a_node_that_refuses_to_start_after_an_error_is_no_finding(tmp_path):
    result, said = run(at("error", "before write snapshot.new"), snapshots.RefusesLeftovers, tmp_path)
    assert result.validity is Validity.UNKNOWN, said
    assert "refused to start after an I/O error" in said


@pytest.mark.long
def test_a_run_finds_the_point_by_itself_and_its_schedule_repeats_it(tmp_path):
    try:
        plan = Plan(
            "set", ("crash-point-kill",), 1, system=word_of(snapshots.TrimsFirst), nodes=1, time_limit_s=30
        )
    except PlanError as error:
        lacking("disk", "crash points", error)
    found = run_plan(plan, tmp_path)
    for result in (found, run_plan(replace(plan, schedule=str(found.directory)), tmp_path)):
        assert result.validity is Validity.NO
        assert findings_of(load(result.directory))[1][0].point == TRIMMED
