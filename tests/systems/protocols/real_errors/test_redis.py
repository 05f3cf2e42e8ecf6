"""`error-reply` and a Redis that really loads its data."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind
from crosswind.clusters.proxies.exchanges import Watcher
from tests.clusters.proxies.protocols.talk_resp import command
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]
SLOW_TO_LOAD = (
    *("--enable-debug-command", "yes", "--rdbcompression", "no", "--key-load-delay", "20000"),
    *("--loading-process-events-interval-bytes", "1024"),
)
# {a name: (the writes before Redis loads, the write while it loads, the writes after that)}
TALKS = {
    "INCR": ([], ["INCR a"], []),
    "PING": ([], ["PING", "INCR a"], []),
    "SET": ([], ["SELECT 0", "PING", "SET a 5", "PUBLISH news 1", "INCR a", "MULTI", "INCR a", "EXEC"], []),
    "EXEC of INCR, DECR": ([], ["MULTI", "INCR a", "DECR b", "EXEC", "INCR a"], []),
    "EXEC of INCR": (["MULTI", "INCR a"], ["EXEC"], ["EXEC"]),
    "queued command": (["MULTI"], ["INCR a"], ["INCR a", "EXEC"]),
}


@pytest.fixture(scope="module")
def app():
    with crosswind.start(db=installed(crosswind.Redis(*SLOW_TO_LOAD), "redis")) as app:
        yield app


def connect(app, **how):
    at = app.address("db", **how)
    return redis.Redis(at.host, at.port, retry=Retry(NoBackoff(), 0))


@contextmanager
def loading(app):
    """Let the server load, and fail if it has finished before the block."""
    with connect(app, direct=True) as db, ThreadPoolExecutor() as pool:
        db.mset({f"ballast {at}": "x" * 2000 for at in range(25)})
        db.info()
        loaded = pool.submit(connect(app, direct=True).execute_command, "DEBUG", "RELOAD")
        app.eventually(lambda: db.info()["loading"])
        yield
        assert db.info()["loading"]
        loaded.result()


def talk(app, trouble, before, during, after):
    """Return the replies, which are one line each, and what the server then holds."""
    at = app.address("db")
    replies = []
    with connect(app, direct=True) as db, socket.create_connection((at.host, at.port), 30) as server:
        db.flushall()
        lines = server.makefile("rb")

        def write(commands):
            server.sendall(b"".join(map(command, commands)))
            replies.extend(lines.readline() for _ in commands)

        write(before)
        with trouble:
            write(during)
        write(after)
        lines.close()
        return replies, db.mget("a", "b")


@pytest.mark.parametrize("at", TALKS)
def test_each_reply_is_that_of_a_loading_server(app, at):
    real = talk(app, loading(app), *TALKS[at])
    assert b"LOADING" in b"".join(real[0])
    assert (
        talk(app, app.fault("error-reply", "client", "db", at=at, exact=True, before=True), *TALKS[at])
        == real
    )


def test_a_client_sees_a_loading_server_in_a_transaction(app):
    for trouble in (loading(app), app.fault("error-reply", "client", "db", at="EXEC")):
        with connect(app) as db:
            db.set("a", 0)
            with trouble, pytest.raises(redis.BusyLoadingError):
                db.pipeline().incr("a").execute()
            assert db.get("a") == b"0"


def test_no_command_is_refused_that_the_server_runs_while_it_loads(app):
    with connect(app, direct=True) as db:
        allowed = [name for name, facts in db.command().items() if "loading" in facts["flags"]]
    assert len(allowed) > 20
    assert [name for name in allowed if Watcher().sent(command(name))[-1].error] == []
