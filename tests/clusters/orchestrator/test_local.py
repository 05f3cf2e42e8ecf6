"""The local cluster with real nodes: it starts, survives what is done to it, and shows proof of all of it."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import listen
from crosswind.clusters.orchestrator import node_files
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.clusters.process.processes import process_state
from tests.fastest import fastest
from tests.required import lacking

T = TypeVar("T")

DEADLINE_S = 20.0


class Running:
    """A cluster and the event loop it lives in."""

    def __init__(self, directory: Path) -> None:
        self.runner = asyncio.Runner()
        self.cluster = LocalCluster(7, data_dir=directory)
        self.runner.run(self.cluster.start())

    def run(self, coroutine: Any) -> Any:
        return self.runner.run(coroutine)

    def until(
        self, ask: Callable[[], Awaitable[T]], good: Callable[[T], Any], timeout_s: float = DEADLINE_S
    ) -> T:
        async def wait() -> T:
            async with asyncio.timeout(max(timeout_s, DEADLINE_S)):
                for _ in range(round(timeout_s / 0.02)):  # a busy machine makes no more polls
                    answer = await ask()
                    if good(answer):
                        return answer
                    await asyncio.sleep(0.02)
            raise TimeoutError(f"not within {timeout_s} s: {answer}")

        return self.runner.run(wait())

    def leader(self) -> str:
        return str(self.until(self.cluster.leader, bool))

    def links_of(self, node: str) -> list[tuple[str, str]]:
        return [
            pair for other in self.cluster.nodes if other != node for pair in ((node, other), (other, node))
        ]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    running = Running(tmp_path_factory.mktemp("cluster"))
    try:
        yield running
    finally:
        running.run(running.cluster.stop())
        running.runner.close()


@pytest.mark.slow
def test_it_starts_with_seven_processes_at_fixed_ports(running: Running) -> None:
    cluster = running.cluster
    assert cluster.nodes == ("cp-aws-1", "cp-gcp-1", "cp-azure-1")
    assert cluster.workers == ("worker-aws-1", "worker-aws-2", "worker-gcp-1", "worker-azure-1")
    assert cluster.starts == dict.fromkeys((*cluster.nodes, *cluster.workers), 1)
    addresses = [cluster.grpc_address(name) for name in (*cluster.nodes, *cluster.workers)]
    assert len(set(addresses)) == 7
    states = running.until(
        cluster.worker_states, lambda s: s and list(s["workers"].values()).count("online") == 4
    )
    assert states is not None
    assert states["node"] == running.leader()
    status = running.run(cluster.status("cp-aws-1"))
    assert status.keys() >= {"node", "boot", "term", "role", "leader", "commit_index", "applied_index"}


@pytest.mark.slow
def test_everybody_dials_by_an_address_book_of_its_own(running: Running) -> None:
    cluster = running.cluster
    books = [cluster.addresses(site) for site in (*cluster.nodes, *cluster.workers, *cluster.client_sites)]
    everything = [address for book in books for address in book.values()]
    assert len(set(everything)) == len(everything) == 3 * 2 + 4 * 3 + 3 * 3
    assert not {cluster.grpc_address(node) for node in cluster.nodes} & set(everything)
    assert set(cluster.worker_addresses("client-gcp")) == set(cluster.workers)


@pytest.mark.slow
def test_clouds_are_fifty_milliseconds_apart_and_further_when_delayed(running: Running) -> None:
    pair = ("cp-aws-1", "cp-gcp-1")
    near = ("client-aws", "cp-aws-1")

    def round_trip_ms(link: tuple[str, str], fact: str) -> float:
        facts = running.run(running.cluster.delay([link], 100, 0))["->".join(link)]
        facts["rtt_after_ms"] = running.run(running.cluster.undelay([link]))["->".join(link)]["rtt_ms"]
        return facts[fact]

    assert fastest(lambda: round_trip_ms(pair, "rtt_before_ms"), below=120) >= 50
    assert fastest(lambda: round_trip_ms(pair, "rtt_ms"), below=250) >= 150
    assert fastest(lambda: round_trip_ms(pair, "rtt_after_ms"), below=120) >= 50
    fastest(lambda: round_trip_ms(near, "rtt_before_ms"), below=40)
    running.run(running.cluster.delay([pair, near], 100, 0))
    assert sorted(running.run(running.cluster.still_harmed())) == [
        "client-aws->cp-aws-1 is still harmed: slow",
        "cp-aws-1->cp-gcp-1 is still harmed: slow",
    ]
    facts = running.run(running.cluster.undelay([pair, near]))
    assert facts["cp-aws-1->cp-gcp-1"]["rtt_before_ms"] >= 150


@pytest.mark.slow
def test_a_leader_that_is_not_heard_goes_on_hearing(running: Running) -> None:
    cluster = running.cluster
    leader = running.leader()
    mute = [(leader, other) for other in cluster.nodes if other != leader]
    cut_s = time.monotonic()
    facts = running.run(cluster.cut(mute, "messages"))
    assert all(facts[f"{a}->{b}"]["held_bytes"] > 0 for a, b in mute)
    new = str(running.until(cluster.leader, lambda now: now not in (None, leader)))
    running.until(lambda: cluster.status(leader), lambda status: status and status["leader"] == new)

    async def heard() -> int:
        facts = await cluster.link_evidence([(new, leader)])
        return int(facts[f"{new}->{leader}"]["passed_messages"])

    half_seconds = 0
    before = running.run(heard())
    while half_seconds < 3 or time.monotonic() - cut_s < 3:
        running.run(asyncio.sleep(0.5))  # how long the cut goes on
        before = running.until(heard, before.__lt__)
        half_seconds += 1
    facts = running.run(cluster.mend(mute))
    assert all(facts[f"{a}->{b}"]["passed_messages"] <= 2 for a, b in mute), "those on their way at the cut"
    assert all(facts[f"{a}->{b}"]["quiet_ms"] > 2500 for a, b in mute)
    assert facts[f"{new}->{leader}"]["quiet_ms"] < facts[f"{leader}->{new}"]["quiet_ms"]


@pytest.mark.slow
def test_an_isolated_leader_is_replaced_and_follows_after_the_cut(running: Running) -> None:
    cluster = running.cluster
    old = running.leader()
    links = running.links_of(old)
    running.run(cluster.cut(links, "packets"))
    assert set(running.run(cluster.still_harmed())) == {f"{a}->{b} is still harmed: cut" for a, b in links}
    new = running.until(cluster.leader, lambda leader: leader not in (None, old))
    facts = running.run(cluster.mend(links))
    assert running.run(cluster.still_harmed()) == []
    assert all(facts[f"{a}->{b}"]["passed_bytes"] == 0 for a, b in links)
    assert all(facts[f"{a}->{b}"]["held_bytes"] > 0 for a, b in links if a == old)
    running.until(lambda: cluster.status(old), lambda status: status and status["leader"] == new, timeout_s=5)


@pytest.mark.slow
def test_nodes_come_back_after_a_power_failure(tmp_path: Path) -> None:
    async def play() -> None:
        cluster = LocalCluster(5, workers=False, data_dir=tmp_path / "data", disks=True)
        try:
            await cluster.start()
        except ClusterError as error:
            lacking("disk", "a disk that can lose power", error)
        try:
            async with asyncio.timeout(DEADLINE_S):
                while not await cluster.leader():
                    await asyncio.sleep(0.05)
            before = [await cluster.status(node) for node in cluster.nodes]
            facts = await cluster.cut_power(cluster.nodes, None)
            assert all(of["gone"] for of in facts.values())
            await cluster.start_nodes(cluster.nodes)
            after = [await cluster.status(node) for node in cluster.nodes]
            for old, new in zip(before, after, strict=True):
                assert old
                assert new
                assert (new["boot"], new["term"]) >= (2, old["term"])
            assert await cluster.still_harmed() == []
            await cluster.save_logs(tmp_path / "saved")
        finally:
            await cluster.stop()
        for node in cluster.nodes:
            saved = {path.name for path in (tmp_path / "saved" / node).iterdir()}
            assert saved >= {"wal.jsonl", "events-0001.jsonl", "events-0002.jsonl", "metrics.prom"}

    asyncio.run(play())


@pytest.mark.slow
def test_nodes_stand_still_while_their_logs_are_copied(
    running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise one copied late commits, in the copies, what no other had yet when it was copied."""
    cluster = running.cluster
    pids = [facts["pid"] for facts in running.run(cluster.resume(cluster.nodes)).values()]
    states: list[str] = []
    save_node = node_files.save_node

    def watched(*args: Any) -> None:
        states.extend(process_state(pid) for pid in pids)
        save_node(*args)

    monkeypatch.setattr(node_files, "save_node", watched)
    running.run(cluster.save_logs(tmp_path))
    assert states
    assert set(states) == {"T"}
    assert "T" not in [process_state(pid) for pid in pids]
    running.leader()


@pytest.mark.slow
def test_what_nodes_wrote_is_saved_and_nothing_is_left_behind(running: Running, tmp_path: Path) -> None:
    cluster = running.cluster
    running.run(cluster.save_logs(tmp_path))
    for node in cluster.nodes:
        saved = {path.name for path in (tmp_path / node).iterdir()}
        assert saved >= {"stdout.log", "stderr.log", "wal.jsonl", "metrics.prom"}
        assert "events-0001.jsonl" in saved
        assert "raft_term" in (tmp_path / node / "metrics.prom").read_text()
    assert all(len(json.loads(line)) == 2 for line in (tmp_path / "lag.jsonl").read_text().splitlines())
    assert (tmp_path / "exits.jsonl").read_text() == ""
    everyone = [*cluster.nodes, *cluster.workers]
    pids = [facts["pid"] for facts in running.run(cluster.resume(everyone)).values()]
    supervisor = int(Path(f"/proc/{pids[0]}/stat").read_text().rpartition(")")[2].split()[1])
    running.run(cluster.stop())
    running.run(cluster.stop())
    assert [process_state(pid) for pid in [supervisor, *pids]] == [""] * 8
    for name in everyone:
        host, _, port = cluster.grpc_address(name).rpartition(":")
        listen((host, int(port))).close()


class Broken(LocalCluster):
    def node_command(self) -> list[str]:
        return [sys.executable, "-c", "print('PEERS=nonsense: expected id=host:port'); raise SystemExit(2)"]


@pytest.mark.slow
def test_a_node_that_does_not_start_is_one_clear_error(tmp_path: Path) -> None:
    async def start() -> None:
        cluster = Broken(1, nodes=1, workers=False, data_dir=tmp_path)
        with pytest.raises(ClusterError) as error:
            await cluster.start()
        assert str(error.value) == (
            "cp-aws-1 ended with code 2 while starting; its last lines:\n"
            "  PEERS=nonsense: expected id=host:port"
        )
        with pytest.raises(ClusterError, match="`pause` needs a running cluster"):
            await cluster.pause(["cp-aws-1"])

    asyncio.run(start())


class Scripted(LocalCluster):
    """Control-plane nodes that wait for a file `up` before they start; workers that end once there is a file
    `end`, each in its own directory."""

    def node_command(self) -> list[str]:
        script = (
            "import os, runpy, time\nwhile not os.path.exists('up'): time.sleep(0.01)\n"
            "runpy.run_module('crosswind.system.orchestrator.control_plane', run_name='__main__')"
        )
        return [sys.executable, "-c", script]

    def worker_command(self) -> list[str]:
        return [
            sys.executable,
            "-c",
            "import os, time\nwhile not os.path.exists('end'): time.sleep(0.01)\nraise SystemExit(4)",
        ]


@pytest.mark.slow
def test_a_cluster_whose_supervisor_is_killed_says_so_at_once(tmp_path: Path) -> None:
    async def scenario() -> None:
        cluster = LocalCluster(1, nodes=1, workers=False, data_dir=tmp_path / "data")
        await cluster.start()
        try:
            assert cluster._supervision is not None
            failing = asyncio.create_task(cluster.failure())
            os.kill(cluster._supervision.pid, signal.SIGKILL)
            async with asyncio.timeout(5.0):
                assert "the supervisor (pid" in str(await failing)
        finally:
            await cluster.stop()

    asyncio.run(scenario())


@pytest.mark.slow
def test_the_end_of_another_process_is_no_failure_of_the_one_that_starts(tmp_path: Path) -> None:
    node = "cp-aws-1"
    worker = "worker-gcp-1"

    async def run() -> None:
        cluster = Scripted(3, nodes=1, data_dir=tmp_path)
        (tmp_path / node).mkdir()
        (tmp_path / node / "up").touch()
        await cluster.start()
        try:
            await cluster.kill([node], lose_unsynced=False)
            (tmp_path / node / "up").unlink()
            starting = asyncio.create_task(cluster.start_nodes([node]))
            async with asyncio.timeout(DEADLINE_S):
                while cluster.starts[node] < 2:
                    await asyncio.sleep(0.01)
                (tmp_path / worker / "end").touch()
                while not cluster.exits:
                    await asyncio.sleep(0.01)
                await asyncio.wait([starting], timeout=1.0)  # it looks every half-second
                (tmp_path / node / "up").touch()
                assert set(await starting) == {node}
            assert [(facts["node"], facts["code"]) for facts in cluster.exits] == [(worker, 4)]
        finally:
            await cluster.stop()

    asyncio.run(run())


@pytest.mark.slow
@pytest.mark.parametrize("disks", [False, True])
def test_a_worker_that_ends_while_the_cluster_starts_is_one_clear_error(tmp_path: Path, disks: bool) -> None:
    async def run() -> None:
        cluster = Scripted(4, nodes=1, data_dir=tmp_path, disks=disks)
        (tmp_path / "worker-gcp-1").mkdir()
        (tmp_path / "worker-gcp-1" / "end").touch()
        with pytest.raises(ClusterError, match="worker-gcp-1 ended with code 4 while starting"):
            await cluster.start()
        await cluster.save_logs(tmp_path / "logs")  # another error would hide that one

    asyncio.run(run())


@pytest.mark.parametrize("count", [0, 2, 4])
def test_a_size_that_is_not_offered_is_one_clear_error(tmp_path: Path, count: int) -> None:
    with pytest.raises(ClusterError, match=f"1, 3 or 5 control-plane nodes, not {count}"):
        LocalCluster(1, nodes=count, data_dir=tmp_path)


@pytest.mark.slow
def test_the_clients_environment_does_not_send_nodes_through_a_web_proxy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://192.0.2.1:3128")
    monkeypatch.setenv("http_proxy", "http://192.0.2.1:3128")

    class Telling(LocalCluster):
        def node_command(self) -> list[str]:
            script = "import os, json; print(json.dumps(dict(os.environ))); raise SystemExit(1)"
            return [sys.executable, "-c", script]

    async def start() -> dict[str, str]:
        cluster = Telling(9, nodes=1, workers=False, data_dir=tmp_path, env={"RAFT_MAX_BATCH": "1"})
        with pytest.raises(ClusterError):
            await cluster.start()
        told: dict[str, str] = json.loads((tmp_path / "cp-aws-1/stdout.log").read_text())
        return told

    env = asyncio.run(start())
    assert "http_proxy" not in env
    assert "HTTPS_PROXY" not in env
    assert env["NODE_ID"] == "cp-aws-1"
    assert env["DATA_DIR"] == str(tmp_path / "cp-aws-1")
    assert env["RAFT_MAX_BATCH"] == "1"
