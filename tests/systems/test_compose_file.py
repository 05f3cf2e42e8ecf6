"""Compose files that know nothing of Crosswind, as systems under test."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from ipaddress import IPv4Address
from pathlib import Path

import pytest

import crosswind
from crosswind.checkers.verdict import Validity
from crosswind.clusters.container.addresses import end_of
from crosswind.clusters.container.compose_copy import SIDE
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.sidecar import image
from crosswind.clusters.user.backends.compose import ComposeCluster
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.stored import record
from tests.clusters.orchestrator.docker_lab import docker

pytestmark = [pytest.mark.docker(images=False), pytest.mark.usefixtures("etcd_image")]
HERE = Path(__file__).parent / "compose"


@pytest.mark.gate
@pytest.mark.parametrize(
    ("system", "nemeses", "seed", "expected"),
    [("Etcd", ("partition", "kill"), 28, Validity.YES), ("Serializable", ("partition",), 1, Validity.NO)],
)
def test_a_run_on_a_users_file(
    system: str, nemeses: tuple[str, ...], seed: int, expected: Validity, tmp_path: Path
) -> None:
    plan = Plan("register", nemeses, seed=seed, system=f"{HERE / 'composed.py'}:{system}")
    result = run_plan(plan, tmp_path)
    assert result.validity is expected, [verdict.summary for verdict in result.verdicts]


def test_aimed_faults_hit_only_their_role(tmp_path):
    plan = Plan(
        "register", ("loss:pair", "kill:etcd3"), 1, system=f"{HERE / 'composed.py'}:WithRoles", time_limit_s=6
    )
    result = run_plan(plan, tmp_path)
    assert result.validity is Validity.YES, [verdict.summary for verdict in result.verdicts]
    history = record.load(result.directory).history
    faults = list(history.faults())
    assert {fault.nodes for fault in faults if fault.nemesis == "kill"} == {("etcd3",)}
    assert {fault.nodes[0] for fault in faults if fault.nemesis == "loss"} <= {"etcd1", "etcd2"}
    assert {call.completion.node for call in history.calls() if call.type == "ok"} == {
        "etcd1",
        "etcd2",
    }


class Ways:
    compose = HERE / "ways.yml"
    nodes = ("a", "b", "c")
    ports = {"client": 2379}
    keep_ports = True

    class Client:
        """Not used."""


def test_a_cut_closes_every_way_wherever_the_nodes_are(tmp_path: Path) -> None:
    """A node that starts again may get the address that another one had."""

    async def test() -> None:
        cluster = ComposeCluster(Ways, 1, Ways.nodes, data_dir=tmp_path)
        await cluster.start()
        try:
            ways = await open_ways(cluster, "a", "b")
            assert len(ways) == 3 + 2, ways
            await cluster.cut([("a", "b")], "packets")
            assert await open_ways(cluster, "a", "b") == []
            before = homes(cluster)
            await cluster.kill(["a", "b"], lose_unsynced=False)
            for node in sorted(
                before, key=before.__getitem__, reverse=True
            ):  # the engine gives the lowest first
                await cluster.start_nodes([node])
            assert homes(cluster) != before, "if addresses stay, this test shows nothing"
            assert await open_ways(cluster, "a", "b") == []
            await cluster.mend([("a", "b")])
            assert len(await open_ways(cluster, "a", "b")) == len(ways)
            delayed = (await cluster.delay([("a", "c")], 100, 0))["a->c"]
            assert delayed["rtt_ms"] >= 100
            assert delayed["delayed_bytes"] == 0, "these nodes do not talk, and pings do not count"
            async with asyncio.timeout(60):  # a busy machine lengthens some round trips
                while (await cluster.undelay([("a", "c")]))["a->c"]["rtt_ms"] >= 100:
                    await cluster.delay([("a", "c")], 100, 0)
            docker("kill", f"{cluster._project.slot.project}-{SIDE}-1")
            assert "shapes packets" in str(await asyncio.wait_for(cluster.failure(), 60))
        finally:
            await cluster.stop()

    asyncio.run(test())


@pytest.mark.long
def test_a_node_that_a_disk_fault_restarts_keeps_the_containers_in_its_network(tmp_path):
    def network_of(container):
        pid = json.loads(docker("inspect", container))[0]["State"]["Pid"]
        return Path(f"/proc/{pid}/net/dev").stat().st_ino

    async def test():
        cluster = ComposeCluster(Ways, 1, Ways.nodes, data_dir=tmp_path)
        await cluster.start()
        try:
            node = cluster._project.names["b"]
            [follower] = cluster._project.followers["b"]
            assert network_of(follower) == network_of(node)
            await cluster.kill(["b"], lose_unsynced=False)
            await cluster.begin_nodes(["b"])
            await cluster.start_nodes(["b"])
            assert network_of(follower) == network_of(node), "after the restart"
        finally:
            await cluster.stop()

    asyncio.run(test())


def homes(cluster: ComposeCluster) -> dict[str, IPv4Address]:
    return {node: IPv4Address(cluster._direct_nodes[node].address["client"].host) for node in ("a", "b")}


def end(cluster, node):
    return end_of(json.loads(docker("inspect", cluster._project.names[node]))[0])


def ways_to(cluster: ComposeCluster, node: str) -> list[tuple[str, int]]:
    """Return the addresses at which a node can be reached: its own, and those of ports that it publishes."""
    place = end(cluster, node)
    gateways = {address.rpartition(".")[0] + ".1" for address in place.addresses if "." in address}
    return [(address, 2379) for address in place.addresses] + [
        (gateway, port) for gateway in gateways for _, port, ipv6 in place.published if not ipv6
    ]


async def open_ways(cluster: ComposeCluster, source: str, destination: str) -> list[str]:
    """Return the addresses at which one node can open a connection to another one."""
    namespace = end(cluster, source).namespace
    connect = "nsenter --net={} timeout 1 bash -c ': </dev/tcp/{}/{}' </dev/null 2>/dev/null && echo {} &\n"
    commands = (connect.format(namespace, host, port, host) for host, port in ways_to(cluster, destination))
    side = f"{cluster._project.slot.project}-{SIDE}-1"
    return sorted(
        (await asyncio.to_thread(docker, "exec", side, "sh", "-c", "".join(commands) + "wait")).split()
    )


def test_a_script_on_a_users_file():
    with crosswind.start(f"{HERE / 'composed.py'}:Etcd") as app:
        old = app.leader()
        assert "elected leader" in app.output(old)
        with socket.create_connection((app.address(old).host, app.address(old).port), 10) as server:
            server.sendall(b"GET /health HTTP/1.1\r\n")
            assert app.reset("client", old)
            with pytest.raises(ConnectionError):
                server.recv(1)
        with app.partition(old):
            app.eventually(lambda: app.leader() != old, within_s=60)
        with app.killed(old) as fault:
            assert app.leader(60) != old
        assert fault.hit == f"killed: {old}; started again"


def test_commands_and_files_reach_a_container(tmp_path):
    with contextlib.closing(Engine()) as engine:
        service = {
            "image": image(engine),
            "entrypoint": ["python3", "-m", "http.server", "2379"],
            "init": True,
        }
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"a": service}}))

    class WithShell(Ways):
        compose = tmp_path / "compose.yml"
        nodes = ("a",)

    def use(node):
        (tmp_path / "sent").write_text("a 'b")
        node.upload(tmp_path / "sent", "/tmp/one")
        assert node.run("cat /tmp/one - >/tmp/two; echo done", input=" c").stdout == "done\n"
        assert node.run("exit 4", check=False).returncode == 4
        node.download("/tmp/two", tmp_path / "back")

    async def test():
        cluster = ComposeCluster(WithShell, 1, WithShell.nodes, data_dir=tmp_path / "data")
        await cluster.start()
        try:
            await asyncio.to_thread(use, cluster.node("a"))
        finally:
            await cluster.stop()

    asyncio.run(test())
    assert (tmp_path / "back").read_text() == "a 'b c"


@pytest.mark.parametrize("line", ["all is well", "a panic"])
def test_the_log_files_of_a_container_are_read_and_judged(line, tmp_path):
    script = f"mkdir -p /var/log/db; echo {line} >/var/log/db/db.log; exec python3 -m http.server 2379"
    with contextlib.closing(Engine()) as engine:
        service = {"image": image(engine), "entrypoint": ["sh", "-c", script], "init": True}
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"a": service}}))

    class Logging(Ways):
        compose = tmp_path / "compose.yml"
        nodes = ("a",)
        log_files = ("/var/log/db/*.log",)
        log_patterns = ("panic",)

    fails = pytest.raises(crosswind.Crashed, match=r"a logged `panic`.*: a panic")
    with fails if "panic" in line else contextlib.nullcontext(), crosswind.start(Logging) as app:
        app.eventually(lambda: line in app.output("a"), within_s=60)
