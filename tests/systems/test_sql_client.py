"""The SQL client: its errors, and its statements on real servers."""

from pathlib import Path
from unittest.mock import MagicMock

import pytest

import crosswind
from crosswind.checkers.classics.bank import bank
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.terminal.text import failure
from crosswind.system.sql.connection import UnsupportedSqlError
from crosswind.system.sql.variations import VARIATIONS
from tests.checkers.client_ops import did, happened, kinds, seen
from tests.required import lacking

SERVERS = Path(__file__).with_name("sql_servers.py")
ALL = "register+append+set+counter+bank+txn+rw-register+phantom"


class DatabaseError(Exception):
    def __init__(self, *arguments, **attributes):
        super().__init__(*arguments)
        vars(self).update(attributes)


class Mocked(crosswind.SqlClient):
    dialect = "mysql"

    def connect(self, node, nodes):
        return MagicMock()


@pytest.mark.parametrize(
    ("error", "before_commit", "at_commit"),
    [
        (DatabaseError(sqlstate="40001"), crosswind.Fail, crosswind.Fail),
        (DatabaseError(pgcode="40P01"), crosswind.Fail, crosswind.Fail),
        (DatabaseError({"C": "23505"}), crosswind.Fail, crosswind.Fail),
        (DatabaseError(1047, "not ready"), crosswind.Fail, crosswind.Fail),
        (DatabaseError(1213, "Galera's deadlock", sqlstate="40001"), crosswind.Fail, ConnectionError),
        (DatabaseError(sqlstate="40003"), crosswind.Fail, ConnectionError),
        (DatabaseError(sqlstate="57P01"), crosswind.Fail, ConnectionError),
        (TimeoutError(), crosswind.Fail, ConnectionError),
        (DatabaseError(1064, "syntax"), UnsupportedSqlError, UnsupportedSqlError),
        (KeyError(), KeyError, KeyError),
    ],
)
def test_an_error_at_a_commit_is_a_failure_only_if_its_state_says_so(error, before_commit, at_commit):
    client = Mocked(None, ())
    execute = client.db.cursor().execute
    for effects, outcome, last in (
        ([None, error, None], before_commit, "ROLLBACK"),
        ([None, None, error], at_commit, "COMMIT"),
    ):
        execute.side_effect = effects
        with pytest.raises(outcome):
            client.txn([["append", "k", 1]])
        execute.assert_called_with(last)
    execute.side_effect = error
    with pytest.raises(at_commit):
        client.add(1)


@pytest.mark.parametrize(
    "wrong",
    [
        {"dialect": "oracle"},
        {"isolation": "high"},
        {"variations": "all"},
        {"connect": crosswind.SqlClient.connect},
    ],
)
def test_a_wrong_class_is_refused_before_the_run(wrong):
    class Db:
        roles = {"db": crosswind.Program("true", port=1)}
        Client = type("Client", (Mocked,), wrong)

    with pytest.raises(crosswind.PlanError, match=next(iter(wrong))):
        crosswind.run(Db, "txn", "none")


def test_only_a_row_that_was_not_read_may_be_missing():
    client = Mocked(None, ())
    cursor = client.db.cursor()
    cursor.rowcount = 0
    cursor.fetchall.return_value = [(3,)]
    client.range_txn([["r", [0, 9], None], ["delete", 3, None]])
    cursor.execute.assert_called_with("COMMIT")
    with pytest.raises(crosswind.Fail, match="missing"):
        client.range_txn([["r", [0, 9], None], ["delete", 4, None]])


def test_two_rows_of_one_account_are_not_merged():
    client = Mocked(None, ())
    client.db.cursor().fetchall.return_value = [(0, 100), (0, 95), (1, 105)]
    assert client.balances() == {0: 100, "0-again": 95, 1: 105}


@pytest.mark.parametrize("rows", [[], [(100,), (100,)]])
def test_a_transfer_must_find_an_account_that_was_read_before(rows):
    client = Mocked(None, ())
    client.db.cursor().fetchall.return_value = rows
    with pytest.raises(crosswind.Fail) as refusal:
        client.transfer(0, 1, 5)
    missed = did("transfer", {"from": 0, "to": 1}, 3, 4, type="fail", error=str(refusal.value))
    early, late = (seen("read", {"0": 100, "1": 100}, at_ms) for at_ms in (1, 5))
    assert kinds(bank(happened(early, missed, late))) == ["missing-account"]
    assert not kinds(bank(happened(missed, late)))


def ran(server, workload, nemesis, folder, seed=1, **options):
    try:
        plan = Plan(workload, tuple(nemesis.split(",")), seed, system=f"{SERVERS}:{server}", **options)
    except crosswind.PlanError as missing:
        lacking("postgresql" if "Postgres" in server else "mysql", server, missing)
    return run_plan(plan, folder)


@pytest.mark.systems
@pytest.mark.parametrize("server", ["Postgres", "MySql"])
def test_all_workloads_pass_with_all_variations_and_schema_changes(server, tmp_path):
    result = ran(server, ALL, "maintenance", tmp_path, time_limit_s=6, sql_variations="+".join(VARIATIONS))
    assert result.validity == "yes", failure(result.directory)
    sent = (result.directory / "sql.jsonl").read_text()
    assert all(it in sent for it in ("WHERE sk", "+ 0", "lists_2", "ROLLBACK TO", "FOR UPDATE", " ms */"))


@pytest.mark.systems
@pytest.mark.parametrize(
    ("server", "workload", "model", "kind"),
    [
        ("PostgresSnapshot", "phantom", "serializable", "G2"),
        pytest.param(
            "PostgresCommitted", "phantom", "snapshot-isolation", "phantom-read", marks=pytest.mark.long
        ),
        pytest.param("MySqlRepeatable", "txn", "cursor-stability", "lost-update", marks=pytest.mark.long),
    ],
)
def test_a_weak_level_fails_and_shows_its_sql(server, workload, model, kind, tmp_path):
    options = {
        "time_limit_s": 4,
        "rate": 300,
        "sql_variations": "pauses",
        "client_processes": int(kind != "G2"),
    }
    result = ran(server, workload, "none", tmp_path, consistency=model, **options)
    text = failure(result.directory)
    assert kind in {anomaly.kind for verdict in result.verdicts for anomaly in verdict.anomalies}, text
    assert "--sql-variations=pauses" in text
    assert text.count(": BEGIN") >= 2


@pytest.mark.long
@pytest.mark.systems
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize(
    "server", ["Postgres", "PostgresSnapshot", "PostgresCommitted", "MySqlLogged", "MySqlRepeatable"]
)
def test_each_level_keeps_its_promise_under_faults(server, seed, tmp_path):
    result = ran(server, ALL, "kill,pause,maintenance", tmp_path, seed, back_to_back=True)
    assert result.validity == "yes", failure(result.directory)
