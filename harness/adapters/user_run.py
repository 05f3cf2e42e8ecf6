"""The clients and the phases of one run of a user's system. `UserSystem` (system.py) creates them for each run."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from statistics import fmean
from typing import cast

from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.user.base import Described
from crosswind.clusters.user.clients.client import is_async
from crosswind.clusters.user.clients.unexpected import UnexpectedErrors
from crosswind.harness.clients.client_processes import ClientProcesses
from crosswind.harness.clients.load_phases import AroundLoad
from crosswind.harness.clients.replicas import Replicas
from crosswind.harness.planning.time_budget import TimeBudget
from crosswind.harness.protocols import Client, Clients, Slot
from crosswind.nemesis.in_force import in_force
from crosswind.system.description import Description

_EXIT_POLL_S = 0.5
_FOLLOWERS_POLL_S = 0.05


class UserClients(Clients):
    """The factory of a run's clients, which are instances of the system's class `Client`."""

    has_sessions = False
    sql: tuple[int, tuple[str, ...]] | None = None  # the seed and the variations of the SQL client

    def __init__(self, system_reference: str, description: Description, cluster: Described) -> None:
        self._system_reference = system_reference
        self._cluster = cluster
        self.blocking = not is_async(description.Client)
        self.unexpected_errors = UnexpectedErrors()
        self._processes: ClientProcesses | None = None

    @contextlib.asynccontextmanager
    async def in_processes(self, count: int) -> AsyncIterator[None]:
        with contextlib.ExitStack() as stack:
            if count:
                self._processes = ClientProcesses(self._system_reference, count)
                self.blocking = True
                stack.callback(self._processes.close)
                await self._processes.start()
            yield

    def cpu_s(self) -> float:
        return fmean(self._processes.cpu_s) if self._processes else 0.0

    def sites(self, role: str) -> dict[str, str | None]:
        return {node: node for node in self._cluster.layout.served}

    def make(self, slot: Slot, process: int) -> Client:
        client = self._cluster.client(slot.site, client_id=f"p{process}", pinned=slot.pinned)
        client.extend_timeouts(slot.extra_s)
        client.report_errors_to(self.unexpected_errors)
        if self.sql is not None:
            seed, sql_variations = self.sql
            client.use_sql(f"{seed}/sql/{process}", sql_variations)
        if self._processes is not None:
            client.construct_with(self._processes.client)
        return client


class UserPhases:
    """The work before, between and after the faults of a run. It implements `Phases` (harness/trial.py)."""

    def __init__(
        self,
        cluster: Described,
        around: AroundLoad,
        rehearsal_timeout_s: float,
        unexpected_errors: UnexpectedErrors,
        budget: TimeBudget | None,
        replicas: Replicas,
    ) -> None:
        self._cluster = cluster
        self._around = around
        self._rehearsal_timeout_s = rehearsal_timeout_s
        self._unexpected_errors = unexpected_errors
        self._budget = budget
        self._replicas = replicas
        self._has_waited_in_vain = False  # `settled` has had its full time, and is still false.

    async def begin(self) -> None:
        in_force(self._cluster).replicas = self._replicas
        await self._replicas.before_writes()
        rehearsal = asyncio.create_task(self._around.begin(self._rehearsal_timeout_s))
        try:
            while not rehearsal.done():
                self._cluster.expect_no_exit("the load began")
                await asyncio.wait([rehearsal], timeout=_EXIT_POLL_S)
        finally:
            rehearsal.cancel()
            await asyncio.wait([rehearsal])
        rehearsal.result()
        await self._replicas.before_faults()

    async def after_step(self) -> None:
        await self._cluster.recover(lambda: in_force(self._cluster).silenced)

    async def after_heal(self, began_ns: int, *, recovered: bool) -> RunFacts:
        return cast(RunFacts, await self._cluster.traffic())

    async def catch_up(self) -> RunFacts:
        await self._replicas.before_last_writes()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._around.catch_up())
            group.create_task(self._wait_for_followers())
        facts = await self._wait_until_settled()
        if last_members := await self._cluster.last_members():
            facts["last_members"] = last_members
        return facts

    async def _wait_for_followers(self) -> None:
        """Wait until each voter of a Raft has acknowledged the commit index, or has had its time for that."""
        recorder = self._cluster.raft_recorder
        limit = in_force(self._cluster).limit
        if recorder is None or limit is None:
            return
        await recorder.catch_up()
        replication = recorder.follow()
        index = replication.commit_index
        is_over = limit.start()
        while True:
            # The checkers demand nothing of a node that has ended, nor after a gap in the recording.
            is_judged = not (
                self._cluster.exits or in_force(self._cluster).silenced or recorder.transcript.gaps
            )
            if not (is_judged and replication.behind(recorder.voters, index)) or is_over():
                return
            await asyncio.sleep(_FOLLOWERS_POLL_S)

    async def _wait_until_settled(self) -> RunFacts:
        """Wait for the system's `settled`, but leave time for the final reads."""
        settle_s = self._cluster.options.settle_s
        if self._budget is None or settle_s <= self._budget.max_waiting_s(time.monotonic()):
            message = await self._cluster.unsettled()
            self._has_waited_in_vain = bool(message)
            return {"unsettled": message}
        within_s = self._budget.max_settling_s(time.monotonic(), self._cluster.options.catch_up_s)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                return {"unsettled": await self._cluster.unsettled()}
        message = (
            f"`settled` was not true within the {within_s:.0f} s that the hunt had left; raise --time-limit"
        )
        return {"unsettled": message, "read_early": True}

    async def end(self, *, recovered: bool) -> RunFacts:
        self._unexpected_errors.stop_tolerating()
        facts = await self._final_reads() if recovered else {}
        await self._replicas.at_end(recovered=recovered)
        return facts

    async def _final_reads(self) -> RunFacts:
        if self._budget and self._has_waited_in_vain:
            # Missing data has already had several times `catch_up_s` to appear.
            return await self._around.end(max_repeat_s=self._budget.max_waiting_s(time.monotonic()))
        return await self._around.end()
