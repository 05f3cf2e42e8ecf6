"""Blocks the nodes of a user's system at disk calls (crash points), and starts nodes that may fail to start."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from crosswind._stored_texts import NOT_READY
from crosswind.clusters.disks.of_nodes import HasDisks
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.user.base import Described


class HasPoints(Described, HasDisks):
    """A base class for clusters that implements the protocol CanCrashAtPoints (nemesis/nemesis.py)."""

    def replicas(self, node: str) -> list[str]:
        return [name for name in self.nodes if self.layout.equal or self.roles[name] == self.roles[node]]

    async def points_seen(self) -> Facts:
        return dict(zip(self.nodes, await asyncio.gather(*map(self.disks.points, self.nodes)), strict=True))

    async def arm_points(self, nodes: Sequence[str], *, only: str = "", skip: Sequence[str] = ()) -> None:
        await asyncio.gather(*(self.disks.arm(node, [only] if only else None, but=skip) for node in nodes))

    async def arm_call(self, node: str, point: str, nth: int) -> None:
        await self.disks.arm(node, [point], nth=nth)

    async def snapshots_to(self, node: str) -> int:
        if self.raft_recorder is None:
            return 0
        await self.raft_recorder.catch_up()
        return self.raft_recorder.snapshots[node]

    async def at_points(self, nodes: Sequence[str], within_s: float) -> dict[str, str]:
        points = await asyncio.gather(*(self.disks.reached(node, within_s) for node in nodes))
        return {node: point for node, point in zip(nodes, points, strict=True) if point}

    async def leave_points(self, nodes: Sequence[str], *, fail: bool = False) -> None:
        await asyncio.gather(*(self.disks.release(node, fail=fail) for node in nodes))

    async def launch(self, nodes: Sequence[str]) -> None:
        await asyncio.gather(*map(self._start_node, nodes))

    async def refusals(self, nodes: Sequence[str]) -> dict[str, str]:
        """Wait until the nodes are ready or one of them has ended. Return {node: why it did not come up}."""
        ended: dict[str, str] = {}

        async def wait(name: str) -> str:
            """Return why this node did not come up, or "" if it is ready or another node has ended first."""

            async def is_decided() -> bool:
                # A node that its role restarts automatically has not ended for good, unless its disk is the reason.
                restarts = self._descriptions[name].restart is True and not self.disks.excuses(name)
                if not restarts and not await self._runs(name):
                    ended[name] = f"{name} has ended by itself"
                # The others may be unable to get ready without a node that has ended.
                return bool(ended) or await self._ready(self._direct_nodes[name])

            try:
                await self._wait_until(
                    is_decided, lambda: f"{name} {NOT_READY}", what=f"{name} to be ready, or to exit"
                )
            except ClusterError as error:
                return str(error)
            return ended.get(name, "")

        reasons = await asyncio.gather(*map(wait, nodes))
        return {name: reason for name, reason in zip(nodes, reasons, strict=True) if reason}
