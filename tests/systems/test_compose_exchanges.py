"""Faults at exchanges, races and gaps in the containers of an unchanged Compose file."""

import socket
from functools import partial

import pytest

import crosswind
from tests.systems.compose import tellers
from tests.systems.compose.images import stand_in
from tests.systems.compose.tellers import get

pytestmark = [pytest.mark.docker(images=False)]


@pytest.fixture(scope="module", autouse=True)
def images():
    with pytest.MonkeyPatch.context() as patch:
        for name in ("postgres", "mariadb", "redis", "python"):
            patch.setenv(f"{name.upper()}_IMAGE", stand_in(name))
        yield


@pytest.fixture(scope="module")
def app(images):
    with crosswind.start(tellers.Exchanges) as app:
        yield app


@pytest.fixture
def api(app):
    return partial(get, app.address("api"))


def test_services_become_roles_and_see_their_real_callers(app, api):
    assert app.roles == {
        "api": "api",
        "client-service": "client-service",
        "db": "db",
        "maria": "maria",
        "worker-1": "worker",
        "worker-2": "worker",
    }
    assert api("/caller") == "True"
    assert app.node("api").run("cat /proc/sys/net/core/somaxconn").stdout.strip() == "99"
    assert "GET /caller" in app.output("api")


def test_a_large_reply_arrives_whole_and_a_direct_one_is_unseen(app):
    before = len(app.exchanges())
    assert len(get(app.address("api", direct=True), "/much/20")) == 20 << 20
    assert not [it for it in app.exchanges(before) if it.source == "client"]


def test_a_lost_reply_doubles_a_row_and_a_lost_request_does_not(app, api):
    for fault, rows in {"lose-reply": "2", "lose-request": "1"}.items():
        with app.fault(fault, "api", "db", at="COMMIT"):
            api(f"/open/postgres/{fault}")
        assert api(f"/count/{fault}") == rows


def test_the_test_sees_a_reset_and_a_close_as_they_are(app):
    def ask():
        with socket.create_connection((app.address("api").host, app.address("api").port), 20) as api:
            api.sendall(b"GET /much/0 HTTP/1.0\r\n\r\n")
            return api.recv(99)

    with app.fault("lose-reply", "client", "api"), pytest.raises(ConnectionResetError):
        ask()
    with app.fault("close", "client", "api"):
        assert ask() == b""


def test_a_crash_ends_all_processes_before_the_next_statement(app, api):
    with app.fault("crash", "api", "db", at="INSERT"), pytest.raises(ConnectionError):
        api("/open/postgres/crash")
    assert api("/count/crash") == "0"


def test_a_restarted_store_keeps_its_data_and_its_address(app, api):
    with app.fault("restart", "api", "db", at="COMMIT"), pytest.raises(ConnectionError):
        api("/open/postgres/restart")
        api("/count/restart")
    assert api("/count/restart") == "1"


def test_a_service_that_fails_starts_again_as_its_file_says(app, api):
    with pytest.raises(ConnectionError):
        api("/end")
    app.settle()
    assert [(restart["node"], restart["code"]) for restart in app.restarts] == [("api", 3)]
    assert api("/much/0") == ""


def test_faults_of_nodes_and_links_are_proven(app, api):
    with app.paused("worker"):
        pass
    with app.stopped("client-service"), pytest.raises(ConnectionError):
        api("/ask/stopped")
    with app.fault("latency", "api", "db", extra_ms=50):
        api("/caller")
    assert app.eventually(lambda: api("/ask/again") == "True")


@pytest.mark.parametrize("store", ["postgres", "mysql"])
@pytest.mark.parametrize(("how", "balances"), [("read", ["1", "1"]), ("lock", ["1", "2"])])
def test_an_order_loses_an_update_unless_the_second_actor_waits_for_a_lock(app, api, store, how, balances):
    api(f"/open/{store}/{how}")
    add = partial(api, f"/add/{store}/{how}/{how}")
    with app.in_order("A:2 B:2 A:2") as order:
        assert app.together(add, add) == balances
    assert any(step.waited for step in order.trace.steps) == (how == "lock")
    assert not order.trace.doubts


def test_a_worker_with_a_port_is_an_actor_and_a_wait_in_redis_is_no_guess(app, api):
    with app.in_order("A:3") as order:
        assert app.together(lambda: api("/ask/race")) == ["True"]
    assert {step.actor for step in order.trace.steps} == {"A", "worker-1"}
    assert not order.trace.doubts


def test_traffic_past_the_relays_is_reported_and_dns_is_not(app, api):
    api("/caller")
    assert (app.strangers(), app.bypasses()) == ([], [])
    unused = api("/escape")
    assert app.strangers() == [("api", f"{unused}:443")]
    udp, ipv6, unix = app.bypasses()
    assert udp.startswith("api sends UDP to port 8125 of worker-")
    assert ipv6.startswith("api calls port 9100 of worker-")
    assert unix.startswith("api shares the Unix socket /shared/api.sock")
