"""Runs the clients' steps before and after the load, for each workload of a user's system."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from functools import partial
from typing import Any

from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.runs.durability import Commits, hides_losses
from crosswind.clusters.user.base import Described
from crosswind.harness.clients.deletes import decide_deletes
from crosswind.harness.clients.fill import fill
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.overlap import expect_apart
from crosswind.harness.clients.rereads import SPARE_CLIENTS, Rereads
from crosswind.harness.clients.roll_call import RollCall
from crosswind.harness.clients.sql_tables import reset_tables
from crosswind.harness.errors import RehearsalError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.watch import Watch
from crosswind.workloads import TRANSACTIONAL
from crosswind.workloads.deleting import Deleting
from crosswind.workloads.keyed import Keyed


class AroundLoad:
    """Runs the steps before and after the load.

    These are the rehearsal (trying each operation before any fault), the roll calls (probing each node), and the
    final reads.

    load: the load of the run's first workload
    """

    def __init__(self, cluster: Described, load: Load, watch: Watch) -> None:
        self._cluster = cluster
        self._watch = watch
        self._plan: Plan = load.plan
        self._facts = load.facts
        served = cluster.layout.served
        catch_up_s = cluster.options.catch_up_s
        self._calls = {
            it: RollCall(it, cluster.nodes, served, catch_up_s, cluster.unready) for it in load.loads
        }
        self._of_each: dict[Load, RunFacts] = {it: {} for it in load.loads}
        self._is_shared = len(load.loads) > 1
        consistency = self._plan.consistency or cluster.options.consistency
        for it, name in zip(load.loads, self._plan.workloads, strict=True):
            if name in TRANSACTIONAL and consistency and hides_losses(consistency):
                it.commits = Commits(consistency)
        for it in (it for it in load.loads if it.workload.local):
            self._of_each[it]["local"] = list(it.workload.local)
            self._facts.setdefault("local", []).extend(it.prefix + f for f in it.workload.local)
        if self._is_shared:
            self._facts["workloads"] = {it.workload.name: facts for it, facts in self._of_each.items()}

    async def begin(self, deadline_s: float) -> None:
        """Make sure that the workloads can run, and can share the system. Raises RehearsalError."""
        methods = self._cluster.description.client_methods
        nodes = self._cluster.layout.served
        if self._cluster.description.has_sql:
            await reset_tables(next(iter(self._calls)), nodes, deadline_s)
        for load in self._calls:
            workload = load.workload
            if isinstance(workload, Deleting):
                deletes = await decide_deletes(load, workload, methods, nodes, deadline_s)
                self._facts.setdefault("deletes", {})[workload.name] = deletes
        for load in self._calls:
            await self._rehearse(load, deadline_s)
        if self._is_shared:
            await expect_apart(self._calls, deadline_s)
        await _all(call.before() for call in self._calls.values())
        await _all(self._prepare_keys(load, call) for load, call in self._calls.items())

    async def _rehearse(self, load: Load, deadline_s: float) -> None:
        if not self._is_shared:
            await load.rehearse(deadline_s)
            return
        name = self._facts["rehearsing"] = load.workload.name
        try:
            await load.rehearse(deadline_s)
        except RehearsalError as error:
            raise RehearsalError(f"{name}: {error}") from None
        del self._facts["rehearsing"]

    async def _prepare_keys(self, load: Load, call: RollCall) -> None:
        workload = load.workload
        if isinstance(workload, Keyed):
            facts = self._of_each[load] if self._is_shared else self._facts
            facts |= await fill(load, workload, call.caller, self._plan.time_limit_s)
            rereads = Rereads(load, workload, call, self._cluster)
            served = self._cluster.layout.served
            load.besides.append(rereads.run)
            if "pause" in self._plan.needs and len(served) > 1:
                load.besides += [partial(rereads.at_pauses, node) for node in served] * SPARE_CLIENTS

    async def catch_up(self) -> None:
        """Wait, up to a deadline, until every node serves again. Skip workloads with no write after the faults."""
        await _all(call.after() for load, call in self._calls.items() if load.recovered)

    async def end(self) -> RunFacts:
        """Wait for the plan's quiet time, and make the final reads."""
        if quiet_s := self._plan.quiet_s:
            async with self._watch.paused():
                await asyncio.sleep(quiet_s)
        await _all(map(self._read, self._calls))
        return {} if self._is_shared else next(iter(self._of_each.values()))

    async def _read(self, load: Load) -> None:
        call = self._calls[load]
        facts = self._of_each[load]
        if load.recovered:
            facts |= {"final_reads": await call.final_reads(), "roll_call": call.facts}
        else:
            facts["recovered"] = False


async def _all(works: Iterable[Coroutine[Any, Any, None]]) -> None:
    async with asyncio.TaskGroup() as group:
        for work in works:
            group.create_task(work)
