"""`error-reply` and real conflicts in PostgreSQL."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psycopg
import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]
UPDATE = "UPDATE t SET v = 1 WHERE id = 1"


@pytest.fixture(scope="module")
def app():
    with crosswind.start(db=installed(crosswind.Postgres(fsync="off"), "postgresql")) as app:
        with connect(app) as db:
            db.execute("CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE notes (v int)")
        yield app


def connect(app, direct=False, **options):
    return psycopg.connect(
        f"postgresql://postgres@{app.address('db', direct=direct)}", autocommit=True, **options
    )


def injected(app, **how):
    return app.fault("error-reply", "client", "db", at="", before=True, **how)


@contextmanager
def deadlock(app):
    """Hold row 1, and ask for the caller's advisory lock once the caller waits. The caller is the one to notice."""
    with (
        connect(app, direct=True) as rival,
        connect(app, direct=True) as watcher,
        ThreadPoolExecutor() as pool,
    ):
        rival.execute("SET deadlock_timeout = '1h'; BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE")
        pool.submit(rival.execute, "SELECT pg_advisory_xact_lock(1); ROLLBACK")
        app.eventually(lambda: watcher.execute("SELECT FROM pg_locks WHERE NOT granted").rowcount)
        try:
            yield
        finally:
            rival.cancel()


def outcome(app, trouble, before, act, after="ROLLBACK"):
    """Return what the caller sees of an error, and what the server holds after the next statements."""
    with connect(app) as db:
        db.execute("DELETE FROM t; DELETE FROM notes; INSERT INTO t VALUES (1, 0), (2, 0)")
        db.execute("SET deadlock_timeout = '10ms'; SELECT pg_advisory_lock(1)")
        db.execute(before)
        with trouble, pytest.raises(psycopg.Error) as raised:
            act(db) if callable(act) else db.execute(act)
        said = raised.value.diag
        status = db.info.transaction_status
        db.execute(after)
        held = [db.execute(f"SELECT v FROM {it} ORDER BY v").fetchall() for it in ("t", "notes")]
        return said.sqlstate, said.severity, said.message_primary, said.message_hint, status, held


def pipelined(*statements):
    def act(db):
        """Send all in the extended protocol, with one Sync."""
        wire = db.pgconn
        wire.enter_pipeline_mode()
        for statement in statements:
            wire.send_query_params(statement.encode(), [])
        wire.pipeline_sync()
        results = []
        while not results or results[-1].status != psycopg.pq.ExecStatus.PIPELINE_SYNC:
            results += filter(None, [wire.get_result()])
        wire.exit_pipeline_mode()
        failed = next(result for result in results if result.status == psycopg.pq.ExecStatus.FATAL_ERROR)
        assert results.index(failed) == statements.index(UPDATE)
        raise psycopg.errors.error_from_result(failed)

    return act


NOTE = "BEGIN; INSERT INTO notes VALUES (7)"
READ = "SELECT v FROM t WHERE id = 1 "
DEADLOCKS = {
    "alone": ("SELECT 1", UPDATE),
    "ignored": (NOTE, UPDATE, "COMMIT"),
    "after a commit": (NOTE, f"SELECT 'é;'; COMMIT; BEGIN; {UPDATE}; COMMIT"),
    "after a savepoint": (NOTE, f"SAVEPOINT s; {UPDATE}", "ROLLBACK TO s; COMMIT"),
    "with a parameter": (NOTE, lambda db: db.execute("DELETE FROM t WHERE id = %s", [1], prepare=True)),
    "in a pipeline": (NOTE, pipelined("COMMIT", "BEGIN", "SAVEPOINT s", UPDATE, "COMMIT"), "ROLLBACK TO s"),
    "in an implicit transaction": ("SELECT 1", pipelined("COPY (SELECT) TO '/dev/null'", UPDATE)),
    "after a serializable one": ("BEGIN ISOLATION LEVEL SERIALIZABLE; COMMIT", UPDATE),
    "in the last transaction": ("SELECT 1", f"{NOTE}; COMMIT; BEGIN; {UPDATE}; COMMIT"),
    "in a serializable one that has written": (NOTE.replace(";", " ISOLATION LEVEL SERIALIZABLE;"), UPDATE),
    "a table's lock": (NOTE, "LOCK t"),
    **{it: (NOTE, READ + it) for it in ("FOR UPDATE", "FOR NO KEY UPDATE", "FOR SHARE", "FOR KEY SHARE")},
}


@pytest.mark.parametrize("steps", DEADLOCKS.values(), ids=DEADLOCKS)
def test_a_deadlock(app, steps):
    real = outcome(app, deadlock(app), *steps)
    assert real[0] == "40P01"
    assert outcome(app, injected(app), *steps) == real


@contextmanager
def committed(app, query):
    with connect(app, direct=True) as rival:
        rival.execute(query)
    yield


SKEW = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT sum(v) FROM t; "
REPEATABLE = SKEW.replace("SERIALIZABLE", "REPEATABLE READ")
RIVAL = SKEW + "UPDATE t SET v = 0 WHERE id = 2; COMMIT"


@pytest.mark.parametrize(
    ("rival", "steps"),
    [
        ("UPDATE t SET v = 0", (REPEATABLE, UPDATE, "COMMIT")),
        ("UPDATE t SET v = 0", (REPEATABLE, "INSERT INTO t VALUES (1, 1) ON CONFLICT DO NOTHING")),
        ("UPDATE t SET v = 0", (REPEATABLE, READ + "FOR UPDATE SKIP LOCKED")),
        (RIVAL, (SKEW, UPDATE, "COMMIT")),
        (RIVAL, (SKEW + UPDATE, "COMMIT")),
    ],
    ids=["repeatable read", "upsert", "skip locked", "serializable", "at the commit"],
)
def test_a_serialization_failure(app, rival, steps):
    real = outcome(app, committed(app, rival), *steps)
    assert real[0] == "40001"
    assert outcome(app, injected(app), *steps) == real


def offered(app, db, query):
    """Run a query, and return the name of the error that a fault could have given it."""
    with suppress(psycopg.Error):
        db.execute(query)
    return [it.error for it in app.exchanges() if it.side == "request"][-1]


SESSION = "SET default_transaction_isolation = 'serializable'"
LEVELS = [
    ["BEGIN ISOLATION LEVEL SERIALIZABLE"],
    ["BEGIN ISOLATION LEVEL SERIALIZABLE", "ROLLBACK", "BEGIN"],
    ["BEGIN ISOLATION LEVEL SERIALIZABLE", "COMMIT AND CHAIN"],
    ["BEGIN ISOLATION LEVEL SERIALIZABLE", "SAVEPOINT s", "ROLLBACK TO s"],
    ["BEGIN /* ISOLATION LEVEL SERIALIZABLE */"],
    ["BEGIN", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"],
    ["BEGIN", "SET LOCAL transaction_isolation TO serializable"],
    ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"],
    ["SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE", "BEGIN", "COMMIT"],
    [SESSION],
    [SESSION, "BEGIN ISOLATION LEVEL READ COMMITTED"],
    [SESSION, "DISCARD ALL"],
    [SESSION, "RESET default_transaction_isolation"],
    [SESSION, "SET default_transaction_isolation TO DEFAULT"],
    [SESSION, "SELECT set_config('default_transaction_isolation', 'read committed', false)"],
    [f"{SESSION}; SELECT 1 / 0"],
    ["BEGIN", SESSION],
    ["BEGIN", SESSION, "COMMIT"],
    ["BEGIN", SESSION, "ROLLBACK"],
    ["BEGIN", SESSION, "SELECT 1 / 0", "COMMIT"],
    ["BEGIN", SESSION.replace("SET", "SET LOCAL"), "COMMIT"],
]


@pytest.mark.parametrize("options", ["", "-c default_transaction_isolation=serializable"])
def test_the_error_fits_the_level_that_the_server_reports(app, options):
    for queries in LEVELS:
        with connect(app, options=options) as db:
            for query in queries:
                with suppress(psycopg.errors.DivisionByZero):
                    db.execute(query)
            (level,) = db.execute("SHOW transaction_isolation").fetchone()
            expected = "deadlock" if level == "read committed" else "serialization failure"
            assert offered(app, db, UPDATE) == expected, queries


@pytest.mark.parametrize(
    ("before", "query"),
    [
        (NOTE, "COMMIT"),
        ("BEGIN; SELECT 1 / 0", UPDATE),
        (f"{SKEW}{UPDATE}; SELECT 1 / 0", "COMMIT"),
        ("BEGIN", "CREATE FUNCTION f() RETURNS void BEGIN ATOMIC SELECT 1; DELETE FROM t; END"),
    ],
)
def test_there_is_no_error_where_no_conflict_is_known_to_be_possible(app, before, query):
    with connect(app) as db:
        offered(app, db, before)
        assert offered(app, db, query) == ""
        db.execute("ROLLBACK")
