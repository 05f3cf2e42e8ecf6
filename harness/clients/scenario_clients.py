"""Lends a run's clients to a scenario (nemesis/raft/), which writes and reads at the nodes that it chooses."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from itertools import count
from random import Random

from crosswind.harness.clients.load import OPEN_TIMEOUT_S, Caller, Load
from crosswind.harness.protocols import Client
from crosswind.workloads.keyed import Keyed
from crosswind.workloads.workload import Operation

# Only a leader with a majority can open a session. So this many are opened for each node before a scenario begins.
SESSIONS_PER_NODE = 8
# How long the operations of the load get to end, before a scenario begins beside them.
_REST_WITHIN_S = 0.3
_POLL_S = 0.01


class ScenarioClients:
    """Implements the protocol of the same name in nemesis/raft/ports.py."""

    def __init__(self, first_load: Load) -> None:
        self._loads = first_load.loads
        # A workload with keys can read exactly what a write has changed.
        self._load = next((load for load in self._loads if isinstance(load.workload, Keyed)), first_load)
        self._rng = Random(f"{first_load.plan.seed}/scenario-clients")
        self._write_numbers = count()
        self._idle_callers: dict[str, list[Caller]] = {}
        self._open_callers = contextlib.AsyncExitStack()

    async def take_over(self, nodes: Sequence[str]) -> None:
        for load in self._loads:
            load.rests = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_REST_WITHIN_S):
                while any(load.is_busy for load in self._loads):
                    await asyncio.sleep(_POLL_S)

        if self._load.clients.has_sessions:
            for node in nodes:
                self._idle_callers[node] = [await self._new_caller(node) for _ in range(SESSIONS_PER_NODE)]
            callers = [caller for node in nodes for caller in self._idle_callers[node]]
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(OPEN_TIMEOUT_S):
                    await asyncio.gather(*(caller.connect() for caller in callers))

    async def hand_back(self) -> None:
        self._idle_callers.clear()
        for load in self._loads:
            load.rests = False
        await self._open_callers.aclose()

    async def write(self, node: str) -> bool:
        workload = self._load.workload
        if not isinstance(workload, Keyed):
            return await self._ask(node, self._load.probes()["write"])
        # The keys take turns, so that one write does not cover up the loss of the one before it.
        keys = workload.keys.live
        write = workload.write_of(keys[next(self._write_numbers) % len(keys)], self._rng)
        return await self._ask(node, lambda client: write)

    async def read(self, node: str) -> bool:
        workload = self._load.workload
        last_write = self._load.last_write
        if isinstance(workload, Keyed) and last_write is not None:
            read = workload.read_of(workload.key_of(last_write))
            return await self._ask(node, lambda client: read)
        draw_read = self._load.probes().get("read")
        return draw_read is not None and await self._ask(node, draw_read)

    async def _ask(self, node: str, draw: Callable[[Client], Operation]) -> bool:
        idle_callers = self._idle_callers.get(node)
        caller = idle_callers.pop() if idle_callers else await self._new_caller(node)
        completion = await caller.ask_drawn(draw)
        if completion.type == "ok" and idle_callers is not None:
            idle_callers.append(caller)
        return completion.type == "ok"

    async def _new_caller(self, node: str) -> Caller:
        return await self._open_callers.enter_async_context(self._load.caller(node))
