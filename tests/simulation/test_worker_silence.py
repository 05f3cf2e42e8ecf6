"""A change of leader neither causes nor hides an offline worker, and the checker `workers` sees both."""

import asyncio
import json
from dataclasses import replace

import pytest

from crosswind.checkers.raft.workers import workers
from crosswind.clusters.orchestrator.simulation import knobs, node
from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.harness.adapters import orchestrator
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.harness.search.probe import probe
from crosswind.nemesis.targets import links_of
from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.mutants import planted
from tests.checkers.build import fault, history, ops

pytestmark = pytest.mark.slow

STOP_S = 6
END_S = 46


class Forgiving(Registry):
    """A broken registry that gives every worker a new start in each term."""

    def views(self):
        self._forget_earlier_terms()
        for name in self._replica.machine.workers:
            self._heard_s.setdefault(name, self._now_s())
        return super().views()


def watched(target, up_s, down_s):
    """Stop the first worker, and kill the target again and again. Return the history of the leaders' answers."""
    cluster = SimCluster(3, knobs=knobs.Knobs(snapshot_entries=20), workers=True)
    states = []
    observations = []

    async def harm():
        await asyncio.sleep(STOP_S - cluster.now_ns() / 1e9)
        await cluster.stop_nodes(cluster.workers[:1])
        while cluster.now_ns() / 1e9 + up_s + down_s < END_S:
            await asyncio.sleep(up_s)
            hit = cluster.nodes if target == "all" else [await cluster.leader() or cluster.nodes[0]]
            await cluster.kill(hit, lose_unsynced=True)
            await asyncio.sleep(down_s)
            await cluster.start_nodes(hit)
        await asyncio.sleep(END_S - cluster.now_ns() / 1e9)
        await cluster.start_nodes(cluster.workers[:1])
        await asyncio.sleep(5)

    async def watch():
        await cluster.start()
        harming = asyncio.ensure_future(harm())
        await asyncio.sleep(4)
        while not harming.done():
            now = {"time_ns": cluster.now_ns()}
            observations.extend(
                now | {"node": name} | one for name, one in (await cluster.statuses()).items()
            )
            if state := await cluster.worker_states():
                states.append(now | state)
            await asyncio.sleep(0.5)
        await harming
        await cluster.stop()

    cluster.loop.run_until_complete(watch())
    stop = fault(1, "workers", cluster.workers[:1], STOP_S * 1000, END_S * 1000)
    facts = {"workers": cluster.workers}
    return history(ops(faults=stop), facts=facts, worker_states=states, observations=observations)


@pytest.fixture(autouse=True)
def real_timeout(monkeypatch):
    monkeypatch.setattr(node, "OFFLINE_AFTER_S", 15.0)


@pytest.mark.parametrize(
    ("target", "up_s", "down_s", "within_s"),
    [
        ("leader", 3, 1, 17),
        ("leader", 1, 1, 20),
        ("all", 18, 1, 16),
        ("all", 2.5, 0.1, 25),
        ("all", 1, 20, 38),
    ],
)
def test_only_the_stopped_worker_is_offline(target, up_s, down_s, within_s):
    found = watched(target, up_s, down_s)
    stopped, *healthy = found.facts["workers"]
    assert {state["workers"][name] for state in found.worker_states for name in healthy} == {"online"}
    verdict = workers(found)
    assert verdict.valid == "yes", verdict.summary
    assert 10 <= verdict.evidence["slowest_offline_s"] <= within_s
    late = [one for one in found.worker_states if STOP_S + within_s < one["time_ns"] / 1e9 < END_S]
    assert {state["workers"][stopped] for state in late} == {"offline"}


@pytest.mark.parametrize(
    ("broken", "up_s", "kind"),
    [
        (Registry, 3, "offline-after-election"),
        (Forgiving, 3, "slow-to-notice"),
        (Forgiving, 18, "online-while-stopped"),
    ],
)
def test_a_broken_registry_is_found(monkeypatch, broken, up_s, kind):
    monkeypatch.setattr(node, "ReplicatedRegistry", broken)
    assert {anomaly.kind for anomaly in workers(watched("leader", up_s, 1)).anomalies} == {kind}


def seen_with_isolated_leaders():
    """Isolate the workers' leader just before each of three heartbeats. Return the states that leaders report."""
    cluster = SimCluster(3, workers=True)
    states = set()

    async def isolate(leader):
        links = links_of(leader, cluster.nodes)
        cluster.network.cut(links, "packets")
        while await cluster.leader() in (leader, None):
            await asyncio.sleep(0.05)
        cluster.network.mend(links)
        await asyncio.sleep(0.4)

    async def harm():
        await asyncio.sleep(3)
        first_leader = await cluster.leader()
        stub = cluster._stub(cluster.workers[0], first_leader)
        for _ in range(3):
            heartbeat_ns = stub.called_ns + 5 * 10**9
            while (leader := await cluster.leader()) != first_leader:
                await isolate(leader)
            await asyncio.sleep((heartbeat_ns - cluster.now_ns()) / 1e9 - 0.05)
            await isolate(first_leader)
        await asyncio.sleep(6)

    async def watch():
        await cluster.start()
        harming = asyncio.ensure_future(harm())
        while not harming.done():
            if state := await cluster.worker_states():
                states.update(state["workers"].values())
            await asyncio.sleep(0.5)
        await harming
        await cluster.stop()

    cluster.loop.run_until_complete(watch())
    return states


@pytest.mark.parametrize(
    ("mutant", "states"), [(None, {"online"}), ("early-heartbeat", {"online", "offline"})]
)
def test_a_worker_whose_heartbeats_reach_isolated_leaders_stays_online(mutant, states):
    with planted(mutant):
        assert seen_with_isolated_leaders() == states


@pytest.mark.parametrize(("mutant", "kinds"), [(None, set()), ("early-heartbeat", {"heartbeat-lost"})])
def test_the_simulator_sees_a_single_lost_heartbeat(mutant, kinds):
    plans = [Plan("register", ("churn",), seed, "simulator", rate=2.0, mutant=mutant) for seed in (1, 2, 3)]
    assert {kind for plan in plans for kind in probe(plan).kinds} == kinds


@pytest.mark.parametrize(
    ("offline_s", "validity"), [(1.5, "yes"), (8, "no")], ids=["it finds the leader", "it stays away"]
)
def test_a_run_ends_only_when_a_worker_that_has_just_gone_offline_can_be_judged(
    offline_s, validity, monkeypatch, tmp_path
):
    catch_up = orchestrator._Phases.catch_up
    worker_states = SimCluster.worker_states
    until_s = 0

    async def lose_worker(phases):
        nonlocal until_s
        until_s = asyncio.get_running_loop().time() + offline_s
        return await catch_up(phases)

    async def states_without_worker(cluster):
        states = await worker_states(cluster)
        if states and cluster.loop.time() < until_s:
            states["workers"][cluster.workers[0]] = "offline"
        return states

    monkeypatch.setattr(orchestrator._Phases, "catch_up", lose_worker)
    monkeypatch.setattr(SimCluster, "worker_states", states_without_worker)
    schedule = tmp_path / "schedule.json"
    step = {"number": 0, "nemesis": "churn", "target": "leaders", "options": {"after_ms": 0, "for_ms": 500}}
    schedule.write_text(
        json.dumps([step | {"at_s": 1, "action": "inject"}, step | {"at_s": 3, "action": "heal"}])
    )
    plan = Plan("register", ("churn",), 1, "simulator", time_limit_s=3, schedule=str(schedule))
    (verdict,) = (verdict for verdict in run_plan(plan, tmp_path).verdicts if verdict.checker == "workers")
    assert verdict.valid == validity, verdict.summary


def test_what_excuses_an_offline_worker_and_what_does_not():
    states = [
        {
            "time_ns": at * 10**9,
            "node": "a" if at < 40 else "b",
            "workers": {"w": "offline" if at == 40 else "online"},
        }
        for at in range(50)
    ]

    def under(nemesis, from_s, until_s):
        faults = fault(1, nemesis, ["a"], from_s * 1000, until_s * 1000)
        return history(ops(faults=faults), facts={"workers": ["w"]}, worker_states=states)

    killed = under("kill", 20, 41)
    assert workers(under("partition", 20, 41)).valid == "yes"
    assert workers(replace(killed, lag=[(39 * 10**9, 15 * 10**9)])).valid == "yes"
    earlier = workers(replace(killed, events={"a": [[{"event": "boot"}]]}))
    assert (earlier.valid, len(earlier.warnings)) == ("yes", 1)
    for found in (
        under("partition", 39, 41),
        under("partition", 1, 15),
        replace(killed, lag=[(39 * 10**9, 10**9)]),
        replace(killed, events={"a": [[{"event": "boot", "shares_silence": True}]]}),
    ):
        assert workers(found).valid == "no"


def test_saved_knobs_keep_their_registry():
    assert not knobs.from_json({"max_batch": 64}).shares_silence
    assert knobs.from_json(knobs.Knobs().to_json()).shares_silence
    assert not knobs.from_json({"shares_silence": True}).commits_heartbeats
