"""Each fault of `explore` finds a broken program, also as the printed test, and lets its correct twin pass."""

import contextlib
import shutil
import socket
import threading
import warnings
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest
import redis

import crosswind
from crosswind.applications.api import ExplorationFailed, IncompleteExploration
from crosswind.applications.explore.running import runner
from crosswind.applications.report import text
from crosswind.applications.results.result import PAIRS
from crosswind.clusters.proxies.exchanges import InFlight, Parser
from crosswind.harness.errors import PlanError
from tests.applications.explore import explored as programs

pytestmark = [
    pytest.mark.systems,
    pytest.mark.skipif(not shutil.which("redis-server"), reason="needs Redis"),
    pytest.mark.usefixtures("sampled_last_round", "only_the_search"),
]
QUICK = {"recover_s": 3, "repeats": 1}
PROGRAMS = programs.__file__


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(runner, "PATIENCE_S", 1)


def program(name, correct, *addresses, **options):
    command = ["{python}", PROGRAMS, name, "correct" if correct else "broken", *addresses]
    return crosswind.Program(command, **options)


def shop(**roles):
    return SimpleNamespace(roles=roles)


def with_worker(name):
    return lambda correct: shop(db=crosswind.Redis(), worker=program(name, correct, "{db}", ready="working"))


def explored(system, scenario, faults, **options):
    try:
        with warnings.catch_warnings(action="ignore", category=IncompleteExploration):
            return crosswind.explore(system, scenario, faults, **{"watch_s": 0.1} | options)
    except ExplorationFailed as error:
        return error.result


def check_twins(make, scenario, faults, line, error, **options):
    """Check that exactly this trial fails, and that the twin passes it. Return the twin's result.

    make, scenario: the system and the scenario. One of them may be the program, and both are told if it is correct
    """
    found = explored(make(False), scenario(False), faults, **options)
    assert [str(failure.point) for failure in found.failures] == [line], text.summary(found)
    assert error in found.failures[0].error
    source = text.scripted_test(found, found.failures[0])
    test = f"{source}\n{source.split()[1].rstrip(':')}"
    with pytest.raises(Exception) as raised:
        exec(test, globals() | {"system": make(False), "scenario": scenario(False)})
    assert raised.typename == found.failures[0].error.partition(":")[0]
    exec(test, globals() | {"system": make(True), "scenario": scenario(True)})
    twin = explored(make(True), scenario(True), faults, **options)
    assert twin.validity.value == "yes", text.summary(twin)
    assert line in [str(trial.point) for trial in twin.trials if trial.outcome == "ok"]
    return twin


def connect(app, *, direct=False):
    return programs.connect(app.address("db", direct=direct))


def order(app, key):
    with connect(app, direct=True) as db:
        db.rpush("jobs", key)
        app.eventually(lambda: not db.llen("jobs"), within_s=2)
    assert (app.directory / key).read_text() == "x", "done twice"


def test_a_crash_between_the_work_and_its_acknowledgement():
    line = "crash worker -> db: LREM"
    system = with_worker("acknowledges_last")
    check_twins(system, lambda _: order, "crash", line, "done twice", only="LREM")


class Lines(Parser):
    def __init__(self):
        self.waiting = InFlight()

    def requests(self, stream):
        while True:
            exchange = yield from stream.begin("lines")
            exchange.name = (yield from stream.line()).split()[0].decode()
            exchange.one_way = exchange.name == "ACK"
            if not exchange.one_way:
                self.waiting.add(exchange, None)

    def replies(self, stream):
        while True:
            yield from stream.begin("lines")
            stream.answer(self.waiting.popleft()[0])
            yield from stream.line()
            stream.exchange.outcome = "ok"


@pytest.mark.long
def test_a_crash_after_a_message_that_gets_no_reply():
    def system(correct):
        queue = program("hands_out_lines", correct, "{listen}", port=7000, parser=Lines)
        return shop(queue=queue, worker=program("takes_lines", correct, "{queue}", ready="working"))

    def job(app, key):
        (app.directory / f"{key}.job").touch()
        app.eventually(lambda: not (app.directory / f"{key}.job").exists())
        app.eventually((app.directory / key).exists, within_s=2)

    check_twins(system, lambda _: job, "crash", "crash worker -> queue: ACK -> sent", "NotInTime", only="ACK")


def test_a_restarted_server_has_forgotten_the_script():
    line = "restart worker -> db: LREM"
    check_twins(with_worker("keeps_a_script"), lambda _: order, "restart", line, "NotInTime", only="LREM$")


def test_stays_outlasts_a_restart_and_then_checks_again():
    with crosswind.start(db=crosswind.Redis("--appendonly", "no")) as app, connect(app, direct=True) as db:
        db.set("kept", 1)
        with (
            pytest.raises(AssertionError, match="not stay true"),
            app.fault("restart", "client", "db") as fault,
        ):
            with pytest.raises(redis.ConnectionError):
                connect(app).get("kept")
            app.stays(lambda: db.get("kept"), for_s=1)
        assert fault.hit == "GET -> ok"
        with pytest.raises(PlanError, match="does not support before=True"):
            app.fault("hang", "client", "db", before=True)


@pytest.mark.long
def test_a_fault_that_ends_a_regular_exchange_is_blamed():
    line = "crash worker -> db: SET -> ok"
    system = with_worker("sweeps_under_a_lock")
    check_twins(system, lambda _: order, "crash", line, "worker -> db: DEL", only="SET -> ok$", **QUICK)


@pytest.mark.long
def test_trials_on_a_damaged_cluster_are_repeated():
    only = "(SET -> ok|LREM -> ok|ZREMRANGEBYSCORE -> 0)$"
    found = explored(with_worker("sweeps_under_a_lock")(False), order, "crash", only=only, **QUICK)
    outcomes = {trial.point.label: trial.outcome for trial in found.trials}
    assert outcomes == {"SET -> ok": "FAIL", "ZREMRANGEBYSCORE -> 0": "FAIL", "LREM -> ok": "ok"}


def test_a_failure_does_not_hide_that_the_trial_before_has_ended_an_exchange():
    def retried(db, *command):
        try:
            db.execute_command(*command)
        except redis.ConnectionError:
            db.execute_command(*command)
            return True
        return False

    def scenario(app, key):
        with connect(app) as db:
            stopped = app.directory / "stopped"
            if not stopped.exists() and retried(db, "DEL", "old"):
                stopped.touch()
            assert not retried(db, "INCR", key)

    found = explored(store(False), scenario, "lose-reply", recover_s=0.1)
    assert [failure.vanished for failure in found.failures] == [[("client", "db", "DEL")], []]


def store(_):
    return shop(db=crosswind.Redis())


def two_users(correct):
    def scenario(app, key):
        with connect(app, direct=True) as db:
            db.mset({"ann": "ann", "bob": "bob"})
        address = app.address("db")
        answers = {}
        with contextlib.ExitStack() as connections:
            db = None
            for user in ("ann", "bob"):
                db = db or connections.enter_context(
                    socket.create_connection((address.host, address.port), 0.5)
                )
                try:
                    db.sendall(f"*2\r\n$3\r\nGET\r\n$3\r\n{user}\r\n".encode())
                    answers[user] = db.recv(9).decode().split()[1]
                except TimeoutError:
                    db = db.close() if correct else db
        assert all(user == answer for user, answer in answers.items()), "another's data"

    return scenario


def test_a_late_reply_goes_to_the_next_request():
    assert check_twins(
        store, two_users, "late-reply", "late-reply client -> db: GET -> ok", "another's"
    ).complete


def test_a_reply_that_the_caller_waits_for_is_not_late():
    def patient(app, key):
        with connect(app) as db:
            assert db.incr(key) == 1

    result = explored(store(True), patient, "late-reply", late_s=0.1)
    assert [trial.outcome for trial in result.trials] == ["waited"]
    assert result.validity.value == "vacuous"
    with (
        crosswind.start(store(True)) as app,
        pytest.raises(crosswind.NoEffect, match="client did not give up"),
        app.fault("late-reply", "client", "db", late_s=0.1),
    ):
        patient(app, "key")


def post(app, key, timeout_s=2):
    with contextlib.closing(HTTPConnection(str(app.address("api")), timeout=timeout_s)) as http:
        http.request("POST", f"/orders/{key}")
        return http.getresponse()


def visit(app, key):
    assert post(app, key).status == 204


def provider(correct):
    return shop(api=program("charges", correct, "{listen}", port=8000))


def test_a_gateway_fails_after_the_server_has_acted():
    def pay(app, key):
        app.eventually(lambda: post(app, key).status == 204)
        assert (app.directory / key).read_text() == "x", "charged twice"

    line = "error-reply client -> api: POST /orders/* -> 204"
    twin = check_twins(provider, lambda _: pay, "error-reply", line, "charged twice")
    assert twin.complete
    assert [trial.notes for trial in twin.trials] == [
        ["the caller got 503 Service Unavailable"],
        ["the caller got 502 Bad Gateway"],
    ]


def test_a_check_of_the_data_after_an_error_status_is_no_client_error():
    def all_or_nothing(app, key):
        assert post(app, key).status == 204 or not (app.directory / key).exists()

    assert [trial.outcome for trial in explored(provider(True), all_or_nothing, "error-reply").trials] == [
        "ok",
        "FAIL",
    ]


def service(correct):
    return shop(db=crosswind.Redis(), api=program("stores", correct, "{listen}", "{db}", port=8000))


def test_a_service_that_freezes_for_every_client():
    line = "hang api -> db: SET -> ok"
    check_twins(service, lambda _: visit, "hang", line, "TimeoutError", only="api -> db")


def test_a_correct_service_passes_all_faults():
    result = explored(service(True), visit, "all")
    assert result.validity.value == "yes", text.summary(result)
    assert len({trial.point.fault for trial in result.trials if trial.hit}) == 10
    assert {trial.outcome for trial in result.trials if trial.point.source == "client"} == {"client error"}


def pays_after_a_look(correct):
    """Return a scenario that looks, after a broken connection, whether its write has arrived."""

    def scenario(app, key):
        def has_arrived():
            try:
                return db.exists(key)
            except redis.ConnectionError:
                return has_arrived() if correct else False

        with connect(app) as db:
            try:
                db.incr(key)
            except redis.ConnectionError:
                if not has_arrived():
                    db.incr(key)
        with connect(app, direct=True) as db:
            assert db.get(key) == b"1", "paid twice"

    return scenario


def test_a_second_fault_hits_the_recovery(monkeypatch):
    line = "lose-reply client -> db: INCRBY -> ok; then lose-reply client -> db: EXISTS -> ok"
    assert explored(store(False), pays_after_a_look(False), "lose-reply").complete
    twin = check_twins(store, pays_after_a_look, "lose-reply", line, "paid twice", depth=2)
    assert twin.complete
    assert text.headline(twin).endswith("1 of 1 faults and 1 of 1 pairs of faults")

    cut = explored(store(False), pays_after_a_look(False), "lose-reply", depth=2, budget_s=1e-9)
    assert not cut.complete
    assert cut.account.count(PAIRS).missed == 1
    assert "budget_s" in cut.gaps[0]
    monkeypatch.setenv("CROSSWIND_TRIAL", line)
    assert [
        str(failure.point)
        for failure in explored(store(False), pays_after_a_look(False), "lose-reply").failures
    ] == [line]


def test_a_role_that_is_still_starting_can_crash_again():
    with crosswind.start(with_worker("keeps_a_script")(True)) as app:
        with (
            app.fault("crash", "worker", "db", at="LREM", before=True) as first,
            app.fault("crash", "worker", "db", at="SCRIPT", after=first),
        ):
            order(app, "key")
        assert app.output("worker").count("working") == 2
        assert sum("crash" in it for it in app.story) == 2


@pytest.fixture
def mock():
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.send_response(204)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_server_that_is_no_role_is_a_gap_of_its_link(mock):
    def retries(app, key):
        app.eventually(lambda: post(app, key).status == 204)

    def calling(address, **roles):
        return shop(**roles, api=program("calls_a_provider", True, "{listen}", address, port=8000))

    result = explored(calling(mock), retries, "lose-reply", allow_gaps="client -> api")
    [gap] = result.gaps
    assert result.validity.value == "unknown"
    assert f"api calls {mock}" in gap
    assert "crosswind.External" in gap
    assert f'allow_gaps=["client -> api", "api -> {mock}"]' in text.summary(result)

    accepted = explored(calling(mock), retries, "lose-reply", allow_gaps=[f"api -> {mock}"])
    assert accepted.validity.value == "yes"
    assert not accepted.complete
    assert explored(calling("{bank}", bank=crosswind.External(mock)), retries, "lose-reply").complete
    with pytest.raises(PlanError, match="'apy', which is not a role"):
        explored(calling(mock), retries, "lose-reply", allow_gaps="client -> apy")


def test_a_lasting_connection_is_seen_whatever_names_its_server(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as tcp, socket.socket(socket.AF_UNIX) as unix:
        unix.bind(path := f"\0crosswind-test-{tcp.getsockname()[1]}")
        unix.listen()
        (tmp_path / "caller.py").write_text(
            f"import socket, time\na = socket.create_connection({tcp.getsockname()})\n"
            f"b = socket.socket(socket.AF_UNIX)\nb.connect({path!r})\nprint('working', flush=True)\ntime.sleep(99)"
        )
        caller = crosswind.Program(["{python}", str(tmp_path / "caller.py")], ready="working")
        with crosswind.start(caller=caller) as app:
            assert set(app.strangers()) == {
                ("caller", f"127.0.0.1:{tcp.getsockname()[1]}"),
                ("caller", f"@{path[1:]}"),
            }
