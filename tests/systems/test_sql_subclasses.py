"""Users' subclasses of the included SQL systems get the verdicts that they got from the last release."""

from pathlib import Path

import pytest

from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.terminal.text import failure
from tests.required import lacking

pytestmark = [pytest.mark.systems, pytest.mark.usefixtures("hosts")]
LONG = [
    ("OwnRegisters", "register", "none", "yes"),
    ("WeakByDriver", "txn", "none", "no"),
    ("Unlogged", "set", "kill", "no"),
    ("OwnGalera", "append+set+txn", "maintenance", "yes"),
]


@pytest.mark.parametrize(
    ("name", "workload", "nemesis", "validity"),
    [
        ("OwnPostgres", "register+append+set+bank+txn+rw-register", "maintenance", "yes"),
        *(pytest.param(*row, marks=pytest.mark.long) for row in LONG),
    ],
)
def test_a_released_subclass_keeps_its_verdict(name, workload, nemesis, validity, tmp_path):
    system = f"{Path(__file__).with_name('sql_subclasses.py')}:{name}"
    try:
        plan = Plan(
            workload, (nemesis,), 1, system=system, network="hosts", nodes=1, rate=500, time_limit_s=5
        )
    except PlanError as missing:
        if "not installed" not in str(missing):
            raise
        lacking("galera" if "Galera" in name else "postgresql", name, missing)
    result = run_plan(plan, tmp_path)
    assert result.validity == validity, failure(result.directory)
    assert not result.crash, failure(result.directory)
