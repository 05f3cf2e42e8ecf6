"""The rules of the search: each finds a defect that would otherwise pass, and lets the correct twin pass."""

import contextlib
import itertools
import re
import socket
import threading

import pytest
import redis

import crosswind
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.running import runner
from crosswind.applications.report import text
from crosswind.applications.results.result import ASSUMPTIONS, FAULTS, Point
from crosswind.reports.account import Account
from tests.applications.explore.test_explore import Store, ask, connect, real, replies, retried
from tests.applications.explore.test_explore_faults import explored, order, with_worker

pytestmark = pytest.mark.usefixtures("sampled_last_round", "only_the_search")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(runner, "PATIENCE_S", 0.3)


def failed(result):
    return [str(failure.point) for failure in result.failures]


@real
def test_the_next_fault_cannot_hide_a_wrong_answer():
    def scenario(app, key):
        stale = ask(app, "GETDEL", "stale", direct=True)
        if retried(app, "SET", key, 1):
            ask(app, "SET", "stale", 1, direct=True)
        # After a retry of this one, the run has no answer to check.
        assert retried(app, "APPEND", key, 1) or not stale

    assert failed(explored(Store, scenario, "lose-reply")) == ["lose-reply client -> db: SET -> ok"]


@real
def test_the_next_fault_cannot_hide_that_a_regular_exchange_has_ended():
    def scenario(app, key):
        stopped = app.directory / "stopped"
        if not stopped.exists() and retried(app, "DEL", "old"):
            stopped.touch()
        if retried(app, "SET", key, 1):
            stopped.unlink(missing_ok=True)

    [trial] = explored(Store, scenario, "lose-reply", recover_s=0.1).failures
    assert trial.vanished == [("client", "db", "DEL")]


def in_every_sixth_run(*command):
    runs = itertools.count(1)

    def scenario(app, key):
        for _ in range(2):
            retried(app, "DECR", "stock")
        if next(runs) % 6 == 0:
            retried(app, command[0], key, *command[1:])
            assert abs(int(ask(app, "GET", key, direct=True))) == 1, "twice"

    return scenario


@real
@pytest.mark.parametrize(("command", "line"), [("INCR", "INCR -> ok"), ("DECR", "DECR -> ok #3")])
def test_an_exchange_of_a_later_run_joins_the_plan(command, line, monkeypatch):
    scenario = in_every_sixth_run(command)
    line = f"lose-reply client -> db: {line} in a later run"
    result = explored(Store, scenario, "lose-reply")
    assert failed(result) == [line]
    assert Point.parse(line) == result.failures[0].point
    with pytest.raises(AssertionError, match="twice"):
        source = text.scripted_test(result, result.failures[0]) + "\ntest_lose_reply()"
        exec(source, {"crosswind": crosswind, "system": Store, "scenario": scenario})
    monkeypatch.setenv("CROSSWIND_TRIAL", line)
    assert failed(explored(Store, scenario, "lose-reply")) == [line]


@real
def test_the_end_of_a_later_transaction_joins_the_plan():
    runs = itertools.count(1)

    def scenario(app, key):
        commands = ["DECR", *(["INCR"] if next(runs) % 6 == 0 else [])]
        with contextlib.suppress(redis.ConnectionError), connect(app.address("db")) as db:
            transaction = db.pipeline()
            for command in commands:
                transaction.execute_command(command, key)
            transaction.execute()

    tried = [str(trial.point) for trial in explored(Store, scenario, "lose-reply").trials]
    assert any(re.search("EXEC.*INCR.* in a later run", it) for it in tried), tried


@real
def test_a_correct_exchange_of_a_later_run_is_covered():
    result = explored(Store, in_every_sixth_run("SET", 1), "lose-reply")
    assert result.complete
    assert result.account.count(FAULTS).tried == 3
    assert result.account.count(ASSUMPTIONS).known
    assert "at most one fault" in result.report.read_text()


@real
@pytest.mark.parametrize("is_recovery", [False, True])
def test_an_exchange_that_does_not_come_back_is_a_gap_unless_a_fault_causes_it(is_recovery):
    runs = itertools.count(1)
    owed = []

    def scenario(app, key):
        if (owed and owed.pop()) if is_recovery else next(runs) == 5:
            retried(app, "DEL", "old")
        owed.append(retried(app, "SET", key, 1))

    result = explored(Store, scenario, "lose-reply", recover_s=0.1)
    assert result.validity.value == "yes"
    assert result.complete == is_recovery
    assert is_recovery or "client -> db: DEL" in result.gaps[0]


@real
@pytest.mark.parametrize("correct", [False, True])
def test_a_second_fault_hits_an_exchange_with_a_usual_name(correct):
    def two_copies(app, key):
        for command in ("SADD", "LPUSH"):
            with contextlib.suppress(redis.ConnectionError):
                (retried if correct else ask)(app, command, key + command, 1)
        assert ask(app, "EXISTS", key + "SADD", key + "LPUSH", direct=True)

    result = explored(Store, two_copies, "lose-request", depth=2)
    line = "lose-request client -> db: SADD; then lose-request client -> db: LPUSH"
    assert failed(result) == ([line] if not correct else [])
    assert result.complete


@real
def test_a_fault_after_the_checks_is_counted_apart_until_the_scenario_waits():
    def count(app, key):
        with contextlib.suppress(redis.ConnectionError):  # the cluster has ended
            retried(app, "INCR", key)

    def scenario(app, key, waits=False):
        retried(app, "SET", key + "state", 1)
        later = threading.Timer(0.2, count, (app, key))
        later.start()
        if waits:
            later.join()
            assert ask(app, "GET", key, direct=True) == b"1"

    result = explored(Store, scenario, "lose-reply", watch_s=1)
    assert re.search(
        "survived 1 of 2 faults, but .* incomplete; 1 hit after its checks", text.headline(result)
    )
    assert "app.stays" in result.gaps[0]
    assert explored(Store, lambda app, key: scenario(app, key, True), "lose-reply").failures


@real
@pytest.mark.long
def test_an_idle_poll_after_the_checks_is_no_gap():
    def scenario(app, key):
        order(app, key)
        app.stays(lambda: (app.directory / key).read_text() == "x", for_s=0.1)

    result = explored(with_worker("keeps_a_script")(True), scenario, "lose-reply", watch_s=0.3, repeats=99)
    assert any(trial.after_checks for trial in result.trials)
    assert "app.stays" not in text.summary(result)


def test_a_compiled_pattern_selects_with_its_flags():
    selection = Selection("hang", re.compile("get|set", re.IGNORECASE), re.compile("SET"), 9, "")
    points = selection.plan([replies("GET -> ok", "SET -> ok", "DEL -> ok")], (), Account())
    assert [point.label for point in points] == ["GET -> ok"]


@pytest.mark.slow
def test_a_caller_of_a_server_that_no_longer_listens_is_no_stranger():
    """PostgreSQL's backends are such servers for a moment, when their parent is killed."""
    source = (
        "import socket, sys, time\n"
        "with socket.create_server((sys.argv[1], 7000)) as server:\n"
        "    while not (caller := server.accept()[0]).recv(1): pass\n"
        "caller.sendall(b'x'); time.sleep(99)"
    )
    with crosswind.start(db=crosswind.Program(["{python}", "-c", source, "{listen.host}"], port=7000)) as app:
        address = app.address("db", direct=True)
        with socket.create_connection((address.host, address.port)) as db:
            db.sendall(b"x")
            assert db.recv(1)
            assert not app.strangers()
