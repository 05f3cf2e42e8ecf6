"""Nodes on machines: what reaches them, what comes back, and what faults cover."""

import asyncio
import ctypes
import json
import os
import time

import pytest

import crosswind
from crosswind._polling import until
from crosswind.clusters.machine import host
from crosswind.harness.cli import main
from crosswind.harness.hunt import hunt
from crosswind.nemesis import schedule
from crosswind.nemesis.nemesis import Step
from crosswind.reports.page import environment
from crosswind.reports.stored.record import load
from crosswind.system.description import lacks
from tests.required import lacking
from tests.systems.ssh.apps import PORT, App, One, ask, connects, on_machines
from tests.systems.stores import described
from tests.systems.test_broken_stores import CUT, KILLED

pytestmark = pytest.mark.slow


@pytest.mark.usefixtures("oldest_python")
def test_etcd_passes_with_sudo_behind_a_jump_host_on_the_oldest_python(bed, tmp_path):
    if lacks("etcd"):
        lacking("etcd", "etcd", "etcd is not installed")
    bed.names(3)
    ssh = "n1,admin@behind-n2,behind-n3"
    # The partition may hit the leader, so it lasts long enough for several split votes.
    faults = [("partition", "isolate-random", CUT, 1.0, 9.0), ("kill", "one", KILLED, 11.0, 12.0)]
    steps = [
        Step(number, at_s, name, action, target, options)
        for number, (name, target, options, *times) in enumerate(faults)
        for at_s, action in zip(times, ("inject", "heal"), strict=True)
    ]
    schedule.write(steps, tmp_path / "schedule.json")
    result = crosswind.run("etcd", ssh=ssh, schedule=tmp_path / "schedule.json", time_limit_s=14, seed=1)
    assert f"--ssh={ssh}" in result.plan.command
    assert "--network" not in result.plan.command
    rows = dict(environment.rows(load(result.directory)))
    assert rows["machine of node-2"].startswith("admin@behind-n2; 10.88.0.2; Python 3.9.")
    assert ", as root" in rows["machine of node-2"]
    assert "raft" in (result.directory / "nodes/node-2/stderr.log").read_text()


@pytest.mark.usefixtures("oldest_python")
def test_roles_get_their_files_and_names_but_none_of_our_environment(bed, tmp_path, monkeypatch):
    monkeypatch.setenv("A_TOKEN", "of the user")
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:/of-the-user")
    monkeypatch.setenv("PYTHONPATH", "/of-the-user")
    bed.names(2)

    async def body(cluster):
        seen = await ask("api")
        assert seen["DB"] == f"10.88.0.1:{PORT}"
        assert "of the user" not in json.dumps(seen).replace("-", " ")
        assert await asyncio.to_thread(ctypes.CDLL(None).gethostbyname, b"db"), "drivers in C know no names"
        assert await connects(cluster, "api", "db")
        assert cluster.node("db").pid is None
        assert (await cluster.run_on("api", ["id", "-un"])).stdout == b"guest\n"
        await cluster.kill(["db"], lose_unsynced=False)
        await cluster.start_nodes(["db"])
        await cluster.save_logs(tmp_path)

    on_machines(App, "n1,guest@n2", body)
    assert (tmp_path / "db/stdout.log").read_text() == "it serves\n" * 2
    assert (tmp_path / "db/logs/app.log").read_text() == "started with System\n" * 2
    assert "db" not in bed.on("n1", "cat /etc/hosts")


def test_exits_and_stalls_are_on_the_clock_of_the_harness(bed, tmp_path):
    def signal_ticker(name):
        bed.on("n6", f"kill -{name} $(grep -la 'machine[.]ticke[r]' /proc/[0-9]*/cmdline | cut -d/ -f3)")

    async def body(cluster):
        await until(
            lambda: "lag.probe" in bed.on("n6", "ls /tmp/crosswind-ssh-*/"), 60, 0.05, what="the probe"
        )
        began_ns = time.monotonic_ns()
        signal_ticker("STOP")
        await asyncio.sleep(1.5)
        signal_ticker("CONT")
        await until(lambda: cluster.machines()["db"]["worst_lag_ns"] > 1.4e9, 60, 0.05, what="the lag")
        await ask("db", "exit")
        (facts,) = await until(lambda: cluster.exits, 60, 0.05, what="an exit")
        await cluster.save_logs(tmp_path)
        return began_ns, facts, time.monotonic_ns()

    began_ns, facts, ended_ns = on_machines(One, bed.names(1, first=6), body)
    assert (facts["node"], facts["code"], facts["why"]) == ("db", 3, "it gives up")
    assert began_ns < facts["time_ns"] < ended_ns + 1e9
    lags = map(json.loads, (tmp_path / host.LAG).read_text().splitlines())
    assert any(lag_ns > 1.4e9 and began_ns < time_ns < ended_ns + 1e9 for time_ns, lag_ns in lags)


def test_a_partition_covers_second_and_new_addresses(bed):
    bed.names(2)
    bed.on("n1", "ip address add 10.88.1.1/24 dev eth0")
    bed.on("n2", "ip address add 10.88.1.2/24 dev eth0")

    async def body(cluster):
        async def is_cut(source):
            return not await connects(cluster, "api", "10.88.1.1", source, within_s=0.5)

        assert cluster.node("db").host == "10.88.1.1"
        assert await connects(cluster, "api", "10.88.1.1", "10.88.0.2")
        await cluster.cut([("api", "db")])
        assert await is_cut("10.88.0.2")
        assert await is_cut("10.88.1.2")
        bed.on("n2", "ip address add 10.88.1.9/32 dev eth0")
        assert await until(lambda: is_cut("10.88.1.9"), 60, 0.1, what="the cut")
        assert (await cluster.mend([("api", "db")]))["api->db"]["held_bytes"] > 0
        assert await connects(cluster, "api", "10.88.1.1", "10.88.1.9")

    bed.at_harness("ip address add 10.88.1.254/24 dev switch")
    try:
        on_machines(App, "n1=10.88.1.1,n2", body, needs={"cut"})
    finally:
        bed.at_harness("ip address flush dev switch to 10.88.1.0/24")
        for name in ("n1", "n2"):
            bed.on(name, "ip address flush dev eth0 to 10.88.1.0/24")


def test_faults_spare_ssh_also_through_a_node_that_is_the_jump_host(bed):
    links = [(a, b) for a in ("client", "db", "api") for b in ("client", "db", "api") if a != b]

    async def body(cluster):
        held = [await asyncio.open_connection(name, PORT) for name in ("db", "api")]
        for reader, writer in held:
            writer.write(b"environment\n")
            await reader.readline()
        await cluster.reset(links)
        for reader, writer in held:
            with pytest.raises(ConnectionResetError):
                await reader.read()
            writer.close()
        await cluster.cut(links)
        for name in ("db", "api"):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(asyncio.open_connection(name, PORT), 0.3)
            assert (await cluster.run_on(name, ["echo", "alive"])).stdout == b"alive\n"
        assert len(await cluster.still_harmed()) == len(links)
        await cluster.mend(links)
        assert await ask("api")

    bed.names(2)
    on_machines(App, "n1,behind-n2", body, needs={"cut"})


def test_replies_between_machines_can_be_lost(bed):
    code = f"import socket; s = socket.create_connection(('db', {PORT})); s.send(b'x\\n'); s.recv(1)"

    async def body(cluster):
        await cluster.lose_replies([("api", "db")], 1.0)
        assert b"ConnectionResetError" in (await cluster.run_on("api", ["python3", "-ISc", code])).stderr
        assert (await cluster.keep_replies([("api", "db")]))["api->db"]["lost_replies"] >= 1
        assert (await cluster.run_on("api", ["python3", "-ISc", code])).returncode == 0

    on_machines(App, bed.names(2), body, needs={"lose-reply"})


def test_doctor_says_what_each_machine_allows(bed, capsys):
    bed.names(2)
    assert main(["doctor", "--ssh", "admin@n1,guest@n2", "--require=links"]) == 1
    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert lines[1] == "links yes for faults of links"
    assert lines[3].startswith("links no for faults of links: its user is not root")
    assert lines[4].startswith("network yes")


@pytest.mark.long
def test_a_hunt_on_six_machines_runs_two_clusters_at_once(bed, monkeypatch):
    at_once = set()
    take = hunt.Hunt.take

    def taking(self, task, result):
        at_once.add(frozenset(job.options.ssh for job in self._jobs.values()))
        take(self, task, result)

    monkeypatch.setattr(hunt.Hunt, "take", taking)
    bed.names(6)
    system = f"--system={described.__file__}:Shards"
    flags = [
        "--ssh=n1,n2,n3,n4,n5,n6",
        "--workload=set",
        "--nemesis=pause",
        "--nodes=3",
        "--time=90s",
        "--seed=1",
    ]
    assert main(["hunt", system, *flags]) == 0
    assert {"n1,n2,n3", "n4,n5,n6"} in at_once
