"""A run hits the leader first, and a pass without a failover says so."""

import asyncio
import json
import math
import threading
from collections import Counter
from types import SimpleNamespace

import pytest

from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude
from crosswind.clusters.user import base
from crosswind.harness import simulation
from crosswind.harness.judging import judge
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.harness.trial import Trial
from crosswind.nemesis.targets import choose_nodes
from crosswind.system.interface import Fail
from crosswind.system.loading import word_of
from crosswind.system.program import Program
from tests.checkers.runs.test_progress import TAKEN_OVER, run
from tests.systems.stores import described as stores

pytestmark = pytest.mark.slow


def primary_and_standbys(lag):
    """Return a set whose real nodes elect the primary. A new primary lacks the last `lag` elements of the old one."""
    state = SimpleNamespace(primary="node-1", elements=[])
    lock = threading.Lock()

    class Store(stores.Led):
        catch_up_s = 3

        class Client:
            def __init__(self, node, nodes):
                self.at = node

            def add(self, element):
                if not stores.ask(self.at, "leads"):
                    raise Fail("not the primary")
                with lock:
                    if state.primary != self.at.name:
                        state.primary = self.at.name
                        state.elements = state.elements[: -lag or None]
                    state.elements.append(element)

            def members(self):
                stores.ask(self.at, "leads")
                return list(state.elements)

    return word_of(Store)


def drawn(plan, scratch):
    trial = Trial(plan, plan.subject.clock(plan))
    trial.prepare(plan.subject.cluster(plan, scratch))
    return trial.schedule


class Replica(Program):
    failover_s = 1

    def leads(self, node):
        return node.name.endswith("-2")


class Roles:
    roles = {
        "lock": Replica("true", port=1, count=3),
        "db": Replica("true", port=2, count=3),
        "api": Program("true", port=3, count=2),
    }
    Client = stores.Led.Client


@pytest.mark.parametrize(
    ("system", "nemeses"),
    [
        (word_of(Roles), ("partition:db", "kill:db", "pause")),
        ("orchestrator", ("partition", "pause", "kill")),
    ],
)
def test_every_seed_hits_the_leader_first(system, nemeses, tmp_path):
    for seed in range(8):
        schedule = drawn(Plan("register", nemeses, seed, system=system), tmp_path)
        firsts = [next(step.target for step in schedule if step.word == word) for word in nemeses]
        assert firsts == ["isolate-leader", "leader", "leader"]


def test_a_role_without_leaders_and_the_simulator_keep_their_draws(tmp_path):
    plans = [Plan("register", ("pause:api",), seed, system=word_of(Roles)) for seed in range(12)]
    assert {drawn(plan, tmp_path)[0].target for plan in plans} >= {"one", "all"}
    plans = [Plan("register", ("kill",), seed, cluster="simulator") for seed in range(12)]
    assert {simulation.schedule_of(plan)[0].target for plan in plans} >= {"leader", "all"}
    for plan in plans:
        trial = Trial(plan, plan.subject.clock(plan))
        trial.prepare(simulation.cluster_of(plan, trial.clock, simulation.tuning(plan), keeps_events=False))
        assert trial.schedule == simulation.schedule_of(plan)


def test_an_aimed_fault_hits_the_leader_of_its_role(tmp_path, monkeypatch):
    # Two roles have a leader each, so the wait for a single leader can only time out.
    monkeypatch.setattr("crosswind.clusters.user.base.SETTLES_WITHIN_S", 0.0)
    plan = Plan("register", ("kill:db",), 1, system=word_of(Roles))
    cluster = plan.subject.cluster(plan, tmp_path)
    cluster._direct_nodes |= {
        name: SimpleNamespace(name=name, listen={}, address={}) for name in cluster.nodes
    }

    async def choose():
        try:
            await cluster._until_usable()
            return {(await choose_nodes(cluster, "leader", 0.0, aim="db")).nodes for _ in range(20)}
        finally:
            await cluster._end_user_code()

    assert asyncio.run(choose()) == {("db-2",)}


@pytest.mark.parametrize(("claims", "sharded"), [(3, False), (math.inf, True)])
def test_only_lasting_claims_of_two_nodes_mean_shards(claims, sharded, tmp_path, monkeypatch):
    monkeypatch.setattr(base, "SETTLES_WITHIN_S", 0.1 if sharded else 60)
    asked = Counter()

    class Store(stores.Led):
        def leads(self, node):
            asked[node.name] += 1
            return node.name == "node-1" or (node.name == "node-2" and asked[node.name] <= claims)

    plan = Plan("set", ("kill",), 1, system=word_of(Store))
    cluster = plan.subject.cluster(plan, tmp_path)
    cluster._direct_nodes |= {
        name: SimpleNamespace(name=name, listen={}, address={}) for name in cluster.nodes
    }

    async def start():
        try:
            await cluster._until_usable()
            return cluster._sharded
        finally:
            await cluster._end_user_code()

    assert asyncio.run(start()) is sharded


def test_warnings_fit_the_outcome():
    def warnings(leaders, valid):
        model = Verdict("set-full", Validity.YES, "", warnings=(f"none succeeded, {judge.SAYS_LITTLE}",))
        verdicts = [
            Verdict("coverage", Validity.YES, ""),
            model,
            conclude("exits", "", anomalies=[Anomaly("exit", "gone")] if valid is Validity.NO else []),
        ]
        judged = judge._with_warnings(verdicts, run(leaders=leaders, served_s=()))
        return [warning.partition(",")[0] for verdict in judged for warning in verdict.warnings]

    assert warnings({1: "n1"}, Validity.YES) == ["no failover happened", "none succeeded"]
    assert warnings(TAKEN_OVER, Validity.YES) == ["none succeeded"]
    assert warnings({1: "n1"}, Validity.NO) == []


@pytest.mark.parametrize(("lag", "valid"), [(3, Validity.NO), (0, Validity.YES)])
def test_one_drawn_partition_finds_a_loss_at_the_failover(lag, valid, tmp_path):
    result = run_plan(
        Plan("set", ("partition",), 4, system=primary_and_standbys(lag), time_limit_s=3), tmp_path
    )
    assert result.validity is valid, result.verdicts
    assert (
        next(verdict for verdict in result.verdicts if verdict.checker == "progress").evidence["failovers"]
        > 0
    )
    page = (result.directory / "report.html").read_text()
    assert ("failover to node-" in page, "no failover happened" in page) == (bool(lag), False)


def test_a_stored_schedule_may_spare_the_leader_and_its_pass_says_so(tmp_path):
    step = {"number": 0, "nemesis": "partition", "target": "isolate-random", "options": {"pick": 0.9}}
    file = tmp_path / "schedule.json"
    file.write_text(
        json.dumps([step | {"at_s": 1, "action": "inject"}, step | {"at_s": 2.5, "action": "heal"}])
    )
    plan = Plan("set", (), 4, system=primary_and_standbys(0), time_limit_s=3, schedule=str(file))
    result = run_plan(plan, tmp_path)
    assert result.validity is Validity.YES, result.verdicts
    page = (result.directory / "report.html").read_text()
    assert ("no failover happened" in page) == (result.leader_changes == 0)
    assert {step.target for step in result.schedule} == {"isolate-random"}
