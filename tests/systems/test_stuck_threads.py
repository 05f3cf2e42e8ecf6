"""A run whose node deadlocks shows where, and blames the node for nothing else."""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.reports.stored.record import load

EXAMPLE = Path(__file__).parents[2] / "examples/raft"
SYSTEM = """
import clouds
import minikv

class InContainers(clouds.Clouds):
    catch_up_s = 2
    round_trip_ms = 4

class Stuck(minikv.MiniKv):
    catch_up_s = 2
"""


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """The tutorial's store, in which the second node takes its lock twice."""
    if not shutil.which("go"):
        pytest.skip("needs Go")
    folder = tmp_path_factory.mktemp("stuck") / "raft"
    shutil.copytree(EXAMPLE, folder, ignore=shutil.ignore_patterns("reports"))
    source = folder / "raft.go"
    bug = """r.commitIndex++
    if (r.name == "node-2" || r.name == "kv-gcp") && r.commitIndex > 200 {
        r.Lock() // again
    }"""
    source.write_text(source.read_text().replace("r.commitIndex++", bug))
    subprocess.run(["go", "build"], cwd=folder, check=True, env=os.environ | {"CGO_ENABLED": "0"})
    compose = folder / "compose.yaml"
    without_root = 'image: crosswind-test/stuck\n  user: "1234"\n  working_dir: /dev/shm'
    compose.write_text(compose.read_text().replace("image: minikv", without_root))
    (folder / "stuck.py").write_text(SYSTEM)
    return folder


@pytest.mark.long
@pytest.mark.parametrize(
    ("where", "node"),
    [
        pytest.param(["--system=stuck.py:Stuck", "--network=proxies"], "node-2", id="proxies"),
        pytest.param(["--system=stuck.py:Stuck", "--network=hosts"], "node-2", id="hosts"),
        pytest.param(
            ["--system=stuck.py:InContainers"], "kv-gcp", id="compose", marks=pytest.mark.docker(images=False)
        ),
    ],
)
def test_a_run_shows_the_holder_of_the_lock(store, where, node):
    flags = [*where, "--nemesis=none", "--time-limit=6"]
    command = [sys.executable, "-m", "crosswind", "run", "--workload=register", *flags]
    output = subprocess.run(command, cwd=store, capture_output=True, text=True, check=False).stdout

    assert "1 × in sync.(*Mutex).Lock, at `r.Lock() // again`" in output, output
    run = load(store / "reports/runs/latest")
    assert run.history.facts["exits"] == []
    assert [file.parent.name for file in run.path.glob("nodes/*/threads.txt")] == [node]
    assert "r.Lock() // again" in (run.path / "report.html").read_text()


@pytest.mark.slow
def test_the_orchestrator_tells_its_tasks_and_goes_on(tmp_path):
    async def take():
        cluster = LocalCluster(1, nodes=1, workers=False, data_dir=tmp_path)
        await cluster.start()
        try:
            return await cluster.threads(cluster.nodes[0]), await cluster.statuses()
        finally:
            await cluster.stop()

    dump, statuses = asyncio.run(take())
    tasks = [thread for thread in dump.threads if not thread.name.startswith("thread")]
    assert any("/system/orchestrator/" in task.frames[-1].file for task in tasks), dump
    assert statuses
