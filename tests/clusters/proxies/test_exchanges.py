"""What the parsers name and match. tests/clusters/proxies/protocols/ has the properties that all of them share."""

import re
from random import Random

import pytest
from pamqp.commands import Basic

from crosswind.clusters.proxies.exchanges import Watcher, sql, turns
from crosswind.clusters.proxies.exchanges.sql import may_deadlock, statement_names
from tests.clusters.proxies.protocols import talk_amqp as amqp
from tests.clusters.proxies.protocols import talk_mysql as my
from tests.clusters.proxies.protocols.talk_http1 import NO_CONTENT, TOO_IDLE, http
from tests.clusters.proxies.protocols.talk_postgres import SSL, STARTUP, done, pg
from tests.clusters.proxies.protocols.talk_resp import command
from tests.clusters.proxies.protocols.talks import TALKS, replies, watch


def test_pipelined_messages_are_cut_at_their_ends():
    for messages in ([command(f"INCR {n}") for n in range(400)], [http(f"GET /{n}") for n in range(400)]):
        assert [piece.data for piece in Watcher().sent(b"".join(messages))] == messages


@pytest.mark.parametrize(
    ("protocol", "at", "label"),
    [
        ("resp2", "", "BRPOP -> empty"),
        ("resp2", "visits", "EXEC of INCR -> ok"),
        ("postgres", "SET taken", "UPDATE jobs -> ok"),
        ("http", "{}", "POST /pay -> 201"),
    ],
)
def test_a_text_matches_the_exchange_that_does_the_work(protocol, at, label):
    assert next(p.label for p in watch(TALKS[protocol]) if p.side == "reply" and p.matches(at)) == label


@pytest.mark.parametrize(
    ("talk", "protocol"),
    [
        ([(b"\x16\x03\x01", b"\x16")], "tls"),
        ([(SSL, b"S")], "tls"),
        ([(b"", b"+OK mail\r\n")], "unknown"),
        ([(b"GET key\n", b"1\n")], "unknown"),
        ([(b"\0\0\0\2hi", b"\0\0\0\2ho")], "unknown"),
        ([(http("GET /", "Upgrade: websocket\r\n\r\n"), b"HTTP/1.1 101 OK\r\n\r\n")], "unknown"),
    ],
)
def test_other_traffic_is_watched_by_turns(talk, protocol):
    pieces = watch([*talk, (b"ask", b"answer")])
    assert replies(pieces) == ["turn -> reply"] * 2
    assert pieces[-1].exchange.protocol == protocol


def test_an_error_on_a_connection_that_was_never_used_is_routine():
    [piece] = watch([(b"", TOO_IDLE)])
    assert piece.exchange.routine
    assert piece.exchange.protocol == "http"
    assert watch([(b"", NO_CONTENT)])[-1].exchange.protocol == "unknown"


@pytest.mark.parametrize(
    ("asked", "reply", "harmless"),
    [
        ("GET a", b"$1\r\nx\r\n", True),
        ("BRPOP a 1", b"*-1\r\n", True),
        ("BRPOP a 1", command("a x"), False),
        ("HSET a b c", b":0\r\n", False),
        ("GETSET a b", b"$-1\r\n", False),
        ("EVAL x 0", b"$-1\r\n", False),
    ],
)
def test_only_the_command_tells_that_redis_changed_nothing(asked, reply, harmless):
    assert watch([(command(asked), reply)])[-1].exchange.harmless is harmless


@pytest.mark.parametrize(
    ("text", "tag", "harmless"),
    [
        ("SELECT count(*) FROM jobs WHERE at < now() AND id IN (1) FOR UPDATE", "SELECT 1", True),
        ("UPDATE jobs SET a = 1 WHERE id = (SELECT min(id) FROM jobs)", "UPDATE 0", True),
        ("UPDATE jobs SET a = 1", "UPDATE 1", False),
        ("SELECT charge(1)", "SELECT 0", False),
        ("SELECT * FROM shop.charge((SELECT 1))", "SELECT 0", False),
        ("SELECT a INTO copy FROM jobs", "SELECT 0", False),
        ("WITH a AS (UPDATE x SET b = 1) UPDATE y SET b = 1", "UPDATE 0", False),
        ("CALL charge()", "CALL", False),
        ("SELECT a FROM jobs" + " " * 20_000 + ", charge()", "SELECT 0", False),
    ],
    ids=range(9),
)
def test_a_statement_and_its_commit_are_harmless_only_if_nothing_can_have_changed(text, tag, harmless):
    start = (STARTUP, pg("R", "\0" * 4) + pg("Z", "I"))
    pieces = watch([start, (pg("Q", text + "\0"), done(tag)), (pg("Q", "COMMIT\0"), done("COMMIT", "I"))])
    assert [piece.exchange.harmless for piece in pieces if piece.names and piece.side == "reply"][1:] == [
        harmless
    ] * 2


def test_a_pause_starts_a_new_turn(monkeypatch):
    monkeypatch.setattr(turns, "monotonic", iter([1, 1.001, 2]).__next__)
    assert [piece.names for piece in watch([(b"log", b"")] * 3)] == [True, False, True]


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ('/* from x */ insert into "shop"."orders" values (\'a;b\'); END', ["INSERT shop.orders", "COMMIT"]),
        ("SELECT extract(epoch FROM now()) FROM jobs FOR UPDATE", ["SELECT jobs"]),
        ("WITH j AS (SELECT 1 FROM a FOR UPDATE) UPDATE ONLY jobs SET b = 1", ["UPDATE jobs"]),
        ("SELECT $x$ from secret $x$, E'\\' from secret', 'from secret", ["SELECT"]),
        ("DELETE FROM events_2031", ["DELETE events_*"]),
        ("-- ping", []),
        ("SELECT version(), charge(1)", ["SELECT charge"]),
        ("/* x /* y */ don't */ DELETE FROM t WHERE a = 'b; secret' /* /* */", ["DELETE t"]),
    ],
)
def test_a_statement_is_named_by_verb_and_table(text, names):
    assert statement_names(text.encode()) == names


@pytest.mark.parametrize("dialect", [sql.MYSQL, sql.MYSQL_WITHOUT_ESCAPES], ids=range(2))
def test_no_literal_or_comment_of_mysql_enters_a_name(dialect):
    parts = ("'", '"', "`", "\\", ";", "#", "-- ", "/*", "*/", "\n", " FROM swordfish ", "; swordfish ")
    for random in map(Random, range(300)):
        value = "".join(random.choices(parts, k=8))
        quote = random.choice("'\"")
        if dialect is sql.MYSQL:
            escaped = value.replace("\\", "\\\\").replace(quote, random.choice(("\\", quote)) + quote)
        else:
            escaped = value.replace(quote, quote * 2)
        text = f"/* {value.replace('*/', '* /')} */ SELECT {quote}{escaped}{quote} FROM `jobs`".encode()
        assert statement_names(text, dialect) == ["SELECT jobs"]
        assert "swordfish" not in str(statement_names(text[: random.randrange(len(text))], dialect)).lower()


@pytest.mark.parametrize(
    ("text", "reply", "harmless"),
    [
        ("SELECT a FROM jobs", [b"\1", my.COLUMN, my.eof(), my.eof()], True),
        ("UPDATE jobs SET a = 1", [my.ok()], True),
        ("UPDATE jobs SET a = 1", [my.ok(1)], False),
        ("UPDATE jobs SET a = 1 /*!, b = charge() */", [my.ok()], False),
        ("UPDATE jobs SET a = 1", [my.ERROR], False),
        ("CALL charge()", [my.ok()], False),
    ],
    ids=range(6),
)
def test_mysql_is_harmless_only_if_nothing_can_have_changed(text, reply, harmless):
    begin = (my.query("BEGIN"), my.packets(my.ok()))
    commit = (my.query("COMMIT"), my.packets(my.ok(status=0)))
    pieces = watch([*my.login(), begin, (my.query(text), my.packets(*reply)), commit])
    assert [piece.exchange.harmless for piece in pieces if piece.names and piece.side == "reply"][-2:] == [
        harmless
    ] * 2


def test_mysql_refuses_a_prepared_statement_only_if_the_server_knows_its_types():
    prepare = (my.command(b"\x16UPDATE t SET a = ?"), my.packets(my.prepared(1, 0, 1), my.COLUMN, my.eof()))
    runs = [
        (my.execute(bound=it), my.packets(my.ok(1))) for it in (b"\1\xfd\0", b"\1\xfd\0", b"\0", b"\1\3\0")
    ]
    pieces = watch([*my.login(), prepare, *runs])
    assert [bool(piece.error) for piece in pieces if piece.label == "UPDATE t"] == [False, True, True, False]


def test_a_request_whose_start_has_passed_is_not_refused():
    whole = command("SET a b")
    assert watch([(whole, b"")])[-1].error.name == "LOADING"
    assert watch([(whole[:9], b""), (whole[9:], b"")])[-1].error is None


def test_a_pipeline_is_refused_as_a_whole():
    watcher = Watcher()
    asked = watcher.sent(command("INCR a") + command("TIME") + command("INCR c"))
    assert [bool(it.error) for it in asked] == [True, False, False]
    assert not watcher.sent(command("INCR d"))[0].error  # the pipeline goes on
    watcher.give_error(asked[0])
    assert [watcher.forward(it)[0] for it in asked] == [command("PING"), command("TIME"), command("PING")]
    answered = [piece for byte in b"+PONG\r\n:1\r\n+PONG\r\n" for piece in watcher.replied(bytes([byte]))]
    assert re.fullmatch(
        rb"(-LOADING [\w ]+\r\n):1\r\n\1", b"".join(watcher.forward(it)[0] for it in answered)
    )


def test_a_nack_leaves_the_earlier_publishes_confirmed():
    watcher = Watcher()
    *_, last = watch(
        [*amqp.OPEN, amqp.CONFIRMS, (amqp.publish(exchange="news") * 3, amqp.on(1, Basic.Ack(3, True)))],
        None,
        watcher,
    )
    watcher.give_error(last)
    assert watcher.forward(last) == (amqp.on(1, Basic.Ack(2, True), Basic.Nack(3, False, False)), b"")


@pytest.mark.parametrize(
    ("text", "locks"),
    [
        (b"CALL credit(1)", False),
        (b"SELECT credit(1)", False),
        (b"SELECT md5('x'), 'x'::varchar(9)", False),
        (b"SELECT * FROM accounts FOR NO KEY UPDATE OF accounts", True),
        (b"SELECT * FROM accounts FOR KEY SHARE SKIP LOCKED", False),
        (b"SELECT * FROM accounts WHERE note = 'FOR UPDATE' -- FOR SHARE", False),
        (b"WITH gone AS (DELETE FROM jobs RETURNING id) SELECT id FROM gone", True),
        (b"SELECT * FROM accounts FOR UPDATE", True),
        (b"SELECT count(*) FROM accounts", False),
        (b"SELECT now(), pg_sleep(1)", False),
        (b"SELECT LAST_INSERT_ID()", False),
    ],
)
def test_only_a_statement_that_is_known_to_wait_for_rows_may_deadlock(text, locks):
    assert may_deadlock(statement_names(text), text) is locks
