"""The tests of liveness in the simulator: they reach their situations, and a stuck node fails them."""

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.matrix import LIVENESS_SETTINGS
from crosswind.harness.run import run_plan
from crosswind.nemesis.raft.liveness.situations import TESTS

pytestmark = pytest.mark.slow


def run(name, runs, **options):
    return run_plan(
        Plan("register", (f"raft-{name}",), 1, "simulator", **{**LIVENESS_SETTINGS, **options}), runs
    )


@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", [test.name for test in TESTS])
def test_the_correct_code_reaches_the_situation_and_passes(name, nodes, tmp_path):
    verdicts = run(name, tmp_path, nodes=nodes).verdicts
    assert [verdict.summary for verdict in verdicts if verdict.valid is not Validity.YES] == []


@pytest.mark.parametrize(
    ("name", "mutant", "anomaly"),
    [
        ("longer-log-loses", "strict-vote", "no-progress"),
        ("partial-cuts", "leads-alone", "no-progress"),
    ],
)
def test_a_bug_shows_without_the_watchdog(name, mutant, anomaly, tmp_path):
    verdicts = run(name, tmp_path, mutant=mutant).verdicts
    outside = [verdict for verdict in verdicts if verdict.checker in ("availability", "recovery")]
    assert anomaly in {found.kind for verdict in outside for found in verdict.anomalies}


def test_a_system_that_sends_no_snapshot_does_not_pass_that_test(tmp_path):
    assert run("needs-snapshot", tmp_path, snapshot_entries=50_000).validity is Validity.VACUOUS
