"""`log` on real servers whose consumers compete for single records."""

import json
import shutil

import pytest

from crosswind.harness.cli import main
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from tests.required import lacking
from tests.systems.stores import competing

pytestmark = pytest.mark.systems


def judged(name, nemeses, tmp_path):
    needs, program = ("redis", "redis-server") if "Redis" in name else ("nats", "nats-server")
    if not shutil.which(program):
        lacking(needs, program, "it is not installed")
    plan = Plan("log", nemeses, 1, system=f"{competing.__file__}:{name}", nodes=1, time_limit_s=4)
    result = run_plan(plan, tmp_path)
    return result, {anomaly.kind for verdict in result.verdicts for anomaly in verdict.anomalies}


def test_the_setting_stays_with_the_run_and_is_a_flag_of_judge(tmp_path):
    result, kinds = judged("RedisStreams", ("lose-reply",), tmp_path)
    assert (result.validity, kinds) == ("yes", set()), [verdict.summary for verdict in result.verdicts]
    assert main(["judge", str(result.directory)]) == 0
    file = result.directory / "run.json"
    meta = json.loads(file.read_text())
    assert meta["facts"].pop("competing_consumers") is True
    file.write_text(json.dumps(meta))
    assert main(["judge", str(result.directory), "--competing-consumers"]) == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "anomalies"),
    [
        ("RedisStreams", set()),
        ("RedisNeverClaims", {"group-skipped"}),
        ("JetStream", set()),
        ("JetStreamDeliversOnce", {"group-skipped"}),
    ],
)
def test_a_record_that_no_member_got_is_found(name, anomalies, tmp_path):
    result, kinds = judged(name, ("lose-reply", "kill"), tmp_path)
    expected = "no" if anomalies else "yes"
    assert (result.validity, kinds) == (expected, anomalies), [verdict.summary for verdict in result.verdicts]
