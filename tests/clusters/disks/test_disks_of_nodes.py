"""Nodes of a user's system on disks that can lose power: whole clusters."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.system.example import Store
from tests.required import lacking

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux"),
]
NAMES = ("node-1", "node-2", "node-3")


async def up(data_dir: Path) -> SystemCluster:
    cluster = SystemCluster(Store, 1, NAMES, data_dir=data_dir, disks=True)
    try:
        await cluster.start()
    except ClusterError as error:
        lacking("disk", "a disk that can lose power", error)
    return cluster


async def write_and_read(cluster: SystemCluster, value: int | None) -> Any:
    client = cluster.client("client-1", client_id="1", pinned="node-1")
    if value is not None:
        await client.write("k", value)
    return await client.read("k")


async def read_at_each_node(cluster: SystemCluster) -> list[Any]:
    """Read the value at each node, which makes that node store it.

    A write reaches only two nodes, and the order in which they have started decides which. If one of the two then
    loses its power, the value is left on a minority, and a read may miss it.
    """
    return [await cluster.client(f"reader-{node}", client_id=node, pinned=node).read("k") for node in NAMES]


def test_the_store_of_the_example_never_syncs(tmp_path: Path) -> None:
    """So a value on all nodes survives a kill, and a minority's loss of power, but not that of all nodes."""

    async def play() -> None:
        cluster = await up(tmp_path / "data")
        try:
            assert await write_and_read(cluster, 1) == 1
            await cluster.kill(NAMES, lose_unsynced=True)
            await cluster.start_nodes(NAMES)
            assert await read_at_each_node(cluster) == [1, 1, 1]
            for nodes, left in ((NAMES[:1], 1), (NAMES, None)):
                facts = await cluster.cut_power(nodes, None)
                assert all(of["gone"] for of in facts.values())
                assert facts["node-1"]["lost_entries"] > 0
                assert await cluster.still_harmed() == []
                await cluster.start_nodes(nodes)
                assert await write_and_read(cluster, None) == left
        finally:
            await cluster.stop()
        assert not [line for line in Path("/proc/mounts").read_text().splitlines() if str(tmp_path) in line]

    asyncio.run(play())


class RenamesTemporaryFile(Store):
    """Each start moves a temporary file into the node's directory, which must look empty at first."""

    PROGRAM = """
import os, sys, tempfile
assert os.path.exists("moved") or not os.listdir()
os.rename(tempfile.mkstemp()[1], "moved")
os.execvp(sys.argv[1], sys.argv[1:])
"""

    def start(self, node, nodes):
        return [sys.executable, "-c", self.PROGRAM, *super().start(node, nodes)]


def test_a_node_can_rename_a_temporary_file_onto_its_disk(tmp_path: Path) -> None:
    async def play() -> None:
        await (await up(tmp_path / "probe")).stop()
        cluster = SystemCluster(RenamesTemporaryFile, 1, NAMES, data_dir=tmp_path / "data", disks=True)
        try:
            await cluster.start()
            await cluster.cut_power(NAMES, None)
            await cluster.start_nodes(NAMES)
            assert await write_and_read(cluster, 1) == 1
            assert "moved" in await cluster.disks.files("node-1")
        finally:
            await cluster.stop()

    asyncio.run(play())


def test_a_disk_that_something_else_ends_is_named_at_once(tmp_path: Path) -> None:
    async def play() -> None:
        cluster = await up(tmp_path / "data")
        try:
            os.kill(cluster.disks.pid("node-2"), signal.SIGKILL)
            async with asyncio.timeout(10.0):
                assert str(await cluster.failure()).startswith(
                    "the disk of node-2 ended: another process killed"
                )
            assert cluster.exits == []
        finally:
            await cluster.stop()

    asyncio.run(play())


def test_a_node_may_end_while_its_disk_fails(tmp_path: Path) -> None:
    async def play() -> None:
        cluster = await up(tmp_path / "data")
        try:
            await cluster.harm_disk("node-1", "errors")
            assert await cluster.still_harmed() == ["the disk of node-1 is failing"]
            with pytest.raises((OSError, EOFError)):
                await write_and_read(cluster, 1)
            cluster._note_exit({"node": "node-1", "time_ns": 0, "code": 1})
            assert (await cluster.mend_disk("node-1"))["node-1"]["refused"] > 0
            assert await cluster.still_harmed() == []
            cluster._note_exit({"node": "node-1", "time_ns": 0, "code": 1})
            assert len(cluster.exits) == 1
        finally:
            await cluster.stop()

    asyncio.run(play())


def test_a_disk_that_a_fault_had_filled_does_not_excuse_a_later_crash(tmp_path: Path) -> None:
    async def play() -> None:
        cluster = await up(tmp_path / "data")
        try:
            for node in ("node-2", *NAMES[:2]):  # a node may also log the error that another has sent it
                with (tmp_path / "data" / node / "stderr.log").open("a") as log:
                    log.write("No space left on device\n")
                cluster._note_exit({"node": node, "time_ns": 0, "code": 1})
                await cluster.harm_disk("node-1", "full")
                await cluster.mend_disk("node-1")
            assert [it["node"] for it in cluster.exits] == ["node-1", "node-2"]
            assert str(await cluster.failure()) == "node-2 ended: its disk is full"
        finally:
            await cluster.stop()

    asyncio.run(play())


def test_nothing_is_left_of_a_killed_run(tmp_path: Path) -> None:
    """Run as `python -m tests.clusters.disks.test_disks_of_nodes`, this file starts a cluster and waits."""
    harness = subprocess.Popen(
        [sys.executable, "-m", __name__], stdout=subprocess.PIPE, env=os.environ | {"TMPDIR": str(tmp_path)}
    )
    assert harness.stdout is not None
    with harness.stdout:
        line = harness.stdout.readline()
    if not line:
        lacking("disk", "a disk that can lose power", "a cluster with disks does not start here")
    pids = json.loads(line)
    assert all(Path(f"/proc/{pid}").exists() for pid in pids)
    assert any(tmp_path.glob("*/scratch-*"))
    harness.kill()
    harness.wait()
    deadline_s = time.monotonic() + 20
    while left := [*(pid for pid in pids if Path(f"/proc/{pid}").exists()), *tmp_path.glob("*/scratch-*")]:
        assert time.monotonic() < deadline_s, left
        time.sleep(0.05)
    assert str(tmp_path) not in Path("/proc/mounts").read_text()


async def main(data_dir: str) -> None:
    cluster = SystemCluster(Store, 1, NAMES, data_dir=Path(data_dir), disks=True)
    await cluster.start()
    nodes = await cluster.start_nodes(NAMES)
    disks = [cluster.disks.pid(name) for name in NAMES]
    print(json.dumps([*(of["pid"] for of in nodes.values()), *disks]), flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    with temporary() as scratch:
        asyncio.run(main(scratch))
