"""The included databases fail where docs/found/found.md says so, and pass with their safe settings."""

from dataclasses import replace

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import write
from tests.required import lacking

pytestmark = [pytest.mark.systems, pytest.mark.usefixtures("hosts")]

CALM = {"rate": 20, "concurrency": 6}
BUSY = {"rate": 200, "time_limit_s": 5}
ALONE = {"nodes": 1, "time_limit_s": 5}
ALL_SQL = "register+append+set+counter+bank+txn+rw-register+phantom"
# (system, workload, nemesis, options, the anomaly that must show, or None for a pass)
QUICK = [
    ("postgres", "txn", "power-off", BUSY | ALONE, None),
    ("postgres:RepeatableRead", "txn", "none", {"rate": 1000, **ALONE}, "G2-item"),
    # A power failure just after a flush of the log loses nothing, so the run must have several.
    ("postgres:NoSync", "set", "power-off", ALONE | {"time_limit_s": 25}, "lost-element"),
    ("redis:Cluster", "append", "none", BUSY, None),
]
LONG = [
    ("redis:Cluster", "set", "isolate-leader", {}, "lost-element"),
    ("postgres", "txn", "power-off,partition", {}, None),
    ("postgres", "rw-register", "kill", ALONE, None),
    ("postgres:RepeatableRead", "rw-register", "none", {"rate": 1000, **ALONE}, "G2-item"),
    ("postgres", ALL_SQL, "kill,maintenance", {"nodes": 1, "back_to_back": True, "time_limit_s": 30}, None),
    ("postgres:RepeatableRead", "phantom", "none", {"rate": 300, **ALONE}, "G2"),
    ("galera:SyncWait", ALL_SQL, "maintenance", {"nodes": 1, "consistency": "read-committed"}, None),
    ("postgres", "bank", "kill", ALONE, None),
    ("postgres:Failover", "set", "partition", CALM, "lost-element"),
    # A write is lost only if no node has flushed since, so writes must be frequent.
    ("galera", "set", "power-off", CALM | {"rate": 100}, None),
    ("galera:NoFlush", "set", "power-off", CALM | {"rate": 100}, "lost-element"),
    # A read is stale only just after a commit on another node, and 600 reads can all miss that moment.
    ("galera", "append", "none", BUSY | {"time_limit_s": 20}, "stale-read"),
    ("galera:SyncWait", "append", "none", BUSY | {"time_limit_s": 20}, None),
    ("mongodb", "set", "partition", CALM, None),
    ("mongodb:W1", "set", "partition", CALM, "lost-element"),
    ("mongodb:Linearizable", "append", "partition", CALM, None),
    ("rabbitmq", "queue", "partition", CALM | {"time_limit_s": 30}, None),
    ("rabbitmq:Unconfirmed", "queue", "partition", CALM, "lost-element"),
    ("patroni", "set", "partition", CALM | {"time_limit_s": 120}, "lost-element"),
    ("patroni:Synchronous", "set", "partition", CALM | {"time_limit_s": 120}, None),
    ("minio", "register", "none", {"rate": 50}, None),
    ("minio", "register", "partition,kill,pause", {"rate": 50, "time_limit_s": 80}, "stale-read"),
    ("minio:IfMatch", "register", "none", {"keys": 50}, "impossible-cas"),
]


@pytest.mark.parametrize(
    ("system", "workload", "nemesis", "options", "anomaly"),
    [
        pytest.param(*row, id="-".join(row[:3]), marks=[pytest.mark.long] if row in LONG else [])
        for row in QUICK + LONG
    ],
)
def test_a_database_keeps_only_what_its_settings_promise(
    system, workload, nemesis, options, anomaly, tmp_path
):
    nemeses = tuple(nemesis.split(","))
    if nemesis == "isolate-leader":  # a run that is sure to draw this fault would take much longer
        cut = Step(0, 1.0, "partition", "inject", nemesis, {"pick": 0.0, "of": "leader", "cannot": "hear"})
        write([cut, replace(cut, at_s=9.0, action="heal")], tmp_path / "schedule.json")
        nemeses = ()
        options = options | {"schedule": str(tmp_path / "schedule.json")}
    try:
        plan = Plan(workload, nemeses, 2, system=system, network="hosts", **options)
    except PlanError as missing:
        lacking(system.partition(":")[0].replace("postgres", "postgresql"), system, missing)
    result = run_plan(plan, tmp_path)
    said = [result.crash, *(verdict.summary for verdict in result.verdicts)]
    assert result.validity is (Validity.NO if anomaly else Validity.YES), said
    if anomaly:
        assert anomaly in {found.kind for verdict in result.verdicts for found in verdict.anomalies}, said
