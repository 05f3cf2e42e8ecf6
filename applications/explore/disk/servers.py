"""Runs servers as the target of disk faults."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator

from crosswind.applications.explore.disk.subject import RUNS_ON_S, Crash, Refused
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.errors import ClusterError
from crosswind.harness.scripted import App

_FOREVER_S = 1e6


class Servers(App):
    """A running system in which a crashed node is restarted at once, so that a scenario with retries can continue."""

    @property
    def disks(self) -> dict[str, Disk]:
        return {
            name: self._session.cluster.disks.of(name) for name in self.names if name not in self.external
        }

    def calls(self, wait_s: float) -> dict[str, list[str]]:
        time.sleep(wait_s)
        return self._until_fault or {name: disk.record() for name, disk in self.disks.items()}

    @contextlib.contextmanager
    def crashing(self, crash: Crash | None, wait_s: float) -> Iterator[None]:
        self._until_fault: dict[str, list[str]] = {}
        for disk in self.disks.values():
            disk.record()
        if crash is None:
            yield
            return
        crash.prepare(self.disks[crash.node])
        crash_task = self._session.loop.do(self._arm(crash))
        yield
        self._session.loop.do(self._finish(crash, crash_task, wait_s))
        self.settle()

    async def _arm(self, crash: Crash) -> asyncio.Task[None]:
        disks = self._session.cluster.disks

        async def follow() -> None:
            if await disks.reached(crash.node, _FOREVER_S):
                await self._strike(crash)

        if crash.points:
            await disks.arm(crash.node, crash.points, nth=crash.nth)
        return self._session.loop.spawn(follow())

    async def _finish(self, crash: Crash, crash_task: asyncio.Task[None], wait_s: float) -> None:
        cluster = self._session.cluster
        await asyncio.wait([crash_task], timeout=wait_s)
        await cluster.disks.disarm([crash.node])
        await crash_task
        if not crash.points:
            await self._strike(crash)
        elif crash.hit and crash.fault == "io-error":
            await asyncio.sleep(RUNS_ON_S)
            await cluster.kill([crash.node], lose_unsynced=False)
            await cluster.mend_disk(crash.node)
            await self._start_again(crash.node)

    async def _strike(self, crash: Crash) -> None:
        """Inject the fault while the disk holds the call. Restart the node, unless the fault is an I/O error."""
        cluster = self._session.cluster
        node = crash.node
        self._until_fault = {node: self.disks[node].record()}
        crash.hit = True
        if crash.fault == "io-error":
            await cluster.disks.release(node, fail=True)
            return
        # The node runs on for a moment while its disk stands still, so it may acknowledge what it has not written.
        # A crash at the end of the scenario has no crash point, and needs no such wait.
        await asyncio.sleep(RUNS_ON_S if crash.points else 0)
        if crash.fault == "kill":
            await cluster.kill([node], lose_unsynced=False)
            await cluster.disks.release(node)
        else:
            await cluster.cut_power([node], None)
            await asyncio.to_thread(crash.enter, self.disks[node])
        await self._start_again(node)

    async def _start_again(self, node: str) -> None:
        try:
            await self._session.cluster.start_nodes([node])
            await self._session.recover()
        except ClusterError as error:
            raise Refused(str(error)) from None
