"""A real kill loses no unsynced data, and no schedule or verdict pretends that it does."""

import shutil
from dataclasses import replace

import pytest

from crosswind.checkers.runs.coverage import coverage
from crosswind.checkers.verdict import Validity
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import cluster_of, run_plan
from crosswind.harness.trial import Trial
from crosswind.reports.stored.record import load


def prepared(plan, scratch):
    cluster = cluster_of(plan, scratch)
    trial = Trial(plan, cluster.clock())
    trial.prepare(cluster)
    return trial


@pytest.mark.parametrize("nemesis", ["kill", "cloud", "deposed"])
def test_a_schedule_that_is_drawn_for_real_processes_asks_for_no_loss(nemesis, tmp_path):
    trial = prepared(Plan("append", (nemesis,), 1, time_limit_s=60), tmp_path)
    assert {step.options["lose_unsynced"] for step in trial.schedule} == {False}
    assert "ignored_losses" not in trial.facts


@pytest.mark.slow
def test_a_real_run_says_that_it_has_ignored_the_losses_of_a_schedule(tmp_path):
    plan = Plan("append", ("kill",), 1, cluster="simulator", time_limit_s=6, rate=20)
    passed = run_plan(plan, tmp_path)
    failed = run_plan(replace(plan, mutant="ack-before-fsync"), tmp_path)
    history = load(passed.directory).history
    assert not coverage(history).warnings

    def verdict_on_real_processes(source):
        real_plan = Plan("append", ("kill",), 1, schedule=str(source))
        trial = prepared(real_plan, tmp_path)
        assert trial.schedule == real_plan.steps
        facts = {**history.facts, "ignored_losses": trial.facts["ignored_losses"]}
        return coverage(replace(history, facts=facts))

    for source in (failed.directory, failed.directory / "schedule.json"):
        verdict = verdict_on_real_processes(source)
        assert verdict.valid is Validity.VACUOUS
        assert "power-off" in verdict.summary
    for source in (passed.directory, shutil.copy(failed.directory / "schedule.json", tmp_path)):
        verdict = verdict_on_real_processes(source)
        assert verdict.valid is Validity.YES
        assert "power-off" in verdict.warnings[0]
