"""A crash after an injected full disk is the node's, in every backend. Without that fault, the host is to blame."""

import asyncio
import contextlib
import json
import socket

import pytest

import crosswind
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.sidecar import image
from crosswind.clusters.user.backends.compose import ComposeCluster
from tests.systems.ssh.apps import on_machines
from tests.systems.ssh.conftest import bed, started_bed  # noqa: F401

PORT = 7100
# Complains of its disk, and crashes when it is told to.
NODE = f"""
import socket, sys
open("data", "w").write("kept")
print("No space left on device", flush=True)
server = socket.create_server((sys.argv[1], {PORT}))
while not server.accept()[0].recv(9): pass
sys.exit("it gives up")
"""


class Pair:
    roles = {name: crosswind.Program(["python3", "-ISc", NODE, "{listen.host}"], port=PORT) for name in "ab"}


async def crash(cluster, node):
    address = cluster.node(node).address.copy().popitem()[1]
    with socket.create_connection((address.host, address.port), 30) as server:
        server.sendall(b"end")
        with contextlib.suppress(ConnectionError):
            server.recv(1)
    async with asyncio.timeout(30):
        while await cluster._runs(node):
            await asyncio.sleep(0.02)


async def blames_the_host_only_before_the_fault(cluster):
    await crash(cluster, "b")
    failure = str(await cluster.failure())
    assert failure.startswith("b ended: ")
    assert failure.endswith("its disk is full")
    await cluster.harm_disk("b", "full")  # a may have its line from b
    await cluster.mend_disk("b")
    await crash(cluster, "a")
    await cluster.kill(["a"], lose_unsynced=False)
    assert [(it["node"], it["why"]) for it in cluster.exits] == [("a", "it gives up")]


def play(cluster, body):
    async def run():
        await cluster.start()
        try:
            await body(cluster)
        finally:
            await cluster.stop()

    asyncio.run(run())


@pytest.mark.long
@pytest.mark.systems
def test_over_ssh(bed):  # noqa: F811
    on_machines(Pair, bed.names(2), blames_the_host_only_before_the_fault, disks=True)


@pytest.mark.docker(images=False)
def test_with_compose(tmp_path):
    command = ["python3", "-ISc", NODE, ""]
    services = {
        it: {
            "image": image(Engine()),
            "entrypoint": command,
            "working_dir": "/data",
            "volumes": [f"data-{it}:/data"],
        }
        for it in "abc"
    }
    (tmp_path / "compose.yml").write_text(
        json.dumps({"services": services, "volumes": {f"data-{it}": {} for it in "abc"}})
    )

    class Composed:
        compose = tmp_path / "compose.yml"
        nodes = ("a", "b", "c")
        ports = {"client": PORT}

    async def body(cluster):
        await blames_the_host_only_before_the_fault(cluster)
        await cluster.harm_disk("c", "full")  # as long as the fault lasts, a node may end
        await crash(cluster, "c")
        await cluster.mend_disk("c")
        await cluster.start_nodes(["c"])
        await crash(cluster, "c")
        await cluster.harm_disk("c", "full")  # but that excuses no earlier crash
        await cluster.save_logs(tmp_path / "logs")
        assert [it["node"] for it in cluster.exits] == ["a", "c"]

    play(ComposeCluster(Composed, 1, Composed.nodes, data_dir=tmp_path / "data", disks=True), body)
