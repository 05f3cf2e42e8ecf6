"""A node that something else kills in mid-run is not the system's fault, and is named at once."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from crosswind.clusters.container import containers
from crosswind.clusters.container.containers import Containers
from crosswind.clusters.container.engine import Condition
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.system.example import Store

pytestmark = pytest.mark.slow

OUTSIDE = "another process killed it, or the kernel did for lack of memory"
TOLD = "another process told it to end, or it gave up by itself"


@pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")
@pytest.mark.parametrize(
    ("number", "said"), [(signal.SIGKILL, OUTSIDE), (signal.SIGTERM, f"{TOLD} (exit code -15)")]
)
def test_a_process(tmp_path: Path, number: signal.Signals, said: str) -> None:
    async def play() -> None:
        cluster = SystemCluster(Store, 1, ("node-1", "node-2"), data_dir=tmp_path / "data")
        await cluster.start()
        try:
            pid = (await cluster.resume(["node-2"]))["node-2"]["pid"]
            failing = asyncio.create_task(cluster.failure())
            await asyncio.sleep(0)
            os.kill(pid, number)
            async with asyncio.timeout(5.0):
                assert str(await failing) == f"node-2 ended: {said}"
            assert cluster.exits == []
        finally:
            await cluster.stop()

    asyncio.run(play())


class Engine:
    """Has containers that run until `exit_codes` has them."""

    def __init__(self) -> None:
        self.exit_codes: dict[str, int] = {}
        self.log = b""

    async def condition(self, name: str) -> Condition:
        up = Condition(name, 7, "running", 0, 0)
        code = self.exit_codes.get(name)
        return up if code is None else replace(up, pid=0, state="exited", exit_code=code)

    async def kill(self, name: str) -> Condition:
        self.exit_codes[name] = 137
        return await self.condition(name)

    async def logs(self, name: str) -> tuple[bytes, bytes]:
        if name == "removed":
            raise ClusterError("there is no container removed")
        return b"", self.log


@pytest.mark.parametrize(
    ("codes", "log", "failure", "exits"),
    [
        ({"a": 137, "b": 137}, b"", f"a ended: {OUTSIDE}; b ended: {OUTSIDE}", []),
        ({"a": 1}, b"OSError: [Errno 28] No space left on device\n", "a ended: its disk is full", []),
        ({"a": 0}, b"", f"a ended: {TOLD} (exit code 0)", []),
        ({"removed": 143}, b"", "removed ended: another process removed its container", []),
        ({"a": 1}, b"Traceback", None, [("a", 1)]),
    ],
)
def test_a_container(
    codes: dict[str, int],
    log: bytes,
    failure: str | None,
    exits: list[tuple[str, int]],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(containers, "LOOK_S", 0.01)

    async def ignore(*_: object) -> None:
        pass

    async def play() -> None:
        engine: Any = Engine()
        cluster = Containers(engine, str, ignore, ignore)
        await cluster.start(["a", "b", "c", "removed"])
        await cluster.kill(["c"])
        engine.exit_codes |= codes
        engine.log = log
        failing = asyncio.create_task(cluster.failure())
        await asyncio.wait([failing], timeout=0.5 if failure is None else 5.0)
        assert (str(failing.result()) if failing.done() else None) == failure
        failing.cancel()
        assert [(exit_["node"], exit_["code"]) for exit_ in cluster.exits] == exits

    asyncio.run(play())


@pytest.mark.parametrize("verb", ["kill", "stop", "start"])
def test_a_fault_does_not_hide_the_crash_of_a_container(verb):
    async def ignore(*_):
        pass

    async def play():
        engine = Engine()
        engine.start = engine.condition
        cluster = Containers(engine, str, ignore, ignore)
        await cluster.start(["crashed", "killed"])
        engine.exit_codes["crashed"] = 1
        for _ in range(2):
            await cluster.kill(["killed"])
        await getattr(cluster, verb)(["crashed"])
        assert [it["node"] for it in cluster.exits] == ["crashed"]

    asyncio.run(play())
