"""The Docker cluster with real containers: every verb takes effect, proves it, and heals completely."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import node_files
from crosswind.harness.adapters.fault_matrix import faults
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.system.orchestrator.client import Refused, Unresolved
from crosswind.system.orchestrator.object_client import GetObject, PutObject
from tests.clusters.orchestrator.docker_lab import Link, Running, left_of
from tests.required import lacking
from tests.suffering import suffer

pytestmark = pytest.mark.docker

ROUND_TRIP_MS = 50
# What a busy host may add to a round trip between clouds.
SLACK_MS = 40


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    running = Running(tmp_path_factory.mktemp("docker"), disks=os.geteuid() == 0)
    try:
        yield running
    finally:
        running.stop()
        assert left_of(running.project) == []


@pytest.fixture
def running(started: Running) -> Iterator[Running]:
    yield started
    try:
        started.assert_healed()
    except BaseException:
        started.heal()  # what one test has left in force is not for the next one
        raise


def test_it_starts_ten_containers_of_its_own(running: Running) -> None:
    cluster = running.cluster
    assert cluster.starts == dict.fromkeys(
        (*cluster.services, *cluster.nodes, *cluster.workers, "clients"), 1
    )
    assert running.project not in ("crosswind", "")
    running.online(cluster.workers)
    states = running.until(cluster.worker_states, lambda answer: answer is not None)
    assert states["node"] == running.leader()
    assert sorted(states["workers"]) == sorted(cluster.workers)
    for node in cluster.nodes:
        status = running.run(cluster.status(node))
        assert status["node"] == node
        assert status["boot"] == 1


def test_clients_of_every_cloud_commit_and_reach_the_store_through_workers(running: Running) -> None:
    indexes = [running.commit(site) for site in running.cluster.client_sites]
    assert indexes == sorted(set(indexes))
    for number, site in enumerate(running.cluster.client_sites):
        put = running.put(PutObject(site, number, 1000), site)
        assert put.etag is not None
        assert running.put(GetObject(site), site).etag == put.etag


def test_it_is_not_started_twice_and_cuts_packets_only(running: Running) -> None:
    with pytest.raises(ClusterError, match="has already been started"):
        running.run(running.cluster.start())
    with pytest.raises(ClusterError, match="cannot cut messages, only packets"):
        running.run(running.cluster.cut([("cp-aws-1", "cp-gcp-1")], "messages"))


def test_an_isolated_leader_is_replaced_and_follows_after_the_cut(running: Running) -> None:
    cluster = running.cluster
    old = running.leader()
    links = running.links_of(old)
    facts = running.run(cluster.cut(links, "packets"))
    assert all(facts[f"{old}->{other}"]["held_bytes"] > 0 for other in running.others(old))
    assert len(running.drops(old)) == 2
    assert sorted(running.run(cluster.still_harmed())) == sorted(
        f"{a}->{b} is still harmed: cut" for a, b in links
    )
    new = running.until(cluster.leader, lambda leader: leader not in (None, old))
    running.commit()
    facts = running.run(cluster.mend(links))
    assert all(facts[f"{a}->{b}"]["passed_bytes"] == 0 for a, b in links)
    assert all(facts[f"{a}->{b}"]["held_bytes"] > 0 for a, b in links)
    running.until(lambda: cluster.status(old), lambda status: status and status["leader"] == new, timeout_s=5)
    running.run(cluster.mend(links))
    assert running.drops(old) == []
    assert running.run(cluster.still_harmed()) == []


def test_a_leader_that_is_not_heard_goes_on_hearing(running: Running) -> None:
    cluster = running.cluster
    old = running.leader()
    mute: list[Link] = [(old, other) for other in running.others(old)]
    running.run(cluster.cut(mute, "packets"))
    new = running.until(cluster.leader, lambda leader: leader not in (None, old))
    facts = running.run(cluster.link_evidence(mute))
    assert all(
        facts[f"{a}->{b}"]["held_bytes"] > 0 and facts[f"{a}->{b}"]["passed_bytes"] == 0 for a, b in mute
    )
    assert facts[f"{new}->{old}"]["passed_bytes"] > 0, "the new leader's packets arrive"
    assert facts[f"{new}->{old}"]["held_bytes"] == 0
    running.run(cluster.mend(mute))


def test_one_link_that_is_cut_leaves_the_others_alone(running: Running) -> None:
    cluster = running.cluster
    leader = running.leader()
    one, two = running.others(leader)
    pair: list[Link] = [(leader, one), (one, leader)]
    facts = running.run(cluster.cut(pair, "packets"))
    assert all(facts[f"{a}->{b}"]["held_bytes"] > 0 for a, b in pair)
    running.commit()
    rest = running.run(cluster.link_evidence([(leader, two), (two, one)]))
    assert all(fact["held_bytes"] == 0 and fact["passed_bytes"] > 0 for fact in rest.values())
    running.run(cluster.mend(pair))


def test_a_cut_survives_the_restart_of_the_node_it_falls_on(running: Running) -> None:
    cluster = running.cluster
    leader = running.leader()
    node = running.others(leader)[0]
    links = running.links_of(node)
    before = running.run(cluster.cut(links, "packets"))
    running.run(cluster.kill([node], lose_unsynced=False))
    assert (
        running.run(cluster.link_evidence(links))[f"{leader}->{node}"]["held_bytes"]
        >= (before[f"{leader}->{node}"]["held_bytes"])
    )
    running.run(cluster.start_nodes([node]))
    assert len(running.drops(node)) == 2
    again = running.run(cluster.link_evidence(links))

    async def held() -> int:
        facts = await cluster.link_evidence(links)
        return int(facts[f"{leader}->{node}"]["held_bytes"])

    running.until(held, lambda now: now > again[f"{leader}->{node}"]["held_bytes"])
    facts = running.run(cluster.mend(links))
    assert all(facts[f"{a}->{b}"]["passed_bytes"] == 0 for a, b in links)
    running.until(lambda: cluster.status(node), lambda status: status and status["leader"])


def test_faults_of_several_kinds_at_once_do_not_disturb_each_other(running: Running) -> None:
    """A cut that comes and goes while the node it falls on is killed and started."""
    cluster = running.cluster
    node = running.others(running.leader())[0]
    links = running.links_of(node)

    async def flap() -> None:
        for _ in range(3):
            await cluster.cut(links, "packets")
            await cluster.mend(links)

    async def restart() -> None:
        for _ in range(2):
            await cluster.kill([node], lose_unsynced=False)
            await cluster.start_nodes([node])

    async def both() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(flap())
            group.create_task(restart())

    running.run(both())


def test_a_cut_is_made_through_the_engine_where_the_host_is_not_ours(running: Running) -> None:
    cluster = running.cluster
    leader = running.leader()
    node = running.others(leader)[0]
    links = running.links_of(node)
    with running.forced_fallback():
        facts = running.run(cluster.cut(links, "packets"))
        assert facts[f"{leader}->{node}"]["held_bytes"] > 0
        assert len(running.drops(node)) == 2
        running.run(cluster.stop_nodes([node]))
        running.run(cluster.start_nodes([node]))
        assert len(running.drops(node)) == 2
        running.run(cluster.mend(links))
        running.run(cluster.mend(links))


def test_a_killed_node_comes_back(running: Running) -> None:
    cluster = running.cluster
    node = running.others(running.leader())[0]
    boots = running.run(cluster.status(node))["boot"]
    running.run(cluster.pause([node]))
    facts = running.run(cluster.kill([node], lose_unsynced=False))[node]
    assert facts["gone"]
    assert facts["pid"] > 0
    assert running.inspect(node)["State"]["Status"] == "exited"
    again = running.run(cluster.kill([node], lose_unsynced=False))[node]
    assert again["gone"]
    started = running.run(cluster.start_nodes([node]))[node]
    assert started["was_pid"] == 0
    assert started["pid"] not in (0, facts["pid"])
    assert running.shell(node, "stat -c %u:%a $DATA_DIR/wal.jsonl").startswith("10001:")
    assert running.run(cluster.status(node))["boot"] == boots + 1


def test_all_nodes_killed_at_once_come_back_with_what_was_acknowledged(running: Running) -> None:
    cluster = running.cluster
    index = running.commit()
    killed = running.run(cluster.kill(cluster.nodes, lose_unsynced=True))
    assert all(facts["gone"] for facts in killed.values())
    assert running.run(cluster.leader()) is None
    running.run(cluster.start_nodes(cluster.nodes))
    assert running.commit() > index


def test_without_the_gateway_no_cloud_hears_another_and_shapes_wait_for_it(running: Running) -> None:
    cluster = running.cluster
    cloud = running.leader().split("-")[1]
    # Whoever leads afterwards: every pair of nodes has its delay, one way.
    links = list(itertools.combinations(cluster.nodes, 2))
    facts = running.run(cluster.kill(["gateway"], lose_unsynced=False))
    assert facts["gateway"]["gone"]
    running.run(cluster.delay(links, 100, 0))
    with pytest.raises(TimeoutError):
        running.commit(f"client-{cloud}", timeout_s=3)
    running.run(cluster.start_nodes(["gateway"]))
    running.commit()
    round_trips_ms = [fact["rtt_before_ms"] for fact in running.run(cluster.undelay(links)).values()]
    assert max(ms for ms in round_trips_ms if ms is not None) > 100 + ROUND_TRIP_MS


def test_without_the_store_commands_go_on_and_it_comes_back_with_its_objects(running: Running) -> None:
    cluster = running.cluster
    put = running.put(PutObject("kept", 1, 1000))
    running.run(cluster.kill(["minio"], lose_unsynced=False))
    with pytest.raises((Refused, Unresolved)):
        running.put(PutObject("lost", 1, 1000))
    running.commit()
    running.run(cluster.start_nodes(["minio"]))
    assert running.put(GetObject("kept")).etag == put.etag
    assert running.put(PutObject("more", 1, 1000)).etag


@pytest.mark.long
@pytest.mark.parametrize("name", faults("docker"))
def test_a_fault_takes_effect_and_ends(started: Running, name: str) -> None:
    """tests/systems/test_every_fault.py has the other ways to run a system."""
    try:
        plan = Plan("append", (name,), 1, "docker")
    except PlanError as error:
        lacking("disk", "a disk that can lose power", error)
    evidence = started.run(suffer(started.cluster, plan, name))
    assert evidence.took_effect, evidence.summary
    assert started.run(started.cluster.still_harmed()) == []


def test_nodes_stand_still_while_their_logs_are_copied(
    running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise one copied late commits, in the copies, what no other had yet when it was copied."""
    cluster = running.cluster
    states: list[str] = []
    save_files = node_files.save_files

    def watched(*args: Any) -> None:
        states.extend(running.inspect(name)["State"]["Status"] for name in cluster.nodes)
        save_files(*args)

    monkeypatch.setattr(node_files, "save_files", watched)
    running.run(cluster.save_logs(tmp_path))
    assert states
    assert set(states) == {"paused"}
    for node in cluster.nodes:
        names = {path.name for path in (tmp_path / node).iterdir()}
        assert names >= {"stdout.log", "stderr.log", "wal.jsonl", "metrics.prom", "events-0001.jsonl"}
        assert (tmp_path / node / "wal.jsonl").stat().st_size > 0
    for worker in cluster.workers:
        assert b"Worker ready" in (tmp_path / worker / "stdout.log").read_bytes()
    assert (tmp_path / "lag.jsonl").stat().st_size > 0
    assert (tmp_path / "exits.jsonl").read_text() == ""
