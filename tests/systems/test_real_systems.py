"""Real systems under faults, with what is known of them. docs/found/found.md explains each no."""

from __future__ import annotations

import socket
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import write
from crosswind.system.interface import Address, Node
from crosswind.system.pysyncobj import Journaled
from crosswind.system.redis import Redis
from tests.required import lacking

pytestmark = [
    pytest.mark.systems,
    pytest.mark.skipif(sys.platform != "linux", reason="a system that is not the orchestrator needs Linux"),
]


class Patient(Redis):
    """As Redis is by default: a master that is silent for less than 30 s stays the master."""

    noticed_ms = 30_000


@pytest.mark.parametrize(
    ("system", "workload", "nemesis", "expected"),
    [
        ("etcd", "append", "partition,power-off", Validity.YES),
        pytest.param("etcd", "register", "membership,kill", Validity.YES, marks=pytest.mark.long),
        ("etcd", "register", "raft-deposed-append", Validity.YES),
        ("etcd:Serializable", "register", "partition", Validity.NO),
        ("pysyncobj", "append", "kill", Validity.NO),
        ("nats", "register", "none", Validity.NO),
        # No failover, so nothing can be lost, and nothing was tested.
        (f"{__file__}:Patient", "append", "partition", Validity.VACUOUS),
    ],
)
def test_a_system_does_what_is_known_of_it(
    system: str, workload: str, nemesis: str, expected: Validity, tmp_path: Path
) -> None:
    try:
        plan = Plan(
            workload, tuple(nemesis.split(",")), seed=1, time_limit_s=13.0, system=system, network="proxies"
        )
    except PlanError as missing:
        lacking(system.partition(":")[0], system, missing)
    result = run_plan(plan, tmp_path)
    assert result.validity is expected, [verdict.summary for verdict in result.verdicts]


def test_redis_gives_a_lock_to_two_clients_when_its_clock_jumps(tmp_path: Path) -> None:
    options = {"pick": 0.0, "share": 0.0, "jump_ms": 60_000}
    schedule: list[Step] = []
    for number in range(5):
        jump = Step(number, 2.0 + 2 * number, "clock", "inject", "jump-leader", options)
        schedule += [jump, replace(jump, at_s=jump.at_s + 1, action="heal")]
    write(schedule, tmp_path / "schedule.json")
    try:
        plan = Plan("lock", (), 1, system="redis:LongLocks", schedule=str(tmp_path / "schedule.json"))
    except PlanError as missing:
        lacking("redis", "Redis", missing)
    result = run_plan(plan, tmp_path)
    assert result.validity is Validity.NO, [verdict.summary for verdict in result.verdicts]


def test_pysyncobj_keeps_its_values_in_the_snapshot(tmp_path):
    pytest.importorskip("pysyncobj")
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        free = [Address(f"127.0.0.1:{bound.getsockname()[1]}") for bound in (one, other)]
    ports = dict(zip(Journaled.ports, free, strict=True))
    node = Node("node-1", tmp_path, ports, ports)
    system = Journaled()
    system.snapshot_entries = 6

    def leads():
        try:
            return Journaled().leads(node)
        except OSError:
            return False

    @contextmanager
    def running():
        command = system.start(node, [node])
        with subprocess.Popen(command, cwd=tmp_path) as server:
            try:
                while not leads():
                    assert time.monotonic() < deadline_s, "the node does not lead"
                    time.sleep(0.05)
                with closing(Journaled.Client(node, [node])) as client:
                    yield client
            finally:
                server.kill()

    deadline_s = time.monotonic() + 60
    with running() as client:
        client.write("early", 1)
        while not (tmp_path / "journal.dump").exists():
            assert time.monotonic() < deadline_s, "the node takes no snapshot"
            client.write("filler", 2)
    with running() as client:
        assert client.read("early") == 1


def test_the_script_for_the_pysyncobj_loss_prints_what_the_page_says():
    pytest.importorskip("pysyncobj")
    found = Path(__file__).parents[2] / "docs" / "found"
    said = subprocess.check_output([sys.executable, found / "pysyncobj_loss.py"], text=True, timeout=60)
    assert f"```text\n{said}```" in (found / "pysyncobj-snapshot.md").read_text()
