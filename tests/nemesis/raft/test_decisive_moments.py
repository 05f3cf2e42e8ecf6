"""A scenario waits for its decisive moment on a slow system, and does not count if that moment never comes."""

import asyncio

import pytest

from crosswind.clusters.orchestrator.simulation.disk import SimDisk
from crosswind.clusters.orchestrator.simulation.raft_links import SimRaftLinks
from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.harness.clients.scenario_clients import ScenarioClients
from crosswind.harness.search.probe import probe
from crosswind.nemesis.raft import fault
from crosswind.nemesis.raft.cluster import RaftCluster
from crosswind.system.orchestrator.raft.messages import AppendEntriesReply
from tests.nemesis.raft.test_scenarios import plan


@pytest.fixture
def misses(monkeypatch):
    """Return a list that gets the step which each attempt has missed."""
    steps = []
    play = fault._play

    async def record_miss(*arguments):
        miss = await play(*arguments)
        steps.append(str(miss))
        return miss

    monkeypatch.setattr(fault, "_play", record_miss)
    return steps


@pytest.fixture
def slow_acks(monkeypatch):
    """Let each reply to an AppendEntries leave its node 200 ms late during a scenario."""
    add = SimRaftLinks.add

    def add_if_intercepting(links, *arguments):
        if links.is_intercepting:
            add(links, *arguments)

    def add_late(links, sender, receiver, message, send):
        delay_s = 0.2 if isinstance(message, AppendEntriesReply) else 0.0
        asyncio.get_running_loop().call_later(
            delay_s, add_if_intercepting, links, sender, receiver, message, send
        )

    monkeypatch.setattr(SimRaftLinks, "add", add_late)


@pytest.mark.usefixtures("slow_acks")
def test_a_slow_early_acknowledgement_still_meets_a_stalled_sync(monkeypatch):
    was_stalled = []
    crash = SimDisk.crash

    def record_crash(disk, **options):
        was_stalled.append(disk.has_stalled_sync)
        return crash(disk, **options)

    monkeypatch.setattr(SimDisk, "crash", record_crash)
    probe(plan("raft-follower-loses-power", mutant="ack-before-fsync"), inside=False)
    assert was_stalled[:1] == [True]


@pytest.mark.usefixtures("slow_acks")
def test_a_slow_correct_follower_passes():
    found = probe(plan("raft-follower-loses-power"))
    assert not found.findings
    assert not found.vacuous


@pytest.mark.slow
@pytest.mark.parametrize(
    ("question", "answer", "step"),
    [
        ("has_stalled_sync", True, "disk is idle until the entry arrives"),
        ("has_stalled_sync", False, "writes the entry, and begins a sync"),
        ("wrote_before_stall", False, "writes the entry, and begins a sync"),
    ],
)
def test_silence_counts_only_during_the_sync_of_the_entry(question, answer, step, monkeypatch, misses):
    async def fixed_answer(cluster, node):
        return answer

    monkeypatch.setattr(SimCluster, question, fixed_answer)
    assert probe(plan("raft-follower-loses-power")).vacuous
    assert step in misses[0]


@pytest.mark.parametrize(("name", "mutant"), [("deposed-read", "local-reads"), ("late-ack", "old-answers")])
def test_a_slow_client_does_not_hide_a_stale_read(name, mutant, monkeypatch):
    ask = ScenarioClients._ask

    async def ask_late(*arguments):
        await asyncio.sleep(1.0)
        return await ask(*arguments)

    monkeypatch.setattr(ScenarioClients, "_ask", ask_late)
    assert "stale-read" in probe(plan(f"raft-{name}", mutant=mutant), inside=False).kinds


@pytest.mark.slow
@pytest.mark.parametrize("name", ["deposed-read", "late-ack", "new-leader-read"])
def test_a_read_that_no_client_invokes_does_not_count(name, monkeypatch, misses):
    monkeypatch.setattr(ScenarioClients, "_choose_read", lambda clients: None)
    assert probe(plan(f"raft-{name}")).vacuous
    assert "a client asks" in misses[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "step"),
    [("late-ack", "steps down"), ("leads-again", "steps down"), ("late-vote", "during the later election")],
)
def test_a_reply_that_comes_when_its_receiver_has_given_up_does_not_count(name, step, monkeypatch, misses):
    deliver = RaftCluster.deliver

    async def deliver_late(raft, description, sent):
        is_held = sent.parcel.state == "waiting"
        if is_held:
            raft.cut("pre-vote", "append")
            await raft.wait(8)
        await deliver(raft, description, sent)

    monkeypatch.setattr(RaftCluster, "deliver", deliver_late)
    assert probe(plan(f"raft-{name}")).vacuous
    assert step in misses[0]
