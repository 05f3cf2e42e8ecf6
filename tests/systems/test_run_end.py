"""The end of a run, mistakes in a client, and interruptions. The stores live in this process; nodes only sleep."""

import asyncio
import signal
import socket
import sys
import time
from decimal import Decimal
from pathlib import Path

import pytest

import crosswind
from crosswind.clusters.user.clients.routes import GIVEN, ClientRoutes
from crosswind.harness.planning.plan import Plan
from crosswind.reports.stored.record import load
from crosswind.system.interface import Address, Node
from crosswind.workloads.answers import ShapeError

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]

ELEMENTS = []
RULES = {}


@pytest.fixture(autouse=True)
def short_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("crosswind.harness.clients.roll_call.PAUSE_S", 0.02)
    monkeypatch.setattr(sys.modules["crosswind.checkers.runs.progress"], "lag_within", lambda *_: 0)
    monkeypatch.setattr(Plan, "length_s", property(lambda plan: 0.8 if plan.nemeses == ("none",) else 3))
    ELEMENTS.clear()
    RULES.clear()


def late():
    return len(ELEMENTS) > 15


class Store:
    ports = {"unused": 7000}
    catch_up_s = 1

    def start(self, node, nodes):
        return crosswind.Start(["sleep", 600], env={"HOME": node.directory})

    def ready(self, node):
        return True

    class Client:
        def __init__(self, node, nodes):
            self.name = node.name

        def refuse(self):
            if error := RULES.get("error", lambda node: None)(self.name):
                raise error

        def add(self, element):
            self.refuse()
            ELEMENTS.append((element, time.monotonic()))

        def members(self):
            self.refuse()
            shown = RULES.get("shown", lambda node, element, age_s: True)
            return [Decimal(e) for e, at_s in ELEMENTS if shown(self.name, e, time.monotonic() - at_s)]


def outcome(system=Store, nemesis="none", **options):
    try:
        crosswind.run(system, "set", nemesis, seed=2, rate=200, **options)
    except AssertionError as failure:
        return " ".join(str(failure).split())
    return "PASS"


def follower(node):
    leader = "node-2" if late() else "node-1"
    return node != leader and crosswind.Fail(f"{leader} is the leader")


def third(error, otherwise=lambda node: None):
    return lambda node: error if late() and node == "node-3" else otherwise(node)


@pytest.mark.parametrize(
    ("rules", "said"),
    [
        ({"error": follower}, "PASS"),
        ({"error": third(TimeoutError(), follower)}, "FAIL Every node serves again"),
        ({"error": third(crosswind.Fail("still loading"), follower)}, "UNKNOWN progress: node-3"),
        ({"error": third(crosswind.Fail("not the leader"))}, "FAIL Every node serves again"),
        ({"shown": lambda node, element, age_s: age_s > 0.5}, "PASS"),
        (
            {"shown": lambda node, element, age_s: node != "node-2" or element < 9},
            "FAIL An acknowledged write",
        ),
    ],
)
def test_every_node_is_asked_at_the_end(rules, said):
    RULES.update(rules)
    assert outcome().startswith(said)


class Jobs(Store):
    def settled(self, nodes):
        return time.monotonic() - ELEMENTS[-1][1] > 2


class Busy(Store):
    catch_up_s = 0.2

    def settled(self, nodes):
        return False


def test_queued_work_is_waited_for_but_lost_work_is_not_excused():
    assert outcome(Busy).startswith("UNKNOWN coverage: `settled` was not true")
    ELEMENTS.clear()
    RULES["shown"] = lambda node, element, age_s: age_s > 2
    assert outcome(Jobs) == "PASS"
    ELEMENTS.clear()
    RULES["shown"] = lambda node, element, age_s: age_s > 2 and element != 1
    assert outcome(Jobs).startswith("FAIL An acknowledged write")


class Roaming(Store):
    class Client(Store.Client):
        def __init__(self, node, nodes):
            self.name = nodes[0].name


def test_an_operation_at_a_paused_node_voids_the_proof_unless_another_node_may_have_served_it():
    assert outcome(nemesis="pause").startswith("VACUOUS coverage: pause (step 0) is not proven")
    ELEMENTS.clear()
    assert outcome(Roaming, "pause") == "PASS"
    ELEMENTS.clear()
    assert "while node-1 was dead" in outcome(Roaming, "kill", nodes=1)


def test_a_client_that_follows_a_redirect_is_noticed():
    with socket.create_server(("127.0.0.1", 0)) as a, socket.create_server(("127.0.0.1", 0)) as b:
        at = {"a": {"p": Address(f"127.0.0.1:{a.getsockname()[1]}")}}
        routes = ClientRoutes({"a": Node("a", Path(), at["a"], at["a"])})
        routes.watch()
        GIVEN.set("a")
        for server, stay in ((a, True), (b, False)):
            socket.create_connection(server.getsockname()).close()
            assert routes.stay is stay
        routes.close()


class Formed(Store):
    failover_s = 0.1

    def leads(self, node):
        return "peers" in RULES and node.name == "node-1"

    def prepare(self, nodes):
        assert "peers" not in RULES
        RULES["peers"] = nodes


def test_prepare_may_form_the_cluster_from_addresses_that_lead_through_the_links():
    assert outcome(Formed) == "PASS"
    assert all(node.address != node.listen for node in RULES["peers"])


class Leaderless(Store):
    failover_s = 3


def test_failover_s_makes_faults_longer_without_leaders_too():
    assert Plan("set", ("pause",), 1, system=f"{__file__}:Leaderless").pace == 5


class Rows(Store):
    class Client(Store.Client):
        def members(self):
            return [(element,) for element in super().members()]


class Nothing(Store):
    class Client(Store.Client):
        def members(self):
            super().members()


@pytest.mark.parametrize(("system", "said"), [(Rows, r"row\[0\] for row"), (Nothing, "returns nothing")])
def test_a_wrong_shape_is_told_at_the_rehearsal(system, said):
    with pytest.raises(ShapeError, match=f"^Client.members .*{said}.*$"):
        outcome(system)
    assert not late()


def test_a_timeout_in_an_async_test_leaves_the_history_and_the_report():
    def time_out(node):
        if late() and RULES.pop("error", None):
            signal.raise_signal(signal.SIGUSR1)

    async def test():
        outcome()

    RULES["error"] = time_out
    before = signal.signal(signal.SIGUSR1, lambda *_: pytest.fail("Timeout"))
    try:
        with pytest.raises(pytest.fail.Exception, match="Timeout"):
            asyncio.run(test())
    finally:
        signal.signal(signal.SIGUSR1, before)
    run = load(Path("reports/runs/latest"))
    assert len(run.history.ops) > 30
    assert run.meta["status"] == "crashed: Failed: Timeout"
    assert run.validity != "yes"
    assert (run.path / "report.html").exists()
