"""The workload `log` in whole runs: on a small broker that is killed, and on Kafka."""

import sys
from pathlib import Path

import pytest

from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import write
from tests.required import lacking

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")

BROKER = Path(__file__).with_name("stores") / "broker.py"


def expect(plan, folder, anomaly):
    result = run_plan(plan, folder)
    said = [result.crash, *(verdict.summary for verdict in result.verdicts)]
    assert result.validity == ("no" if anomaly else "yes"), said
    (verdict,) = (it for it in result.verdicts if it.checker == "log")
    if anomaly:
        assert verdict.evidence["anomalies"].keys() & anomaly.split(), said
    else:
        assert verdict.evidence["unpolled"] == 0 < verdict.evidence["polled_by_groups"]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "anomaly"), [("Durable", None), ("Forgetful", "conflict lost skipped")])
def test_only_a_broker_with_a_journal_survives_a_kill(name, anomaly, tmp_path):
    """The other one loses at least the record of the rehearsal. Earlier polls decide which anomaly shows that."""
    steps = [
        Step(0, at_s, "kill", action, "all", {"pick": 0.0, "lose_unsynced": False})
        for at_s, action in ((1, "inject"), (1.5, "heal"))
    ]
    write(steps, tmp_path / "schedule.json")
    plan = Plan(
        "log",
        (),
        1,
        time_limit_s=4,
        nodes=1,
        system=f"{BROKER}:{name}",
        network="proxies",
        schedule=str(tmp_path / "schedule.json"),
    )
    expect(plan, tmp_path, anomaly)


@pytest.mark.long
@pytest.mark.systems
@pytest.mark.usefixtures("hosts")
@pytest.mark.parametrize(
    ("system", "nemeses", "anomaly"),
    [
        ("kafka:AcksOne", ("partition",), "lost"),
        ("kafka", ("partition", "pause"), None),
    ],
)
def test_kafka_keeps_only_what_its_settings_promise(system, nemeses, anomaly, tmp_path):
    try:
        plan = Plan("log", nemeses, 1, time_limit_s=75, rate=30, concurrency=6, system=system)
    except PlanError as missing:
        lacking("kafka", system, missing)
    expect(plan, tmp_path, anomaly)
