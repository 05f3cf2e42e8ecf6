"""Crashes one update of DuckDB at each disk call. The test that is expected to fail is a finding.

pip install -r tests/findings/requirements.txt
pytest -n 0 -s --runxfail tests/findings/duckdb_crash.py
"""

import pytest

import crosswind
from tests.findings.findings import FINDING

SHELL = "import duckdb, sys; db = duckdb.connect('db.duck'); print(db.execute(sys.argv[1]).fetchall()); db.close()"
DUCKDB = crosswind.Program(
    ["{python}", "-c", SHELL], setup=["{python}", "-c", SHELL, "CREATE TABLE t AS SELECT 1 AS n"]
)


def update(app, key):
    app.run("UPDATE t SET n = 2")


def is_old_or_new(app, key, finished):
    assert app.run("FROM t").strip() in (["[(2,)]"] if finished else ["[(1,)]", "[(2,)]"])


@pytest.mark.parametrize("fault", [pytest.param("power-off", marks=FINDING), "kill"])
@pytest.mark.usefixtures("sampled_last_round")
def test_an_update_is_atomic(fault):
    crosswind.explore(DUCKDB, update, check=is_old_or_new, faults=[fault])
