"""Each planted bug of liveness fails a test on real processes, with its pattern. The store without it passes."""

import shutil

import pytest

from benchmarks.scenarios.bugs import build
from benchmarks.scenarios.liveness_bugs import LIVENESS_BUGS
from crosswind.checkers.raft.liveness.causes.cause import stored_cause
from crosswind.checkers.verdict import Validity
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from tests.required import lacking

pytestmark = pytest.mark.slow
BUGS = {bug.name: bug for bug in LIVENESS_BUGS}


@pytest.mark.parametrize(
    ("name", "test", "pattern"),
    [
        ("slow-retreat", "far-behind", "slow-repair"),
        pytest.param("minority-holds-quota", "far-behind", "no-new-entries", marks=pytest.mark.long),
        pytest.param("silent-when-idle", "idle", "late-heartbeats", marks=pytest.mark.long),
    ],
)
def test_a_stall_is_found_with_its_cause_and_its_twin_passes(name, test, pattern, tmp_path):
    if not shutil.which("go"):
        lacking("go", "Go", "go is not on the PATH")

    def run(folder, edits):
        system = build(tmp_path / folder, edits)
        return run_plan(Plan("register", (f"raft-{test}",), 1, system=str(system)), tmp_path / "runs")

    bug = BUGS[name]
    verdicts = run("broken", [*bug.twin, *bug.edits]).verdicts
    causes = [stored_cause(anomaly) for verdict in verdicts for anomaly in verdict.anomalies]
    assert pattern in [cause.pattern for cause in causes if cause]
    assert run("twin", bug.twin).validity is Validity.YES
