"""Monitors a run from outside the nodes.

It records the nodes' replies to Status, the leader's reports on the workers, and the lag of the harness' event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

from crosswind._records import RoleStatus
from crosswind.harness.clock import Clock, now_s
from crosswind.harness.protocols import Cluster

STATUS_INTERVAL_S = 0.25
WORKERS_INTERVAL_S = 1.0
# The lag of the loop is only shown in the report, and decides no verdict. So a coarse sample is enough.
LOOP_TICK_S = 0.1


class Watch:
    """Polls the nodes' status during a run.

    status: each node's latest answer. loop_lag_ns: the longest delay of the harness' own event loop
    """

    def __init__(self, cluster: Cluster, clock: Clock) -> None:
        self._cluster = cluster
        self._clock = clock
        self.observations: list[dict[str, Any]] = []
        self.worker_states: list[dict[str, Any]] = []
        self.status: Mapping[str, RoleStatus] = {}
        self.loop_lag_ns = 0
        self.saw_leader = False
        self._status_lock = asyncio.Lock()

    def now_ns(self) -> int:
        """Return the time on the clock of the recorded answers."""
        return self._clock.now_ns()

    def paused(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager during which no node is asked for its status."""
        return self._status_lock

    async def run(self) -> None:
        """Watch the cluster until the task is cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._every(STATUS_INTERVAL_S, self._observe))
            group.create_task(self._every(WORKERS_INTERVAL_S, self.ask_for_workers))
            if not self._clock.virtual:
                group.create_task(self._measure_lag())

    @property
    def leader(self) -> tuple[str, int] | None:
        """Return (node, term) of the leader, or None. If several nodes claim to lead, choose the highest term."""
        leaders = [status for status in self.status.values() if status["role"] == "leader"]
        if not leaders:
            return None
        newest = max(leaders, key=lambda status: status["term"])
        return newest["node"], newest["term"]

    async def _observe(self) -> None:
        async with self._status_lock:
            self.status = await self._cluster.statuses()
        self.saw_leader = self.saw_leader or self.leader is not None
        now_ns = self._clock.now_ns()
        self.observations += ({"time_ns": now_ns, **answer} for answer in self.status.values())

    async def ask_for_workers(self) -> None:
        states = await self._cluster.worker_states()
        if states is not None:
            self.worker_states.append({"time_ns": self._clock.now_ns(), **states})

    async def _measure_lag(self) -> None:
        while True:
            due_ns = self._clock.now_ns() + int(LOOP_TICK_S * 1e9)
            await asyncio.sleep(LOOP_TICK_S)
            self.loop_lag_ns = max(self.loop_lag_ns, self._clock.now_ns() - due_ns)

    @staticmethod
    async def _every(interval_s: float, action: Any) -> None:
        while True:
            started_s = now_s()
            await action()
            await asyncio.sleep(max(0.0, interval_s - (now_s() - started_s)))
