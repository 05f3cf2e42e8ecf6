"""Each block does what it says to real processes, and fails if it does nothing."""

import asyncio
import contextlib
import socket
import threading

import pytest

import crosswind
from crosswind.harness.errors import PlanError
from tests.scripted.tally import ask

pytestmark = pytest.mark.slow


def count(app, key):
    return int(ask(app.address("db", direct=True), f"get {key}"))


def connect(app, name):
    return socket.create_connection((app.address(name).host, app.address(name).port), 10)


@pytest.mark.parametrize(("kind", "applied"), [("lose-request", 0), ("lose-reply", 1)])
def test_only_the_chosen_exchange_is_lost(app, kind, applied):
    with app.fault(kind, "client", "db", at=f"add {kind}", nth=2) as fault:
        assert ask(app.address("db"), f"get {kind}") == "0"
        assert ask(app.address("api"), f"add {kind}") == "1"
        assert ask(app.address("db"), f"add {kind}") == "2"
        with pytest.raises(ConnectionResetError):
            ask(app.address("db"), f"add {kind}")
        assert int(ask(app.address("db"), f"add {kind}")) == 3 + applied
    assert [each.label for each in app.exchanges() if each.fault == kind][-1] == fault.hit


def test_a_hung_connection_is_silent_even_after_the_server_has_closed_it(app):
    with connect(app, "db") as server:
        with app.fault("hang", "client", "db", at="bye") as fault:
            server.sendall(b"bye\n")
        assert ask(app.address("db"), "bye") == "0"
        server.settimeout(0.1)
        with pytest.raises(TimeoutError):
            server.recv(1)
        fault.release()
        with pytest.raises(ConnectionResetError):
            server.recv(1)


def test_crash_kills_the_caller_before_the_reply_and_its_start_does_not_count(app):
    pids = {name: app.node(name).pid for name in app.names}
    hold = app.directory / "api-2" / "hold"
    hold.touch()
    with app.fault("crash", "api", "db", at="add"):
        with contextlib.suppress(ConnectionError):
            assert ask(app.address("api-2"), "add crash") == ""
        threading.Timer(1.0, hold.unlink).start()
        assert app.eventually(lambda: ask(app.address("api-2"), "get crash"), within_s=0.5) == "1"
    assert [name for name in pids if app.node(name).pid != pids[name]] == ["api-2"]


def test_a_fault_that_hits_nothing_lists_what_was_seen(app):
    with (
        pytest.raises(crosswind.NoEffect, match=r"(?s)nothing crossed this link.*client -> db") as caught,
        app.fault("lose-reply", "api", "db", wait_s=0),
    ):
        ask(app.address("db"), "login hunter2")
    assert "hunter2" not in str(caught.value)
    assert ask(app.address("api"), "get nothing") == "0"


def test_an_error_in_the_block_heals_the_fault_and_tells_the_story(app):
    with pytest.raises(ZeroDivisionError) as caught, app.paused("db"):
        raise ZeroDivisionError
    [note] = caught.value.__notes__
    assert "paused: db; resumed" in note
    assert "serving" in note
    assert "hunter2" not in note
    assert count(app, "nothing") == 0


@pytest.mark.parametrize("block", ["killed", "stopped", "paused"])
def test_all_nodes_of_a_role_are_silent_within_the_block(app, block):
    with getattr(app, block)("api"):
        for node in ("api-1", "api-2"):
            with pytest.raises(OSError):
                ask(app.address(node), "get nothing", 0.1)
        with pytest.raises(PlanError, match="already"), app.paused("api-1"):
            pass
    assert ask(app.address("api-2"), "get nothing") == "0"


@pytest.mark.parametrize(("kind", "options"), [("partition", {}), ("latency", {"extra_ms": 150})])
@pytest.mark.parametrize(("end", "harmed", "spared"), [("client", "db", "api"), ("api-1", "api-1", "api-2")])
def test_a_fault_between_two_ends_spares_the_others(app, kind, options, end, harmed, spared):
    with app.fault(kind, end, "db", **options) as fault:
        with pytest.raises(TimeoutError):
            ask(app.address(harmed), "get nothing", 0.25)
        assert ask(app.address(spared), "get nothing") == "0"
    assert "2 links" in fault.hit
    assert ask(app.address(harmed), "get nothing") == "0"


def test_a_partition_without_traffic_fails(app):
    with pytest.raises(crosswind.NoEffect, match="no byte was held back"), app.partition("api-1", "api-2"):
        count(app, "nothing")


def test_reset_needs_a_connection(app, monkeypatch):
    with connect(app, "db") as server:
        server.sendall(b"get nothing\n")
        server.recv(10)
        assert app.reset("client", "db") >= 1
        with pytest.raises(ConnectionResetError):
            server.recv(1)
    monkeypatch.setattr("crosswind.nemesis.network.reset.HIT_WITHIN_S", 0.05)
    with pytest.raises(crosswind.NoEffect, match="no connection was open"):
        app.reset("api-1", "api-2")


def test_replies_between_roles_are_lost_as_in_a_run(app):
    with app.fault("lose-reply:db", share=1) as fault:
        assert ask(app.address("api"), "add between") == ""
    assert (fault.hit, count(app, "between")) == ("lost replies: 1 on api-1->db", 1)
    with pytest.raises(crosswind.NoEffect), app.fault("lose-reply", "client", "api", share=1):
        pass


def test_a_fault_of_ones_own(app):
    class Marked:
        def inject(self, node):
            (node.directory / "mark").touch()

        def heal(self, node):
            (node.directory / "mark").unlink()

        def proof(self, node):
            return (node.directory / "mark").exists()

    with app.fault(Marked, "db"):
        assert (app.directory / "db" / "mark").exists()
    assert not (app.directory / "db" / "mark").exists()


def test_a_role_that_may_end_is_started_again(app):
    ask(app.address("api"), "exit")
    app.eventually(lambda: app.restarts)
    app.settle()
    assert ask(app.address("api"), "get nothing") == "0"


@pytest.mark.parametrize("before", [True, False])
def test_settle_waits_for_a_kill_that_only_the_caller_has_noticed(app, monkeypatch, before):
    # A killed process keeps its command line for a moment. Here it always does, and the supervisor's news are late.
    monkeypatch.setattr("crosswind.clusters.user.roles._has_command_line", lambda pid: True)
    pipe = app._session.cluster._supervision._pipe._process.stdout._transport
    loop = app._session.loop._loop
    with app.fault("restart", "client", "db", at="get settled", before=before):
        assert count(app, "settled") == 0
        loop.call_soon_threadsafe(pipe.pause_reading)
        with contextlib.suppress(ConnectionError):
            ask(app.address("db"), "get settled")
        loop.call_soon_threadsafe(loop.call_later, 0.1, pipe.resume_reading)
        app.settle()
        assert count(app, "settled") == 0


def test_checks(app):
    answers = iter([None, "0", "7"])
    assert app.eventually(lambda: int(next(answers))) == 7
    with pytest.raises(crosswind.NotInTime, match=r"not within 0.05 s: the check still returns \[\]") as late:
        app.eventually(list, within_s=0.05)
    assert str(late.value).endswith(f"(eventually at test_faults.py:{late.tb.tb_lineno})")
    assert app.stays(lambda: 1, for_s=0.05) == 1
    with pytest.raises(AssertionError, match="did not stay true for 30 s"):
        app.stays(iter([1, 1, 0]).__next__, for_s=30)
    with pytest.raises(crosswind.NotInTime):
        asyncio.run(app.eventually(lambda: asyncio.sleep(0, False), within_s=0.05))


def test_mistakes_get_one_line(app):
    for said, mistake in {
        "it supports: partition": lambda: app.fault("lose-replies", "client", "db"),
        "there are: db, api, api-1": lambda: app.killed("bd"),
        "is this test; use lose-reply": lambda: app.fault("crash", "client", "db"),
        "caller first": lambda: app.fault("lose-reply", "db", "client"),
        "a caller and a server": lambda: app.fault("hang", "db"),
        "two different ends": lambda: app.partition("db", "db"),
        "not a fault on one exchange": lambda: app.fault("pause", "api", "db", at="add"),
        "no option ms": lambda: app.fault("latency", "db", ms=5),
        "from 1 to 10000": lambda: app.fault("latency", "db", extra_ms=-5),
        "disks=True": lambda: app.fault("power-off", "db"),
        "no port admin": lambda: app.address("db", "admin"),
        "expected a function": lambda: app.eventually(True),
        "number of seconds": lambda: app.eventually(list, within_s=float("nan")),
        "is not a system": lambda: crosswind.start(object),
        "has not started": lambda: crosswind.start(app.system).address("db"),
    }.items():
        with pytest.raises(PlanError, match=said) as raised:
            mistake()
        assert len(str(raised.value).splitlines()) == 1, raised.value
