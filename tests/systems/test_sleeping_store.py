"""A fault that silences nodes never passes a store whose nodes serve nothing, whatever the fault's name is."""

import os
import signal
import sys
import time

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import NEMESES
from crosswind.nemesis.does import UNDECLARED, Does, declared
from crosswind.nemesis.process.pause import Pause
from crosswind.system.loading import word_of
from tests.required import lacking
from tests.systems.stores.described import Quorum

SLEEP = """
import os, signal, sys
os.fork() or os._exit(0)  # a zombie never stops
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
print('asleep')
signal.pause()
"""


class Sleepers:
    """Its clients share a set in memory. The class offers all that lets a fault find a proof."""

    ports = {"unused": 7000}
    failover_s = 0.3
    ready = "asleep"
    versions = ("old", "new")

    def __init__(self):
        self.running = {}
        self.voters = {"node-1", "node-2", "node-3"}
        elements = set()

        class Client:
            def __init__(self, node, nodes): ...

            def add(self, element):
                elements.add(element)

            def members(self):
                return list(elements)

        self.Client = Client

    def start(self, node, nodes):
        self.running[node.name] = node.version
        return [sys.executable, "-uSc", SLEEP]

    def version_of(self, node):
        return self.running[node.name]

    def leads(self, node):
        return node.name == "node-1"

    def members(self, node):
        return sorted(self.voters)

    def remove(self, node, other):
        self.voters.discard(node.name)

    def add(self, node, other):
        self.voters.add(node.name)


class Roamers(Sleepers):
    """Its clients look at all nodes, so any of them may have served."""

    def __init__(self):
        super().__init__()
        self.Client.__init__ = lambda client, node, nodes: setattr(client, "nodes", list(nodes))


class Doze(Pause):
    name = "doze"
    does = UNDECLARED


class Freeze:
    def inject(self, node):
        os.kill(node.pid, signal.SIGSTOP)
        return "sent SIGSTOP"

    def heal(self, node):
        os.kill(node.pid, signal.SIGCONT)


class FreezeAll:
    def inject(self, nodes):
        return [Freeze().inject(node) for node in nodes]

    def heal(self, nodes):
        for node in nodes:
            Freeze().heal(node)


class Reboot:
    def inject(self, node, restart):
        return restart(node, kill=True)


class DeclaredReboot(Reboot):
    does = Does({"processes"}, restarts=True, outage=True)


class Hiccup:
    def inject(self, node):
        Freeze().inject(node)
        time.sleep(1)
        Freeze().heal(node)
        return "it stood still"


class Unseen:
    def inject(self, node):
        return "a hypervisor has suspended it"


class Suspend(Unseen):
    does = Does({"processes"}, outage=True)


def run(system, fault, runs):
    word = fault if isinstance(fault, str) else word_of(fault)
    try:
        plan = Plan("set", (word,), 1, system=word_of(system), time_limit_s=4, rate=200, network="proxies")
    except PlanError as error:
        if not NEMESES[word].needs & {"power", "disk", "disk-files"}:
            raise
        lacking("disk", "a disk that can lose power", error)
    result = run_plan(plan, runs)
    said = [verdict.summary for verdict in result.verdicts if verdict.valid is not Validity.YES]
    said += [
        warning
        for verdict in result.verdicts
        for warning in verdict.warnings
        if "own proof" in warning or "not checked" in warning
    ]
    return result.validity, "; ".join(said)


def silencing():
    """Yield each fault that silences nodes of a user's system. The gate runs one for each way to record that."""
    for name, fault in NEMESES.items():
        does = declared(fault)
        is_for_users = fault.on == "nodes" and "services" not in does.harms and "trigger" not in fault.needs
        # These nodes have no Raft, so they cannot play a scenario.
        # Nor do they have a state.
        is_for_users = is_for_users and not fault.needs & {"state", "catch-up"}
        if is_for_users and not does.is_scenario and {"processes", "unknown"} & does.harms:
            yield pytest.param(
                name, marks=pytest.mark.slow if name in ("kill", "rotate") else pytest.mark.long
            )


@pytest.mark.parametrize("name", list(silencing()))
def test_no_fault_that_silences_nodes_passes(name, tmp_path):
    validity, why = run(Sleepers(), name, tmp_path)
    assert validity is Validity.VACUOUS, why
    # The others find no proof here, since the nodes have neither files nor traffic.
    if not declared(NEMESES[name]).harms & {"disks", "data", "links"}:
        assert "missed the process that serves" in why


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", ["doze", Freeze, Reboot, *(pytest.param(it, marks=pytest.mark.long) for it in (Suspend, Hiccup))]
)
def test_nor_does_a_copy_of_pause_or_a_fault_of_a_user(fault, tmp_path, monkeypatch):
    monkeypatch.setitem(NEMESES, "doze", Doze())
    validity, why = run(Sleepers(), fault, tmp_path)
    assert validity is Validity.VACUOUS
    assert "missed the process that serves" in why


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "said"),
    [(Freeze, "not checked that Freeze hit"), (FreezeAll, "missed the process that serves")],
)
def test_only_a_fault_of_all_nodes_checks_clients_that_roam(fault, said, tmp_path):
    assert said in run(Roamers(), fault, tmp_path)[1]


def test_a_fault_that_needs_a_leader_names_the_missing_method():
    class Unled(Sleepers):
        leads = None

    with pytest.raises(PlanError, match="not supported without the method `leads`"):
        Plan("set", ("rotate",), 1, system=word_of(Unled()), network="proxies")


@pytest.mark.long
def test_a_fault_that_is_neither_seen_nor_declared_gets_a_warning(tmp_path):
    assert "only its own proof shows that Unseen had an effect" in run(Sleepers(), Unseen, tmp_path)[1]


@pytest.mark.long
@pytest.mark.parametrize("fault", ["doze", Freeze, Reboot, DeclaredReboot, Hiccup])
def test_a_store_whose_nodes_serve_passes_them(fault, tmp_path, monkeypatch):
    monkeypatch.setitem(NEMESES, "doze", Doze())
    assert run(Quorum, fault, tmp_path) == (Validity.YES, "")
