"""Lends a run's clients to a scenario (nemesis/raft/), which writes and reads at the nodes that it chooses."""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import chain, count
from random import Random
from typing import cast

from crosswind.harness.clients.load import OPEN_TIMEOUT_S, Caller, Load
from crosswind.harness.protocols import Client
from crosswind.nemesis.raft.ports import Outcome
from crosswind.workloads.keyed import Keyed
from crosswind.workloads.workload import Operation

# Only a leader with a majority can open a session. So this many are opened for each node before a scenario begins.
SESSIONS_PER_NODE = 4
# Without a leader, each new client keeps asking all nodes for a session, and hundreds would flood the simulator. This
# is still above the 64 entries that a message of the orchestrator holds.
_MAX_NEW_SESSIONS = 72
# How long the operations of the load get to end, before a scenario begins beside them.
_REST_WITHIN_S = 0.3
_POLL_S = 0.01
# Hundreds of clients that start at once would keep the event loop busy, and the nodes' messages waiting, for a second.
_WRITE_INTERVAL_S = 0.001


class ScenarioClients:
    """Implements the protocol of the same name in nemesis/raft/ports.py."""

    def __init__(self, first_load: Load) -> None:
        self._loads = first_load.loads
        # A workload with keys can read exactly what a write has changed.
        self._load = next((load for load in self._loads if isinstance(load.workload, Keyed)), first_load)
        self._rng = Random(f"{first_load.plan.seed}/scenario-clients")
        self._write_numbers = count()
        self._written_keys: set[str] = set()  # since `take_over`
        self._idle_callers: dict[str, list[Caller]] = defaultdict(list)
        self._lasting_callers: dict[str, list[Caller]] = defaultdict(list)

    async def take_over(self, nodes: Sequence[str]) -> None:
        self._written_keys.clear()
        for load in self._loads:
            load.rests = True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_REST_WITHIN_S):
                while any(load.is_busy for load in self._loads):
                    await asyncio.sleep(_POLL_S)

        if self._load.clients.has_sessions:
            for node in nodes:
                idle_callers = self._idle_callers[node]
                idle_callers += [
                    self._load.caller(node) for _ in range(SESSIONS_PER_NODE - len(idle_callers))
                ]
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(OPEN_TIMEOUT_S):
                    await asyncio.gather(*(caller.connect() for caller in self._all_idle_callers()))

    def hand_back(self) -> None:
        for load in self._loads:
            load.rests = False

    async def close(self) -> None:
        """Close the clients that were kept for the next scenario."""
        for caller in chain(self._all_idle_callers(), *self._lasting_callers.values()):
            await caller.close()
        self._lasting_callers.clear()
        self._idle_callers.clear()

    def entry_points(self, voters: Sequence[str]) -> Sequence[str]:
        served = [node for node in self._load.clients.sites(self._load.workload.role).values() if node]
        return voters if set(served) & set(voters) else served

    async def write(self, node: str) -> bool:
        return await self._ask(node, self._next_write())

    async def write_many(self, node: str, count: int) -> bool:
        if self._load.clients.has_sessions:
            count = min(count, _MAX_NEW_SESSIONS)
        outcomes: set[Outcome] = set()

        async def write_once() -> None:
            outcomes.add(await self.keep_writing(node, lambda: False, 0.0))

        async with asyncio.TaskGroup() as group:
            for _ in range(count):
                if "fail" in outcomes:
                    break
                group.create_task(write_once())
                await asyncio.sleep(_WRITE_INTERVAL_S)
        return outcomes == {"ok"}

    async def keep_writing(self, node: str, goes_on: Callable[[], bool], pause_s: float) -> Outcome:
        async with self._load.caller(node) as caller:
            if not await caller.connect():
                return "fail"
            while (outcome := (await caller.ask_drawn(self._next_write())).type) == "ok" and goes_on():
                await asyncio.sleep(pause_s)
        return cast(Outcome, outcome)

    def _next_write(self) -> Callable[[Client], Operation]:
        workload = self._load.workload
        if not isinstance(workload, Keyed):
            return self._load.probes()["write"]
        # The keys take turns, so that one write does not cover up the loss of the one before it.
        keys = workload.keys.live
        key = keys[next(self._write_numbers) % len(keys)]
        self._written_keys.add(key)
        return _always(workload.write_of(key, self._rng))

    async def retry_write(self, node: str) -> bool:
        if not self._load.clients.has_sessions:
            return await self.write(node)
        # A stuck cluster opens no session. So this client keeps its own, even after an unknown outcome.
        callers = self._lasting_callers[node]
        caller = callers.pop() if callers else self._load.caller(node, retry=True)
        try:
            return await caller.connect() and (await caller.ask_drawn(self._next_write())).type == "ok"
        finally:
            callers.append(caller)

    async def prepare_retries(self, nodes: Sequence[str]) -> None:
        if self._load.clients.has_sessions:
            new_nodes = [node for node in nodes if node not in self._lasting_callers]
            for node in new_nodes:
                self._lasting_callers[node] = [
                    self._load.caller(node, retry=True) for _ in range(SESSIONS_PER_NODE)
                ]
            await asyncio.gather(
                *(caller.connect() for node in new_nodes for caller in self._lasting_callers[node])
            )

    async def read(self, node: str, on_invoke: Callable[[], None] = lambda: None) -> bool:
        draw_read = self._choose_read()
        if draw_read is None:
            return False

        def draw(client: Client) -> Operation:
            on_invoke()
            return draw_read(client)

        return await self._ask(node, draw)

    async def read_all(self, node: str) -> bool:
        workload = self._load.workload
        if not isinstance(workload, Keyed):
            return await self.read(node)
        for key in sorted(self._written_keys):
            if not await self._ask(node, _always(workload.read_of(key))):
                return False
        return True

    def _choose_read(self) -> Callable[[Client], Operation] | None:
        workload = self._load.workload
        last_write = self._load.last_write
        if isinstance(workload, Keyed) and last_write is not None:
            return _always(workload.read_of(workload.key_of(last_write)))
        return self._load.probes().get("read")

    async def _ask(self, node: str, draw: Callable[[Client], Operation]) -> bool:
        idle_callers = self._idle_callers[node]
        caller = idle_callers.pop() if idle_callers else self._load.caller(node)
        if self._load.clients.has_sessions:
            try:
                completion = await caller.ask_drawn(draw)
            finally:
                idle_callers.insert(0, caller)
        else:
            # A new client costs little, and an old one's connection may have ended with a node.
            async with caller:
                completion = await caller.ask_drawn(draw)
        return completion.type == "ok"

    def _all_idle_callers(self) -> list[Caller]:
        return [caller for callers in self._idle_callers.values() for caller in callers]


def _always(operation: Operation) -> Callable[[Client], Operation]:
    return lambda client: operation
