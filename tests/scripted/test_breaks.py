"""How each fault ends a connection, as the sockets at both ends see it."""

import select
import socket

import pytest

import crosswind
from tests.scripted.conftest import TALLY

pytestmark = pytest.mark.slow

ASK = b"*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n"


def connect(address):
    return socket.create_connection((address.host, address.port), 10)


def ending(end):
    """Return the bytes that still arrive, and how the connection ends."""
    got = b""
    try:
        while data := end.recv(100):
            got += data
    except ConnectionResetError:
        return got, "reset"
    return got, "end of stream"


@pytest.fixture(scope="module")
def bench():
    """Yield an application whose `db` is a socket of the test, and a function that accepts a connection there."""

    def accept():
        while not (end := listener.accept()[0]).recv(1, socket.MSG_PEEK):  # a check whether it is ready
            end.close()
        end.settimeout(10)
        return end

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(10)
        db = crosswind.External(f"127.0.0.1:{listener.getsockname()[1]}")
        with crosswind.start(db=db, api=crosswind.Program(TALLY + " {db}", port=7300)) as app:
            yield app, accept


@pytest.mark.parametrize(
    ("kind", "got", "end"),
    [
        ("lose-reply", b"", "reset"),
        ("close", b"", "end of stream"),
        ("close-idle", b":1\r\n", "end of stream"),
        ("reset-idle", b":1\r\n", "reset"),
    ],
)
def test_a_break_after_the_server_has_acted(bench, kind, got, end):
    app, accept = bench
    with connect(app.address("db")) as caller, app.fault(kind, "client", "db"):
        caller.sendall(ASK)
        with accept() as server:
            assert server.recv(100) == ASK
            server.sendall(b":1\r\n")
            assert (ending(caller), ending(server)) == ((got, end), (b"", end))


def test_close_before_the_server_has_acted(bench):
    app, accept = bench
    with connect(app.address("db")) as caller, app.fault("close", "client", "db", nth=2, before=True):
        caller.sendall(ASK)
        with accept() as server:
            assert server.recv(100) == ASK
            caller.sendall(ASK)
            assert ending(caller) == ending(server) == (b"", "end of stream")


def test_an_idle_break_waits_for_the_whole_reply(bench):
    app, accept = bench
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n"
    with connect(app.address("db")) as caller, app.fault("close-idle", "client", "db"):
        caller.sendall(b"GET / HTTP/1.1\r\nHost: db\r\n\r\n")
        with accept() as server:
            server.recv(100)
            server.sendall(head)
            assert caller.recv(100) == head
            server.sendall(b"ok")
            assert caller.recv(100) == b"ok"
            assert select.select([caller], [], [], 0)[0], "the end must come with the reply"
            assert ending(caller) == (b"", "end of stream")


def test_crash_ends_a_connection_as_a_real_kill_does(bench):
    app, accept = bench

    def call():
        caller = connect(app.address("api", direct=True))
        caller.sendall(b"add k\n")
        server = accept()
        server.recv(100)
        return caller, server

    caller, server = call()
    with caller, server, app.killed("api"):
        real = ending(server)
    with app.fault("crash", "api", "db"):
        caller, server = call()
        with caller, server:
            server.sendall(b"1\n")
            assert ending(server) == real == (b"", "end of stream")


@pytest.mark.parametrize("before", [False, True])
def test_restart_ends_a_connection_as_a_real_kill_does(bench, before):
    app, accept = bench
    with connect(app.address("api", direct=True)) as caller:
        caller.sendall(b"add k\n")
        with accept(), app.killed("api"):  # it has read the request, and not yet answered
            real = ending(caller)
    with connect(app.address("api")) as caller, app.fault("restart", "client", "api", before=before):
        caller.sendall(b"add k\n")
        if not before:
            with accept() as server:
                server.recv(100)
                server.sendall(b"1\n")
        assert ending(caller) == real == (b"", "end of stream")
