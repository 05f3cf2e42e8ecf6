"""The ready-made roles, with the real servers and their usual drivers."""

import socket
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind
from crosswind.clusters.errors import ClusterError
from tests.required import lacking
from tests.scripted.conftest import TALLY
from tests.scripted.tally import ask

pytestmark = pytest.mark.systems


def start(needs, **roles):
    try:
        return crosswind.start(**roles)
    except ClusterError as error:
        lacking(needs, needs, error)


def test_a_retry_counts_twice_in_redis():
    with start("redis", db=crosswind.Redis("--requirepass", "hunter2")) as app:
        client = redis.Redis(app.address("db").host, password="hunter2", retry=Retry(NoBackoff(), 1))
        with (
            pytest.raises(crosswind.NoEffect, match="client -> db: SET") as caught,
            app.fault("lose-reply", "client", "db", at="INCR", wait_s=0),
        ):
            client.set("token", "hunter2")
        assert "hunter2" not in str(caught.value)
        with app.fault("lose-reply", "client", "db", at="INCR"):
            client.incr("visits")
        with app.killed("db"):
            pass
        assert client.get("visits") == b"2"


def test_a_pipeline_loses_only_what_follows_the_hit():
    with start("redis", db=crosswind.Redis()) as app:
        with socket.create_connection((app.address("db").host, 6379), 10) as server:
            with app.fault("lose-request", "client", "db", at="second"):
                server.sendall(b"*2\r\n$4\r\nINCR\r\n$5\r\nfirst\r\n*2\r\n$4\r\nINCR\r\n$6\r\nsec")
                assert server.recv(10) == b":1\r\n"
                server.sendall(b"ond\r\n")
            with pytest.raises(ConnectionResetError):
                server.recv(10)
        assert redis.Redis(app.address("db").host).keys() == [b"first"]


def test_another_role_reaches_redis_in_protected_mode():
    api = crosswind.Program(TALLY + " {db}", port=7300)
    with start("redis", db=crosswind.Redis("--protected-mode", "yes"), api=api) as app:
        assert ask(app.address("api"), "PING") == "+PONG"


def test_a_commit_whose_reply_is_lost_has_happened():
    with start("postgresql", db=crosswind.Postgres()) as app:
        url = f"postgresql://postgres@{app.address('db')}/postgres"
        with (
            app.fault("lose-reply", "client", "db", at="COMMIT"),
            pytest.raises(psycopg.OperationalError),
            psycopg.connect(url) as sql,
        ):
            sql.execute("CREATE TABLE charges AS SELECT 7 AS cents")
        for block in (app.killed, app.stopped):
            with block("db"):
                pass
            with psycopg.connect(url) as sql:
                assert sql.execute("SELECT cents FROM charges").fetchall() == [(7,)]
        segment = (app.directory / "db/data/postmaster.pid").read_text().splitlines()[6].split()[1]
    assert segment not in [line.split()[1] for line in Path("/proc/sysvipc/shm").read_text().splitlines()]


def test_a_replica_never_sees_that_redis_trusts_only_localhost():
    class Pair(crosswind.Redis):
        count = 2

        def start(self, node, nodes):
            return super().start(node, nodes) + (
                ["--replicaof", nodes[0].host, 6379] if node != nodes[0] else []
            )

    with start("redis", db=Pair("--protected-mode", "yes", "--repl-diskless-sync-delay", 0)) as app:
        redis.Redis(app.address("db-1").host).set("a", 1)
        app.eventually(lambda: redis.Redis(app.address("db-2").host).get("a"), within_s=30)
        assert "DENIED" not in app.output("db-2")


def test_a_peer_never_sees_that_postgres_trusts_only_localhost():
    class Pair(crosswind.Postgres):
        count = 2

        def start(self, node, nodes):
            how = replace(super().start(node, nodes), files={"hba.conf": "host all all 127.0.0.1/32 trust"})
            psql = [
                how.setup[0].with_name("psql"),
                "-h",
                nodes[0].host,
                "-Upostgres",
                "-tc",
                "SELECT 6 * 7",
            ]
            once = 'until [ -e go ]; do sleep 0.1; done; "$@"; sleep 600'
            return how if node == nodes[0] else ["sh", "-c", once, "-", *psql]

        def ready(self, node):
            return node.name == "db-2" or super().ready(node)

    with start("postgresql", db=Pair()) as app:
        (app.directory / "db-2" / "go").touch()
        assert app.eventually(lambda: app.output("db-2"), within_s=30).strip() == "42"
