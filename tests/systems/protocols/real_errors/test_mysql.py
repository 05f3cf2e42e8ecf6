"""`error-reply` and a real deadlock in MariaDB or MySQL."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pymysql
import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import connect, installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]


@pytest.fixture(scope="module")
def app():
    with crosswind.start(db=installed(crosswind.MySQL(), "mysql")) as app:
        with connect(app.address("db", direct=True)) as db:
            run(db, "CREATE TABLE t (id int PRIMARY KEY, v int)", "CREATE TABLE log (v int) ENGINE=MyISAM")
            run(db, "CREATE TABLE other LIKE log")
            run(db, f"INSERT INTO t VALUES {', '.join(f'({at}, 0)' for at in range(20))}", "COMMIT")
        yield app


def run(db, *queries):
    with db.cursor() as cursor:
        for query in queries:
            cursor.execute(query)
        return cursor.fetchall()


@contextmanager
def deadlock(app):
    """Hold row 1, and ask for row 0. InnoDB aborts the caller, whose transaction is the smaller one."""
    at = app.address("db", direct=True)
    with connect(at) as rival, connect(at) as watcher, ThreadPoolExecutor() as pool:
        # InnoDB would rather abort a transaction that has written to no table of MyISAM.
        run(rival, "INSERT INTO other VALUES (1)", "UPDATE t SET v = 9 WHERE id > 0")
        waited = pool.submit(run, rival, "UPDATE t SET v = 9 WHERE id = 0", "ROLLBACK")
        app.eventually(lambda: run(watcher, "SHOW STATUS LIKE 'Innodb_row_lock_current_waits'")[0][1] != "0")
        yield
        waited.result()


@pytest.mark.parametrize(
    "query",
    [
        "UPDATE t SET v = 1 WHERE id = 1",
        "SELECT v FROM t WHERE id = 1 FOR UPDATE",
        "SELECT v FROM t WHERE id = 1 LOCK IN SHARE MODE",
    ],
)
def test_a_deadlock_undoes_all_but_the_rows_of_myisam(app, query):
    def outcome(trouble):
        with connect(app.address("db")) as db:
            run(db, "TRUNCATE log", "INSERT INTO log VALUES (7)", "UPDATE t SET v = 1 WHERE id = 0")
            with trouble, pytest.raises(pymysql.OperationalError) as raised:
                run(db, query)
            db.commit()
            return raised.value.args, run(db, "SELECT sum(v) FROM t"), run(db, "SELECT v FROM log")

    real = outcome(deadlock(app))
    assert (real[0][0], *real[1:]) == (1213, ((0,),), ((7,),))
    assert outcome(app.fault("error-reply", "client", "db", at="")) == real


@pytest.mark.parametrize(
    ("queries", "error"),
    [
        (["UPDATE t SET v = 1", "COMMIT AND NO CHAIN", "UPDATE t SET v = 0", "COMMIT"], ""),
        (["SELECT CONCAT('a', 'b')"], ""),
        (["INSERT INTO log VALUES (1)", "UPDATE log SET v = 2"], ""),
        (["INSERT INTO log VALUES (1)", "UPDATE t SET v = 2"], "deadlock"),
        (["CREATE TABLE `m` (v int) ENGINE = MyISAM", "BEGIN", "INSERT INTO test.m VALUES (1)"], ""),
        (
            ["CREATE TABLE i (v int) ENGINE=MyISAM", "ALTER TABLE i ENGINE=InnoDB", "DELETE FROM i"],
            "deadlock",
        ),
        (["CREATE TEMPORARY TABLE own (v int)", "DELETE FROM own"], ""),
    ],
)
def test_only_a_wait_for_rows_of_innodb_can_deadlock(app, queries, error):
    with connect(app.address("db")) as db:
        run(db, *queries)
        assert [it.error for it in app.exchanges() if it.side == "request"][-1] == error
