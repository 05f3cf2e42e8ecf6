"""`crosswind cluster up`, used as a user does: through the commands, and from Python."""

import contextlib
import json
import os
import signal
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import psutil
import pytest

import crosswind
from crosswind.clusters.orchestrator import object_store
from crosswind.harness.cli import main
from tests.control_plane.nodes import wait_for
from tests.required import lacking

pytestmark = pytest.mark.long

PATIENT_S = 120


@contextlib.contextmanager
def cluster_up(directory, *flags):
    """Run `crosswind cluster up` during the block, end it with Ctrl-C, and check that it leaves no process."""
    if not object_store.installed():
        lacking("minio", "an object store", "neither MinIO nor SeaweedFS is installed")
    command = [sys.executable, "-m", "crosswind", "cluster", "up", f"--timeout={PATIENT_S}", *flags]
    environment = os.environ | {"CROSSWIND_CLUSTER": str(directory)}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            # This line comes just before the last one, which says whether the cluster is ready.
            assert any(line.startswith("to use this cluster") for line in process.stdout)
            assert process.stdout.readline().startswith("ready")
            yield process
            descendants = psutil.Process(process.pid).children(recursive=True)
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=PATIENT_S)
    assert process.returncode == 0
    wait_for(lambda: not any(map(is_alive, descendants)), "the end of all processes")


def is_alive(process):
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("cluster")


@pytest.fixture(scope="module")
def up(directory):
    with cluster_up(directory) as process:
        yield process


@pytest.fixture
def command(up, directory, capsys):
    """A function that runs a command of `crosswind cluster`, checks its exit code, and returns its output."""

    def run(arguments, exit_code=0, timeout_s=PATIENT_S):
        code = main(["cluster", *arguments.split(), f"--cluster={directory}", f"--timeout={timeout_s}"])
        output = "".join(capsys.readouterr())
        assert code == exit_code, output
        return output

    yield run
    run("heal")


def test_writes_reads_and_the_store(command, directory):
    command("put owner ada")
    command("append owner first")
    assert command("get owner") == "ada\nfirst\n"
    assert "nothing was written" in command("get nobody", exit_code=1)
    assert "INVALID_ARGUMENT" in command(f"put {'k' * 2000} v", exit_code=64)
    assert 'key owner: value "ada", list ["first"]' in command("watch owner --for 3s")
    assert "already runs" in command("up", exit_code=64)

    with crosswind.ClusterClient(directory) as cluster:
        assert cluster.store().list_buckets()["Buckets"][0]["Name"] == cluster.location.store.bucket


def test_only_the_user_can_read_the_key_and_git_ignores_it(up, directory):
    key = directory / "certificates/client/tls.key"
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700
    assert "*" in (directory / ".gitignore").read_text().splitlines()


def test_a_partition_of_the_leader_brings_another_and_a_second_one_none(command):
    old_leader = command("leader").strip()
    assert "bytes held back" in command("partition leader")
    new_leader = command("leader").strip()
    assert new_leader != old_leader
    command("put during partition")

    command("partition leader")
    assert "no leader: 3 of 3 nodes answer" in command("put never written", exit_code=1, timeout_s=1)
    assert command("heal").count("the links work again") == 2
    assert command("get during") == "partition\n"
    command("get never", exit_code=1)


def test_a_latency_is_measured(command):
    assert "cp-aws-1->cp-gcp-1: round trip" in command("latency aws gcp 200ms")
    assert "the delay has ended" in command("heal")


def test_without_a_majority_the_remedy_is_named_and_works(command):
    command("pause cp-aws-1")
    command("kill gcp")
    assert "no majority" in command("get owner", exit_code=1, timeout_s=1)
    command("heal")
    status = json.loads(command("status --format json"))
    assert "unreachable" not in [node["role"] for node in status["nodes"]]


def test_heal_starts_a_process_that_the_user_has_ended(command, up):
    processes = psutil.Process(up.pid).children(recursive=True)
    (node,) = [process for process in processes if process.environ().get("NODE_ID") == "cp-azure-1"]
    node.terminate()
    wait_for(lambda: not node.is_running(), "the node's end")
    assert "started again: cp-azure-1" in command("heal")


def test_each_append_takes_effect_once_across_a_failover(command, directory):
    failed_over = Event()

    def append_until_failed_over(cluster):
        items = []
        while not failed_over.is_set():
            items.append(str(len(items)))
            cluster.append("numbers", items[-1])
        return tuple(items)

    with crosswind.ClusterClient(directory, timeout_s=PATIENT_S) as cluster, ThreadPoolExecutor() as threads:
        appending = threads.submit(append_until_failed_over, cluster)
        try:
            wait_for(lambda: cluster.get("numbers").items, "the first append", PATIENT_S)
            command("kill leader")
            command("leader")
        finally:
            failed_over.set()
        appended = appending.result()
        assert cluster.get("numbers").items == appended


def test_data_outlives_a_stop_until_a_reset(tmp_path):
    with cluster_up(tmp_path), crosswind.ClusterClient(tmp_path, timeout_s=PATIENT_S) as cluster:
        cluster.put("owner", "ada")
    with pytest.raises(crosswind.ClusterError, match="no cluster runs"):
        crosswind.ClusterClient(tmp_path)
    with cluster_up(tmp_path), crosswind.ClusterClient(tmp_path, timeout_s=PATIENT_S) as cluster:
        assert cluster.get("owner").value == "ada"
    with cluster_up(tmp_path, "--reset"), crosswind.ClusterClient(tmp_path, timeout_s=PATIENT_S) as cluster:
        assert cluster.get("owner").value is None
