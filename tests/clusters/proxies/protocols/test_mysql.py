"""MySQL's statements that do more than their first word says."""

import pytest

from tests.clusters.proxies.protocols.talk_mysql import IN_TRANSACTION, command, login, ok, packets, query
from tests.clusters.proxies.protocols.talks import watch

INSERT = ("INSERT INTO t VALUES (1)", ok(1))


def last(*steps):
    """Return the exchange of the last query."""
    return watch([*login(), *((query(text), packets(reply)) for text, reply in steps)])[-1].exchange


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("SET STATEMENT max_statement_time=1.5, sql_mode='a FOR b' FOR UPDATE t SET a = 1", "UPDATE t"),
        ("BEGIN NOT ATOMIC UPDATE t SET a = 1; END", "BEGIN"),
        ("SELECT NEXT VALUE FOR ids", "SELECT"),
        ("SET @paid = charge(7)", "SET"),
        ("/*!50000 DELETE FROM t */", "DELETE t"),
        (f"/* {'x' * 20000} */ DELETE FROM t", "long query"),
    ],
    ids=range(6),
)
def test_a_write_is_neither_routine_nor_harmless(text, name):
    exchange = last((text, ok(1, status=2)))
    assert (exchange.name, exchange.routine, exchange.harmless) == (name, False, False)


@pytest.mark.parametrize(
    "text", ["SET sql_mode = CONCAT(@@sql_mode, ',A')", "/*!40101 SET NAMES utf8 */", "SET @a = 1", "BEGIN"]
)
def test_settings_stay_routine(text):
    assert last((text, ok())).routine


@pytest.mark.parametrize("text", ["START TRANSACTION", "SET NAMES utf8, @@local.autocommit = ON"])
def test_an_implicit_commit_is_a_commit(text):
    exchange = last(INSERT, (text, ok()))
    assert (exchange.name, exchange.routine) == ("COMMIT of INSERT t", False)


def test_autocommit_that_is_on_already_commits_nothing():
    assert last((INSERT[0], ok(1, IN_TRANSACTION | 2)), ("SET autocommit = 1", ok())).name == "SET"


@pytest.mark.parametrize("text", ["BEGIN", "COMMIT AND CHAIN"])
def test_a_chained_transaction_starts_empty(text):
    assert last(INSERT, (text, ok()), ("COMMIT", ok(status=0))).name == "COMMIT of nothing"


@pytest.mark.parametrize("matched", [0, 1])
def test_an_update_that_matches_a_row_may_run_a_trigger(matched):
    reply = ok() + b"(Rows matched: %d  Changed: 0  Warnings: 0" % matched
    assert last(("UPDATE t SET a = a", reply)).harmless == (not matched)


def test_a_deadlock_needs_a_first_statement_that_locks():
    assert last(("UPDATE t SET a = 1; SET @a = 1", ok(1))).refusal
    assert not last(("CREATE PROCEDURE p() BEGIN SELECT 1; UPDATE t SET a = 1; END", ok())).refusal


def test_there_is_no_deadlock_within_an_xa_transaction():
    start = ("XA START 'a'", ok())
    assert not last(start, INSERT).refusal
    assert last(start, ("XA COMMIT 'a' ONE PHASE", ok(status=2)), INSERT).refusal


@pytest.mark.parametrize(
    ("collation", "setting", "value"),
    [
        (28, "SET @a = 1", b"\x95\\"),
        (28, "SET @a = 1", b"\\\x95\\'"),
        (45, "SET NAMES 'SJIS'", b"\x95\\"),
        (13, "SET @a = 1", b"\xb1\\'"),  # a character of one byte
        (28, "SET NAMES utf8mb4", b"\xe4\xb8\xad\\'"),
    ],
)
def test_half_a_character_is_no_backslash(collation, setting, value):
    update = command(b"\3UPDATE t SET a = '%b', b = '; DELETE FROM swordfish'" % value)
    talk = [*login(collation=collation), (query(setting), packets(ok())), (update, packets(ok(1)))]
    assert watch(talk)[-1].label == "UPDATE t -> ok"
