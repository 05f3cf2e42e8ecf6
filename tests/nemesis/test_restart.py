"""Maintenance actions and users' own faults restart nodes."""

import asyncio
from itertools import pairwise
from random import Random
from types import SimpleNamespace

import pytest

from crosswind.clusters.user.actions import actions_of
from crosswind.clusters.user.clients.client import Calls
from crosswind.nemesis import NEMESES
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Setting
from crosswind.nemesis.operator.maintenance import RESTART_GAP_S, Maintenance
from crosswind.nemesis.operator.restart import NotRestarted
from crosswind.nemesis.own import OwnFault
from tests.nemesis.fake import NODES, FakeCluster, step


@pytest.fixture(autouse=True)
def no_time_down(monkeypatch):
    monkeypatch.setattr("crosswind.nemesis.operator.restart.DOWN_S", 0)


def carry_out(way, method, cluster=None):
    """Return the evidence of one action or one fault, and the cluster."""
    cluster = cluster or FakeCluster()
    calls = Calls()
    cluster.call = calls.call
    cluster.actions = lambda: actions_of(SimpleNamespace(maintenance=["act"], act=method))
    nemesis = NEMESES[way] if way == "maintenance" else OwnFault("own", SimpleNamespace(inject=method))
    one = step("maintenance", "one", action="act", seed=0, pick=0.0)

    async def both():
        await nemesis.inject(cluster, one)
        return await nemesis.heal(cluster, one)

    try:
        return asyncio.run(both()), cluster
    finally:
        calls.close()


def blocking(node, restart):
    return restart(node)


async def awaiting(node, restart):
    return await restart(node, kill=True)


@pytest.mark.parametrize("way", ["maintenance", "own"])
@pytest.mark.parametrize(("method", "said"), [(blocking, "stopped"), (awaiting, "killed")])
def test_the_node_is_a_new_process(way, method, said):
    evidence, cluster = carry_out(way, method)
    assert evidence.took_effect
    assert f"{NODES[0]} was {said} and started again" in evidence.summary
    assert cluster.pids[NODES[0]] != FakeCluster().pids[NODES[0]]
    assert not in_force(cluster).silenced


def test_a_bug_while_the_node_is_down_is_told_and_the_node_starts():
    cluster = FakeCluster()
    states = []

    def broken():
        states.append(cluster.states[NODES[0]])
        raise KeyError("index")

    evidence, _ = carry_out("maintenance", lambda node, restart: restart(node, while_down=broken), cluster)
    assert "KeyError" in evidence.facts["bug"]
    assert states != ["S"] == [cluster.states[NODES[0]]]


def test_a_fault_that_raises_after_its_restart_is_not_repeated():
    calls = []
    with pytest.raises(RuntimeError, match="ZeroDivisionError"):
        carry_out("own", lambda node, restart: calls.append(restart(node)) or 1 / 0)
    assert len(calls) == 1


def test_a_node_that_stays_away_is_told_even_if_the_action_hides_it():
    cluster = FakeCluster()

    async def never(nodes):
        raise OSError("it is not ready")

    def hiding(node, restart):
        with pytest.raises(NotRestarted):
            restart(node)

    cluster.start_nodes = never
    with pytest.raises(NotRestarted, match="not ready"):
        carry_out("maintenance", hiding, cluster)


@pytest.mark.parametrize("way", ["maintenance", "own"])
def test_a_parameter_restart_with_a_default_keeps_it(way):
    evidence, _ = carry_out(way, lambda node, restart=False: f"restart is {restart}")
    assert "restart is False" in evidence.summary


def test_a_restart_has_its_time_and_every_action_its_turn():
    steps = Maintenance(["bounce", "compact"], ["bounce"]).plan(Random(1), Setting(NODES, 12), 0)
    gaps = {
        (heal.options["action"], inject.at_s - heal.at_s >= RESTART_GAP_S)
        for heal, inject in pairwise(steps)
        if heal.action == "heal"
    }
    assert gaps == {("bounce", True), ("compact", False)}
