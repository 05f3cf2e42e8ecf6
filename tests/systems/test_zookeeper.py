"""ZooKeeper keeps what its documentation promises."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import write
from tests.required import lacking


@pytest.mark.systems
@pytest.mark.skipif(sys.platform != "linux", reason="a system that is not the orchestrator needs Linux")
@pytest.mark.long
def test_reads_after_a_write_are_linearizable(tmp_path: Path) -> None:
    # The partition lasts long enough for a third election: a failed one can cost `initLimit`, which is 10 s.
    cut = Step(
        0, 2.0, "partition", "inject", "isolate-leader", {"pick": 0.0, "of": "leader", "cannot": "speak"}
    )
    path = tmp_path / "schedule.json"
    write([cut, replace(cut, at_s=32.0, action="heal")], path)
    try:
        plan = Plan("register", (), seed=1, system="zookeeper", time_limit_s=34, schedule=str(path))
    except PlanError as missing:
        lacking("zookeeper", "ZooKeeper", missing)
    result = run_plan(plan, tmp_path)
    assert result.validity is Validity.YES, [verdict.summary for verdict in result.verdicts]
