"""Scenarios on systems that behave unlike the orchestrator, as some public stores do."""

import pytest

import crosswind
from crosswind.harness.run import run_plan
from crosswind.harness.search.probe import probe
from crosswind.nemesis.raft.cluster import RaftCluster
from crosswind.nemesis.raft.outages import Outages
from crosswind.nemesis.raft.scenarios.clients import replaced_entry
from tests.nemesis.raft.test_scenarios import plan


@crosswind.raft_scenario()
async def replaces_more_than_an_empty_entry(raft):
    await replaced_entry(raft)
    stranded = raft.sent(
        "append", sender=raft.leader, where=lambda append: append.reaches(raft.last_index + 2)
    )
    raft.require("a client waits for the index of the successor's write", stranded)


def test_a_client_waits_for_the_index_after_the_successors_empty_entry():
    assert not probe(plan(replaces_more_than_an_empty_entry)).vacuous


def test_a_leader_is_deposed_even_if_its_pause_blocks_its_peers(monkeypatch):
    def for_all_nodes(method):
        async def call(raft, _node):
            for node in raft.nodes:
                await method(raft, node)

        return call

    monkeypatch.setattr(RaftCluster, "pause", for_all_nodes(RaftCluster.pause))
    monkeypatch.setattr(RaftCluster, "resume", for_all_nodes(RaftCluster.resume))
    assert not probe(plan("raft-deposed-read")).vacuous


def test_a_successor_gets_no_write_before_its_first_entry_is_acknowledged(monkeypatch):
    acks_before_writes = []
    write = RaftCluster.write

    def record_write(raft, node):
        if node != raft.initial_leader:
            acks = raft.sent("append-reply", to=node, where=raft.has_new_entry)
            acks_before_writes.append([ack.parcel.state for ack in acks])
        return write(raft, node)

    monkeypatch.setattr(RaftCluster, "write", record_write)
    assert not probe(plan("raft-deposed-append")).vacuous
    assert "delivered" in acks_before_writes[0]


@pytest.mark.slow
def test_later_scenarios_say_that_a_node_did_not_start_again(monkeypatch, tmp_path):
    async def fail_to_start(outages, nodes):
        raise OSError("its files are damaged")

    monkeypatch.setattr(Outages, "_start", fail_to_start)
    result = run_plan(plan("raft-follower-loses-power", time_limit_s=6), tmp_path)
    assert "all nodes have started again" in (result.directory / "history.jsonl").read_text()
