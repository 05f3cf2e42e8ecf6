"""Faults can be aimed at the orchestrator's workers."""

import pytest

from crosswind import read_history
from crosswind.clusters.orchestrator import sites
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan


@pytest.mark.slow
def test_jobs_outlive_killed_and_paused_workers(tmp_path):
    result = run_plan(Plan("jobs", ("kill:worker", "pause:worker-aws-1"), 1, cluster="simulator"), tmp_path)
    assert result.validity == "yes"
    assert "leader" not in {step.target for step in result.schedule}

    hit = {}
    for fault in read_history(result.directory).faults():
        hit.setdefault(fault.nemesis, set()).update(fault.nodes)
    assert hit == {"kill": set(sites.WORKERS), "pause": {"worker-aws-1"}}


def test_other_faults_are_refused():
    with pytest.raises(PlanError, match="kill, pause"):
        Plan("jobs", ("partition:worker",), 1, cluster="simulator")
