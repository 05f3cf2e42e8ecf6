"""Real systems that lose power: each loses what its documentation says, and nothing else."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.errors import ClusterError
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import schedule
from crosswind.nemesis.nemesis import Step
from crosswind.system.interface import Address
from crosswind.system.nats import Nats
from crosswind.system.redis import Connection
from tests.required import lacking

pytestmark = [
    pytest.mark.systems,
    pytest.mark.skipif(sys.platform != "linux", reason="a disk that can lose power needs Linux"),
]


@pytest.mark.gate
@pytest.mark.parametrize(("appendfsync", "loses"), [("always", False), ("everysec", True)])
def test_redis(appendfsync: str, loses: bool, tmp_path: Path) -> None:
    if shutil.which("redis-server") is None:
        lacking("redis", "Redis", "redis-server is not installed")
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        at = Address(f"127.0.0.1:{probe.getsockname()[1]}")
    command = ["redis-server", "--bind", at.host, "--port", str(at.port), "--save", ""]
    command += ["--appendonly", "yes", "--appendfsync", appendfsync]
    acknowledged: list[int] = []

    def write() -> None:
        try:
            while True:
                acknowledged.append(client.ask("RPUSH", "k", len(acknowledged)))
        except OSError:
            return

    try:
        disk = Disk(tmp_path)
    except ClusterError as error:
        lacking("disk", "a disk that can lose power", error)
    with disk:
        server, client = start(command, tmp_path, at)
        disk.sync()
        writing = threading.Thread(target=write)
        writing.start()
        # Redis syncs at the beginning of each second.
        time.sleep(1.5 - time.time() % 1)
        lost = disk.cut_power(server)
        writing.join()
        server, client = start(command, tmp_path, at)
        left = client.ask("LLEN", "k")
        client.close()
        server.kill()
        server.wait()
    assert acknowledged
    assert (left < len(acknowledged)) is loses, (left, len(acknowledged), str(lost))


def start(command: list[str], directory: Path, at: Address) -> tuple[subprocess.Popen[bytes], Connection]:
    server = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, process_group=0)
    deadline_s = time.monotonic() + 20
    while True:
        try:
            client = Connection(at)
            client.ask("LLEN", "k")  # refused while it loads its data
            return server, client
        except Exception:
            assert time.monotonic() < deadline_s, "Redis does not answer"
            time.sleep(0.05)


class Impatient(Nats):
    failover_s = 3  # the length of the run grows with this
    catch_up_s = 10  # the run waits this long for the lost messages


def test_three_nodes_of_nats(tmp_path: Path) -> None:
    """NATS 2.9.10 does not sync at all (nats-server issue 7564). test_real_systems.py has etcd, which loses nothing."""
    off = Step(0, 3.0, "power-off", "inject", "all", {"pick": 0.0, "torn": False})
    path = tmp_path / "schedule.json"
    schedule.write([off, replace(off, at_s=5.0, action="heal")], path)
    try:
        plan = Plan("set", (), seed=1, time_limit_s=7, system=f"{__file__}:Impatient", schedule=str(path))
    except PlanError as missing:
        lacking("nats", "NATS", missing)
    result = run_plan(plan, tmp_path)
    assert result.validity is Validity.NO, [verdict.summary for verdict in result.verdicts]
