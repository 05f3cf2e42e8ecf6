"""The workload `jobs` tells a broken configuration of Celery from a correct one (examples/celery_chords)."""

from pathlib import Path

import pytest

from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from tests.required import lacking

pytestmark = pytest.mark.long

EXAMPLE = Path(__file__).parents[2] / "examples/celery_chords/test_celery_chords.py"


@pytest.mark.parametrize(
    ("system", "validity", "kinds"), [("EarlyAcks", "no", {"stuck-job"}), ("LateAcks", "yes", set())]
)
def test_only_late_acknowledgements_survive_killed_workers(system, validity, kinds, tmp_path):
    pytest.importorskip("celery")
    try:
        plan = Plan("jobs", ("kill:worker",), 1, system=f"{EXAMPLE}:{system}", nodes=4, time_limit_s=12)
    except PlanError as missing:
        lacking("rabbitmq", "RabbitMQ and Redis", missing)
    # Rarely, LateAcks has a stuck job too. That is a defect of Celery: docs/found/found.md#celery-stuck-chord.
    result = run_plan(plan, tmp_path)
    assert {anomaly.kind for verdict in result.verdicts for anomaly in verdict.anomalies} == kinds
    assert result.validity == validity
