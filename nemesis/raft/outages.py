"""The nodes that a scenario has killed or paused, or whose disks it has stalled."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import cast

from crosswind.nemesis.evidence import not_gone, not_stopped
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanLosePower, Facts
from crosswind.nemesis.raft.ports import CanSteerRaft
from crosswind.nemesis.raft.scenario import Crash, NotReached


class Outages:
    """Ends, pauses and restores nodes for one step of a schedule.

    count:    how often a node was ended or paused
    restarts: {"node", "time_ns", "after": how it was ended} for each start of a node
    """

    def __init__(self, cluster: CanSteerRaft, step_number: int) -> None:
        self.count = 0
        self.restarts: list[Facts] = []
        self._cluster = cluster
        self._step_number = step_number
        self._in_force = in_force(cluster)
        self._down: dict[str, Crash] = {}
        self._paused: list[str] = []
        self._stalled: list[str] = []
        self._starts: list[tuple[Sequence[str], asyncio.Task[None]]] = []

    def is_down(self, node: str) -> bool:
        """Return whether any fault has ended this node, and no start has succeeded since."""
        return self._in_force.silenced.get(node) == "down"

    @property
    def is_starting(self) -> bool:
        """Return whether a `start` still waits for its nodes to be ready."""
        return not all(start.done() for _, start in self._starts)

    def awaits(self, node: str) -> bool:
        """Return whether a `start` still waits for this node, or for one that was started with it."""
        return any(node in nodes and not start.done() for nodes, start in self._starts)

    async def crash(self, node: str, how: Crash, *, torn: bool = False) -> None:
        # A start that still waits for this node would take its end for a failure.
        if unready := [start for nodes, start in self._starts if node in nodes]:
            await asyncio.wait(unready)
        self._down[node] = how
        self._in_force.silence([node], "down")
        if how == "power-off" and "power" in self._cluster.capabilities:
            reports = await cast(CanLosePower, self._cluster).cut_power([node], "zeros" if torn else None)
        else:  # A simulated node loses its unsynced data in a kill.
            reports = await self._cluster.kill([node], lose_unsynced=how == "power-off")
        await self.resume_syncs(node)
        self._confirm(not_gone(reports, [node]))

    async def pause(self, node: str) -> None:
        self._paused.append(node)
        self._in_force.silence([node], "paused")
        self._confirm(not_stopped(await self._cluster.pause([node]), [node]))

    async def resume(self, node: str) -> None:
        if node in self._paused:
            self._paused.remove(node)
            self._record_span()
            await self._cluster.resume([node])
            self._in_force.hear([node], "paused")

    async def stall_syncs(self, node: str, after: int = 0) -> None:
        self._stalled.append(node)
        await self._cluster.stall_syncs(node, after)

    async def has_stalled_sync(self, node: str) -> bool:
        return node in self._stalled and await self._cluster.has_stalled_sync(node)

    async def wrote_before_stall(self, node: str) -> bool:
        return await self._cluster.wrote_before_stall(node)

    async def resume_syncs(self, node: str) -> None:
        if node in self._stalled:
            self._stalled.remove(node)
            await self._cluster.resume_syncs(node)

    async def start(self, nodes: Sequence[str], timeout_s: float) -> None:
        """Start nodes, and wait until they are ready, or until the timeout.

        A node may be ready only once it has heard a leader. So the start goes on in the background, until `restore`.
        """
        for node in nodes:
            if how := self._down.pop(node, None):
                self.restarts.append({"node": node, "time_ns": self._in_force.now_ns(), "after": how})
        self._record_span()
        start = asyncio.create_task(self._start(nodes))
        self._starts.append((nodes, start))
        await asyncio.wait([start], timeout=timeout_s)

    async def restore(self) -> None:
        """Undo all that is left, even if a part of that fails. Raises the first error."""
        outcomes = await asyncio.gather(
            *map(self.resume, list(self._paused)),
            *map(self.resume_syncs, list(self._stalled)),
            return_exceptions=True,
        )
        if self._down:
            await self.start(list(self._down), 0.0)
        starts = [start for _, start in self._starts]
        self._starts = []
        for outcome in [*outcomes, *await asyncio.gather(*starts, return_exceptions=True)]:
            if isinstance(outcome, Exception):
                raise outcome

    async def _start(self, nodes: Sequence[str]) -> None:
        await self._cluster.start_nodes(nodes)
        self._in_force.hear(nodes, "down")

    def _confirm(self, complaints: Sequence[str]) -> None:
        if complaints:
            raise NotReached(f"a node stops ({complaints[0]})", is_chance=False)
        self.count += 1
        self._record_span()

    def _record_span(self) -> None:
        """Record which nodes cannot serve from now on. The run is vacuous if one of them does."""
        self._in_force.end_span(self._step_number)
        if silent_nodes := [*self._down, *self._paused]:
            state = "paused" if self._paused else "dead"
            self._in_force.begin_span(self._step_number, silent_nodes, state)
