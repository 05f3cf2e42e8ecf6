"""The nine containers: who reaches whom, how fast and by which way; and what outlives what."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

import pytest
from botocore.exceptions import ClientError

from compose import images
from compose.engine import Trouble, docker, realtime_allowed, require_engine
from compose.round_trip import measure
from tests.compose.compose_lab import Cluster, signing
from tests.fastest import fastest
from tests.required import lacking

pytestmark = pytest.mark.docker

STORAGE = Path(__file__).parents[2] / "scripts" / "test-storage.sh"
CONTROL_PLANE = ("cp-aws-1", "cp-gcp-1", "cp-azure-1")
WORKERS = ("worker-aws-1", "worker-aws-2", "worker-gcp-1", "worker-azure-1")
NINE = {*CONTROL_PLANE, *WORKERS, "gateway", "minio"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    try:
        require_engine()
    except Trouble as trouble:
        lacking("docker", "Docker", trouble)
    images.build()
    realtime = ("docker-compose.realtime.yml",) if realtime_allowed(images.NAMES["gateway"]) else ()
    beside_others = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    cluster = Cluster(98 - beside_others, ("docker-compose.yml", *realtime))
    cluster.compose("down", "--volumes", "--timeout=1")
    began = time.monotonic()
    try:
        cluster.compose("up", "--detach", "--wait", "--wait-timeout=300", "--no-build")
        yield Cluster(cluster.subnet, cluster.files, time.monotonic() - began)
    finally:
        cluster.compose("down", "--volumes", "--timeout=1")


def test_nine_healthy_containers_with_these_names(cluster: Cluster) -> None:
    print(f"nine healthy after {cluster.up_s:.1f} s")
    listed = cluster.compose("ps", "--all", "--format={{.Name}} {{.Health}}")
    assert set(listed.splitlines()) == {f"{cluster.prefix}{name} healthy" for name in NINE}


def test_every_container_has_a_health_check_and_limits(cluster: Cluster) -> None:
    for name in NINE:
        found = cluster.inspect(name)
        config = found["Config"]
        host = found["HostConfig"]
        assert isinstance(config, dict)
        assert isinstance(host, dict)
        assert config["Healthcheck"]["Test"], name
        assert host["NanoCpus"] > 0, name
        assert host["Memory"] > 0, name
        assert host["CapDrop"] == ["ALL"], name
        routes = name in CONTROL_PLANE or name == "gateway"
        assert ("NET_ADMIN" in [cap.removeprefix("CAP_") for cap in host["CapAdd"] or []]) == routes, name


def test_published_on_this_machine_alone_by_the_gateway_alone(cluster: Cluster) -> None:
    for name in NINE:
        network = cluster.inspect(name)["NetworkSettings"]
        assert isinstance(network, dict)
        addresses = [entry["HostIp"] for found in network["Ports"].values() for entry in found or []]
        assert addresses == (["127.0.0.1"] * 8 if name == "gateway" else []), name


def test_nodes_are_nobody_in_particular(cluster: Cluster) -> None:
    for name in (*CONTROL_PLANE, *WORKERS, "minio"):
        script = "for p in $(cat /proc/1/task/1/children); do cat /proc/$p/status; done"
        status = dict(
            line.split(":\t", 1)
            for line in cluster.run(name, "sh", "-c", script).splitlines()
            if ":\t" in line
        )
        assert status["Uid"].split() == ["10001"] * 4, name
        assert int(status["CapEff"], 16) == 0, name
        assert status["NoNewPrivs"] == "1", name


def test_names_mean_home_addresses(cluster: Cluster) -> None:
    homes = {
        "cp-aws-1": cluster.address(10, 11),
        "cp-gcp-1": cluster.address(20, 11),
        "cp-azure-1": cluster.address(30, 11),
        "worker-aws-1": cluster.address(10, 21),
        "worker-aws-2": cluster.address(10, 22),
        "worker-gcp-1": cluster.address(20, 21),
        "worker-azure-1": cluster.address(30, 21),
        "minio": cluster.address(10, 31),
    }
    ask = (
        "import socket, sys;"
        "print([sorted({found[4][0] for found in socket.getaddrinfo(name, 1)}) for name in sys.argv[1:]])"
    )
    for name in (*CONTROL_PLANE, *WORKERS):
        assert cluster.run(name, "python", "-c", ask, *homes) == str([[home] for home in homes.values()]), (
            name
        )


def test_fifty_milliseconds_between_clouds_and_none_within(cluster: Cluster) -> None:
    across = measure(f"{cluster.prefix}worker-aws-1", "worker-gcp-1", 100)
    within = measure(f"{cluster.prefix}worker-aws-1", "worker-aws-2", 100)
    print(f"between clouds: {across}\nwithin a cloud: {within}")
    assert across.received == within.received == 100
    assert across.median_ms > 45
    fastest(lambda: measure(f"{cluster.prefix}worker-aws-1", "worker-gcp-1", 5).median_ms, below=55)
    fastest(lambda: measure(f"{cluster.prefix}worker-aws-1", "worker-aws-2", 5).median_ms, below=1)


def test_no_way_by_the_host_s_bridge(cluster: Cluster) -> None:
    """Even for a worker that were root: the host forwards, but has no way into the other cloud."""
    bridge = json.loads(docker("network", "inspect", f"{cluster.prefix}net-aws"))[0]["Id"][:12]
    mac = Path(f"/sys/class/net/br-{bridge}/address")
    if not mac.exists() or os.geteuid() != 0:
        pytest.skip("only root of the engine's own machine can change a worker's routes")
    to = cluster.address(20, 21)
    by = cluster.address(10, 254)
    cluster.enter(
        "worker-aws-1", "ip", "neigh", "replace", by, "lladdr", mac.read_text().strip(), "dev", "eth0"
    )
    cluster.enter("worker-aws-1", "ip", "route", "replace", to, "via", by)
    try:
        assert cluster.lost_percent("worker-aws-1", to) == 100
    finally:
        cluster.enter("worker-aws-1", "ip", "route", "del", to)
    assert cluster.lost_percent("worker-aws-1", to) == 0


def test_no_way_by_a_foreign_leg(cluster: Cluster) -> None:
    assert cluster.lost_percent("worker-gcp-1", cluster.address(20, 11)) == 0
    assert cluster.lost_percent("worker-gcp-1", cluster.address(20, 111)) == 100
    assert cluster.lost_percent("worker-azure-1", cluster.address(20, 111)) == 100


def test_no_way_with_a_foreign_source(cluster: Cluster) -> None:
    to = cluster.address(20, 11)
    foreign = cluster.address(20, 111)
    interfaces = json.loads(cluster.run("cp-aws-1", "ip", "-json", "-4", "address"))
    device = next(i["ifname"] for i in interfaces if i["addr_info"][0]["local"] == foreign)
    assert cluster.lost_percent("cp-aws-1", to) == 0
    assert cluster.lost_percent("cp-aws-1", "-I", foreign, to) == 100
    assert cluster.lost_percent("cp-aws-1", "-I", device, to) == 100


def test_no_way_while_the_gateway_s_process_stands_still(cluster: Cluster) -> None:
    signal = "kill -{} $(cat /proc/1/task/1/children)"
    cluster.run("gateway", "sh", "-c", signal.format("STOP"))
    try:
        assert cluster.lost_percent("worker-aws-1", "worker-gcp-1") == 100
        assert cluster.lost_percent("cp-aws-1", "cp-azure-1") == 100
        assert cluster.lost_percent("worker-aws-1", "worker-aws-2") == 0
    finally:
        cluster.run("gateway", "sh", "-c", signal.format("CONT"))
    assert cluster.lost_percent("worker-aws-1", "worker-gcp-1") == 0


def test_routes_can_be_made_again_after_a_reconnection(cluster: Cluster) -> None:
    network = f"{cluster.prefix}net-gcp"
    node = f"{cluster.prefix}cp-aws-1"
    docker("network", "disconnect", network, node)
    docker("network", "connect", f"--ip={cluster.address(20, 111)}", network, node)
    for _ in range(2):
        cluster.run("cp-aws-1", "python", "-m", "compose.node.routes", options=("--user=0",))
        assert cluster.lost_percent("worker-gcp-1", cluster.address(20, 111)) == 100
        assert measure(node, "cp-gcp-1", 20).median_ms > 45


def test_the_clients_container_stands_in_three_clouds(cluster: Cluster) -> None:
    """By user: each cloud's own goes through the gateway, the observer goes past it."""
    cluster.compose("--profile=harness", "up", "--detach", "--wait", "--no-deps", "--no-build", "clients")
    to = {"aws": cluster.address(10, 11), "gcp": cluster.address(20, 11)}

    def least_ms(user: int, cloud: str) -> float:
        said = cluster.run(
            "clients", "ping", "-n", "-c9", "-i0.1", "-q", to[cloud], options=(f"--user={user}",)
        )
        return float(said.split("min/avg/max/mdev = ")[1].split("/")[0])

    fastest(lambda: least_ms(2001, "aws"), below=5)
    assert fastest(lambda: least_ms(2001, "gcp"), below=60) > 45
    assert fastest(lambda: least_ms(2002, "aws"), below=60) > 45
    assert fastest(lambda: least_ms(2003, "gcp"), below=60) > 45
    fastest(lambda: least_ms(2000, "gcp"), below=5)
    cluster.compose("--profile=harness", "rm", "--stop", "--force", "clients")


@pytest.mark.parametrize("worker", ["worker-aws-1", "worker-gcp-1", "worker-azure-1"])
def test_a_worker_of_each_cloud_puts_and_gets(cluster: Cluster, worker: str) -> None:
    said = subprocess.run(
        ["sh", str(STORAGE), worker],
        env={**os.environ, "NAME_PREFIX": cluster.prefix},
        capture_output=True,
        text=True,
        check=False,
    )
    print(said.stdout)
    assert said.returncode == 0, said.stderr
    store, wrote, read = said.stdout.splitlines()
    assert worker in store
    assert wrote.split()[1:] == read.split()[1:]
    assert wrote.split()[1] == "1000000"


def test_a_control_plane_node_puts_and_gets(cluster: Cluster) -> None:
    """It has no S3 client, so with requests that were signed here."""
    signer = signing("http://minio:9000")
    where = {"Bucket": "pipeline-data", "Key": "from-a-control-plane-node"}
    put = signer.generate_presigned_url("put_object", Params=where)
    get = signer.generate_presigned_url("get_object", Params=where)
    script = (
        "import sys; from urllib.request import Request, urlopen;"
        "urlopen(Request(sys.argv[1], b'seen', {'Content-Type': ''}, method='PUT')).close();"
        "print(urlopen(sys.argv[2]).read())"
    )
    for node in CONTROL_PLANE:
        assert cluster.run(node, "python", "-c", script, put, get) == "b'seen'"


def test_the_workers_are_ready(cluster: Cluster) -> None:
    for worker in WORKERS:
        said = [json.loads(line)["msg"] for line in docker("logs", cluster.prefix + worker).splitlines()]
        assert "Worker ready" in said, worker


@pytest.mark.long
def test_data_outlives_a_restart_and_a_kill(cluster: Cluster) -> None:
    etag = cluster.store().put_object(Bucket="pipeline-data", Key="kept", Body=b"kept")["ETag"]
    for harm in (["restart", "--timeout=5"], ["kill", "minio"]):
        cluster.compose(*harm)
        cluster.compose("up", "--detach", "--wait", "--wait-timeout=300", "--no-build")
        found = cluster.store().get_object(Bucket="pipeline-data", Key="kept")
        assert (found["ETag"], found["Body"].read()) == (etag, b"kept"), harm
    assert fastest(lambda: measure(f"{cluster.prefix}cp-aws-1", "cp-gcp-1", 5).median_ms, below=55) > 45


def test_the_store_is_minio_with_its_console_and_without_an_update_check(cluster: Cluster) -> None:
    answer = cluster.store().head_bucket(Bucket="pipeline-data")
    server = answer["ResponseMetadata"]["HTTPHeaders"]["server"]
    if server != "MinIO":
        lacking("minio", "MinIO", f"the container minio runs {server}; `make build` says why")
    assert "MINIO_UPDATE=off" in cluster.run("minio", "env").splitlines()
    console = "http://" + docker("port", f"{cluster.prefix}gateway", "9001").splitlines()[0]
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
    with browser.open(console) as page:
        assert b"<title>MinIO Console</title>" in page.read()
    keys = json.dumps({"accessKey": "crosswind", "secretKey": "crosswind-secret"}).encode()
    browser.open(Request(f"{console}/api/v1/login", keys, {"Content-Type": "application/json"})).close()
    with browser.open(f"{console}/api/v1/buckets") as listed:
        assert [bucket["name"] for bucket in json.load(listed)["buckets"]] == ["pipeline-data"]


def test_wrong_keys_are_refused(cluster: Cluster) -> None:
    with pytest.raises(ClientError):
        cluster.store("somebody").list_objects_v2(Bucket="pipeline-data")


def test_the_store_has_no_port_that_asks_for_no_key(cluster: Cluster) -> None:
    sockets = [
        line.split() for line in cluster.run("minio", "cat", "/proc/net/tcp", "/proc/net/tcp6").splitlines()
    ]
    listening = [
        address for _, address, _, state, *_ in sockets if state == "0A" and "00007F:" not in address
    ]
    assert {int(address.rpartition(":")[2], 16) for address in listening} == {9000, 9001}
    commands = cluster.run("minio", "sh", "-c", "cat /proc/[0-9]*/cmdline")
    assert "crosswind-secret" not in commands


def test_each_container_has_the_keys_of_its_role_alone(cluster: Cluster) -> None:
    """The control plane created them all."""
    expected = dict.fromkeys(CONTROL_PLANE, "client control-plane worker") | dict.fromkeys(WORKERS, "worker")
    for name in NINE:
        keys = cluster.run(name, "sh", "-c", "ls /tls 2>/dev/null || true").split()
        assert " ".join(keys) == expected.get(name, ""), name


def test_a_worker_cannot_vote(cluster: Cluster) -> None:
    """Neither with its certificate nor without one."""
    script = """
import asyncio, os
from crosswind.system.orchestrator.tls import connect, tls_from_env
async def call(tls):
    async with connect("cp-aws-1:50051", "control-plane", tls) as channel:
        vote = channel.unary_unary("/crosswind.raft.v1.RaftService/RequestVote")(b"", timeout=5)
        print((await vote.code()).name)
asyncio.run(call(tls_from_env(os.environ, "worker")))
asyncio.run(call(None))
"""
    assert cluster.run("worker-aws-1", "python", "-c", script).split() == ["PERMISSION_DENIED", "UNAVAILABLE"]


def test_the_worker_s_image_runs_alone_with_only_the_orchestrator_s_address(cluster: Cluster) -> None:
    options = ["--detach", "--network=none", "--hostname=alone", "--env=ORCHESTRATOR_ADDR=127.0.0.1:50051"]
    worker = docker("run", *options, images.NAMES["worker"])
    try:
        deadline_s = time.monotonic() + 120
        while "trying again" not in (log := docker("logs", worker)):
            assert time.monotonic() < deadline_s, log
            time.sleep(0.2)
        health = docker("exec", worker, "busybox", "wget", "-qO-", "http://127.0.0.1:8080/health")
    finally:
        docker("rm", "--force", worker)
    assert "Worker ready" in log
    assert json.loads(health) == {"worker": "alone", "registered": False, "leader": None}


@pytest.mark.long
def test_a_worker_starts_and_registers_while_another_cloud_is_down(cluster: Cluster) -> None:
    aws = ["cp-aws-1", "worker-aws-1", "worker-aws-2", "minio"]
    for name in [*aws, "worker-gcp-1"]:
        cluster.compose("stop", name)
    try:
        cluster.compose("up", "--detach", "--wait", "--no-build", "worker-gcp-1")
        ask_health = ("busybox", "wget", "-qO-", "http://127.0.0.1:8080/health")
        deadline_s = time.monotonic() + 120
        while not json.loads(cluster.run("worker-gcp-1", *ask_health))["registered"]:
            assert time.monotonic() < deadline_s
            time.sleep(0.2)
        assert set(cluster.compose("ps", "--services", "--status=running").split()) == NINE - set(aws)
    finally:
        cluster.compose("up", "--detach", "--wait", "--no-build")


def test_down_leaves_nothing(cluster: Cluster) -> None:
    assert cluster.left() != ""
    cluster.compose("down", "--volumes", "--timeout=5")
    assert cluster.left() == ""
