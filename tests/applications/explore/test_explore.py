"""`crosswind.explore` on a real Redis. The scenarios play the application, each with one kind of defect."""

import asyncio
import contextlib
import itertools
import json
import shlex
import shutil
import socket
import sys
import threading
import urllib.error

import pytest
import redis
import redis.asyncio

import crosswind
from crosswind.applications.api import ExplorationFailed, IncompleteExploration
from crosswind.applications.explore.running import runner
from crosswind.applications.explore.running.evidence import describe
from crosswind.applications.explore.running.scenario import is_connection_error
from crosswind.applications.explore.spelling import spell
from crosswind.applications.report import text
from crosswind.applications.report.diagram import diagram
from crosswind.applications.results.result import Message, Outcome, Trial
from crosswind.harness.errors import PlanError
from tests.applications.explore.explored import connect

pytestmark = pytest.mark.usefixtures("sampled_last_round", "only_the_search")


def real(test):
    return pytest.mark.systems(
        pytest.mark.skipif(not shutil.which("redis-server"), reason="needs Redis")(test)
    )


class Store:
    roles = {"db": crosswind.Redis()}


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(runner, "PATIENCE_S", 0.05)


def ask(app, *command, direct=False):
    with connect(app.address("db", direct=direct), socket_timeout=None) as db:
        return db.execute_command(*command)


def retried(app, *command):
    """Send a command until it succeeds, and return whether that took a retry."""
    with contextlib.suppress(redis.ConnectionError):
        ask(app, *command)
        return False
    ask(app, *command)
    return True


def visit(app, key):
    retried(app, "INCR", "all")
    retried(app, "INCR", key)
    assert ask(app, "GET", key, direct=True) == b"1", "<b>twice</b> at redis://:swordfish@db"


def failure(scenario, faults="lose-reply", system=Store, **options):
    with pytest.raises(ExplorationFailed) as raised:
        crosswind.explore(system, scenario, faults, **{"watch_s": 0.01, "recover_s": 0.1} | options)
    return raised.value.result


def outcomes(result):
    return [trial.outcome for trial in result.trials]


@real
def test_a_failure_is_blamed_reported_and_repeated(monkeypatch):
    result = failure(visit, "lose-request,lose-reply")
    assert outcomes(result) == ["ok", "ok", "ok", "FAIL"]
    [failed] = result.failures
    assert str(failed.point) == "lose-reply client -> db: INCR -> ok #2"

    page = result.report.read_text()
    data = result.report.with_name("exploration.json").read_text()
    assert page.count('class="reply broken"') == 1
    assert "Ready to accept connections" in page
    assert "&lt;b&gt;twice" in page
    assert "<b>twice" not in page
    assert "swordfish" not in page + data + text.summary(result)
    assert json.loads(data)["validity"] == "no"

    with pytest.raises(AssertionError, match="twice"):
        exec(text.scripted_test(result, failed) + "\ntest_lose_reply()", dict(globals()))
    monkeypatch.setenv(*shlex.split(text.command(result, failed))[0].split("="))
    assert [trial.point for trial in failure(visit).trials] == [failed.point]


@real
def test_a_correct_async_scenario_passes_inside_an_event_loop():
    async def visit_once(app, key):
        async with redis.asyncio.from_url(f"redis://{app.address('db')}", protocol=2, driver_info=None) as db:
            try:
                await db.sadd(key, "visit")
            except redis.ConnectionError:
                await db.sadd(key, "visit")
        assert ask(app, "SCARD", key, direct=True) == 1

    async def test():
        return crosswind.explore(Store, visit_once, "lose-request,lose-reply", watch_s=0.01)

    result = asyncio.run(test())
    assert outcomes(result) == ["ok", "ok"]
    assert result.complete


@real
def test_a_server_that_runs_already_gets_fresh_keys():
    with crosswind.start(Store) as server:

        class Running:
            roles = {"db": crosswind.External(str(server.address("db", direct=True)))}

        assert outcomes(failure(visit, system=Running)) == ["ok", "FAIL"]


@real
def test_a_scenario_that_fails_by_itself_blames_no_exchange():
    result = failure(lambda app, key: pytest.fail("wrong"))
    assert text.headline(result) == "the scenario fails without any fault"
    assert not result.trials


@real
def test_a_failure_that_does_not_come_back_is_not_green():
    retries = itertools.count()

    def once(app, key):
        assert not retried(app, "SET", key, 1) or next(retries)

    assert outcomes(failure(once, allow_gaps=True)) == ["FLAKY"]


@real
@pytest.mark.parametrize(("culprit", "expected"), [("SET", ["FAIL", "ok"]), ("APPEND", ["ok", "FAIL"])])
def test_a_fault_that_breaks_only_the_next_run_gets_the_blame(culprit, expected):
    def leaves_a_lock(app, key):
        locked = ask(app, "GET", "lock", direct=True)
        for command in ("SET", "APPEND"):
            if retried(app, command, key, 1) and command == culprit:
                ask(app, "SET", "lock", 1, direct=True)
        assert not locked

    result = failure(leaves_a_lock)
    assert outcomes(result) == expected
    assert result.failures[0].broke_next_run


@real
def test_a_late_exchange_of_one_run_does_not_take_the_fault_of_the_next():
    def with_late_statistics(app, key):
        retried(app, "BLPOP", key, 0.25)
        assert not retried(app, "INCR", key)
        threading.Timer(0.2, retried, (app, "INCR", "statistics")).start()

    assert outcomes(failure(with_late_statistics, skip="#", watch_s=1)) == ["ok", "FAIL"]


@real
def test_an_error_of_the_own_client_is_a_gap_and_no_failure():
    def careless(app, key):
        retried(app, "SET", key, 1)
        assert ask(app, "GET", key)

    with pytest.warns(IncompleteExploration, match="own client"):
        result = crosswind.explore(Store, careless, "lose-reply", watch_s=0.01)
    assert outcomes(result) == ["ok", "client error"]
    assert not result.complete
    assert "nothing was shown" in text.headline(failure(careless, only="GET"))


@real
def test_an_exchange_that_no_fault_hits_is_not_green():
    runs = itertools.count()

    def changing(app, key):
        retried(app, "SET", key, 1)
        if next(runs) < 3:
            ask(app, "GET", key)

    assert outcomes(failure(changing)) == ["ok", "not hit"]


@real
def test_traffic_without_names_is_explored_by_turns_and_does_not_pass():
    def inline(app, key):
        address = app.address("db")
        with (
            socket.create_connection((address.host, address.port)) as db,
            contextlib.suppress(ConnectionError),
        ):
            for _ in range(2):
                db.sendall(f"SET {key} 1\r\n".encode())
                db.recv(99)
        assert ask(app, "GET", key, direct=True)

    result = failure(inline)
    assert outcomes(result) == ["ok", "ok"]
    assert "only by turns" in text.summary(result)
    result.allow_gaps = True
    assert result.validity.value == "yes"
    assert not result.complete
    assert failure(inline, allow_gaps="db -> client").blocking_links == ["client -> db"]
    with pytest.warns(IncompleteExploration, match="only by turns"):
        crosswind.explore(Store, inline, "lose-reply", watch_s=0.01, allow_gaps="client -> db")


@real
def test_a_client_without_a_timeout_fails_under_hang():
    [failed] = failure(lambda app, key: ask(app, "SET", key, 1), "hang", timeout_s=2).failures
    assert "did not return within 2 s" in failed.error


@real
@pytest.mark.parametrize("guard", ["", "if redis.call('SETNX', KEYS[1] .. 'paid', 1) == 0 then return end "])
def test_each_write_is_tried_whatever_it_answers(guard):
    def order(app, key):
        retried(app, "EVAL", "redis.call('SET', KEYS[1], 'new')", 1, key + "state")
        retried(app, "EVAL", guard + "redis.call('INCR', KEYS[1])", 1, key)
        retried(app, "EVAL", "redis.call('SET', KEYS[1], 'done')", 1, key + "state")
        assert ask(app, "GET", key, direct=True) == b"1"

    if guard:
        result = crosswind.explore(Store, order, "lose-reply", watch_s=0.01)
        assert result.complete
        assert text.headline(result) == "the scenario survived 3 of 3 faults"
    else:
        tried = sorted((trial.point.label, trial.outcome) for trial in failure(order).trials)
        assert tried == [("EVAL (INCR) -> empty", "FAIL"), *[("EVAL (SET) -> empty", "ok")] * 2]


@real
def test_equal_polls_are_tried_once_and_other_reads_each_time():
    rounds = itertools.count(12)

    def waits(app, key):
        for _ in range(next(rounds)):
            retried(app, "GET", "result")
        assert not retried(app, "GET", "flag")

    result = failure(waits, only="-> empty")
    assert outcomes(result) == ["ok", "ok", "FAIL"]
    assert str(result.failures[0].point) == "lose-reply client -> db: GET -> empty #3 without repeats"
    with pytest.raises(AssertionError):
        exec(
            text.scripted_test(result, result.failures[0]) + "\ntest_lose_reply()",
            globals() | {"scenario": waits},
        )
    assert result.account.count("faults").equivalent >= 11
    assert "assumed repeats were tried" in text.summary(result)


@real
def test_an_exchange_of_the_first_run_is_tried_on_a_fresh_cluster(monkeypatch):
    result = failure(opens_an_account)
    [failed] = result.failures
    assert str(failed.point) == "lose-reply client -> db: INCR -> ok in the first run"
    assert result.complete
    with pytest.raises(AssertionError, match="bonus"):
        exec(text.scripted_test(result, failed) + "\ntest_lose_reply()", dict(globals()))
    monkeypatch.setenv("CROSSWIND_TRIAL", str(failed.point))
    assert [trial.point for trial in failure(opens_an_account).failures] == [failed.point]


def opens_an_account(app, key):
    if not ask(app, "EXISTS", "bonus", direct=True):
        retried(app, "INCR", "bonus")
    retried(app, "SET", key, 1)
    assert ask(app, "GET", "bonus", direct=True) == b"1", "two bonuses"


@pytest.mark.parametrize("word", ["", "x"])
def test_a_parameter_that_is_a_text_keeps_its_name(word):
    assert spell(sys._getframe(), system=word) == {"system": "word"}


def replies(*labels):
    return [
        Message(0, "worker", "db", "reply", it, hash((n, it)), "redis", False, None)
        for n, it in enumerate(labels)
    ]


def test_a_long_diagram_is_cut_around_the_fault():
    others = replies(*(f"<C{n}> -> ok" for n in range(2000)))
    hit = Message(0, "worker", "db", "reply", "POP -> ok", 0, "redis", False, "hang")
    picture = diagram([*others[:1500], hit, *others[1500:]])
    assert "reply never arrives" in picture
    assert "&lt;C1501" in picture
    assert picture.count("<g") < 100


def test_a_diagram_folds_idle_polls_and_shows_a_role_without_messages():
    polls = [
        Message(0, "worker", "db", side, label, number, "redis", False, None, is_repeat=number > 0)
        for number in range(50)
        for side, label in (("request", "POP"), ("reply", "POP -> empty"))
    ]
    picture = diagram(polls, roles=["db", "worker", "mailer"])
    assert picture.count('class="reply"') == 1
    assert "49 idle polls" in picture
    assert ">mailer<" in picture
    assert picture.count("no exchange") == 1


@pytest.mark.slow
def test_an_error_of_grpc_is_a_client_error_with_its_status():
    import grpc

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        channel = grpc.insecure_channel(
            f"127.0.0.1:{closed.getsockname()[1]}", [("grpc.enable_http_proxy", 0)]
        )
        with channel, pytest.raises(grpc.RpcError) as raised:
            channel.unary_unary("/Echo/Say")(b"", timeout=30)
    trial = Trial(None)
    describe(trial, Outcome.FAIL, raised.value, str)
    assert is_connection_error(raised.value, or_timeout=False)
    assert "StatusCode.UNAVAILABLE" in trial.error


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (urllib.error.URLError(ConnectionResetError()), True),
        (redis.ConnectionError(), True),
        (AssertionError(ConnectionResetError()), False),
        (FileNotFoundError(), False),
        (TimeoutError(), False),
        (redis.ResponseError("connection"), False),
    ],
)
def test_only_a_broken_connection_counts_as_a_client_error(error, expected):
    assert is_connection_error(error, or_timeout=False) is expected


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"faults": "partition"}, "there are: lose-request"),
        ({"faults": []}, "there are: lose-request"),
        ({"only": "("}, "regular expression"),
        ({"system": type("Running", (), {"nodes": {"a": "127.0.0.1:1"}})}, "needs local roles"),
        ({"repeats": 0}, "above 0"),
        ({"depth": 3}, "expected 1"),
        ({"allow_gaps": ["db"]}, "expected a link"),
        ({"timeout_s": None}, "above 0"),
        ({"scenario": lambda app: None}, "two arguments"),
        ({"scenario": lambda app, key: (yield)}, "generator"),
    ],
)
def test_bad_arguments_are_refused_before_anything_starts(options, message):
    with pytest.raises(PlanError, match=message):
        crosswind.explore(**{"system": Store, "scenario": visit} | options)


def test_a_starred_argument_shifts_no_name():
    def explore(system, scenario, faults):
        return spell(sys._getframe(1), system=system, scenario=scenario)

    spelled = explore(*["a system", "a scenario"], "race")
    assert spelled == {"system": "system", "scenario": "scenario"}
