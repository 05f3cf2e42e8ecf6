"""Runs the clients' steps before and after the load, for each workload of a user's system."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Coroutine, Iterable
from functools import partial
from typing import Any

from crosswind._log import waiting_for
from crosswind._polling import until
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.runs.durability import Commits, hides_losses
from crosswind.clusters.user.base import Described
from crosswind.harness.clients.catching_up import CatchingUp
from crosswind.harness.clients.clean_start import expect_clean_start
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
from crosswind.workloads.own import OwnWorkload

# So many further rehearsals may be needed until each field of Raft's messages has been other than zero.
_CONFIRMING_ROUNDS = 6
_CONFIRMING_POLL_S = 0.05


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
        loads = load.loads
        self._has_several_workloads = len(loads) > 1
        self._roll_calls: dict[Load, RollCall] = {}
        self._facts_by_load: dict[Load, RunFacts] = {}
        self._catching_up: dict[Load, CatchingUp] = {}  # only if reads may be stale
        for workload_load, name in zip(loads, self._plan.workloads, strict=True):
            self._add_load(workload_load, name)
        if self._has_several_workloads:
            self._facts["workloads"] = {
                workload_load.workload.name: facts for workload_load, facts in self._facts_by_load.items()
            }

    def _add_load(self, load: Load, workload_name: str) -> None:
        """Create the roll call and the facts of one workload's load."""
        cluster = self._cluster
        self._roll_calls[load] = RollCall(
            load, cluster.nodes, cluster.layout.served, cluster.options.catch_up_s, cluster.unready
        )
        self._facts_by_load[load] = {}

        # Under a weak consistency model, the checker cannot tell that a commit was lost. So track the commits, and
        # require that the final reads show them.
        consistency = self._plan.consistency or cluster.options.consistency
        if workload_name in TRANSACTIONAL and consistency and hides_losses(consistency):
            load.commits = Commits(consistency)

        if self._plan.stale_reads or cluster.options.stale_reads:
            self._catching_up[load] = CatchingUp(load)

        # A client may answer a `local` operation from its own memory, so such an operation does not prove that a node
        # is available. The list for the whole run names these operations as the history does, with the load's prefix.
        if local_operations := load.workload.local:
            self._facts_by_load[load]["local"] = list(local_operations)
            self._facts.setdefault("local", []).extend(load.prefix + f for f in local_operations)

    async def begin(self, deadline_s: float) -> None:
        """Make sure that the workloads can run, and can share the system. Raises RehearsalError."""
        methods = self._cluster.description.client_methods
        nodes = self._cluster.layout.served
        if outside_files := await asyncio.to_thread(self._cluster.outside_files):
            self._facts["outside_files"] = outside_files
        if self._cluster.description.has_sql:
            first_load = next(iter(self._roll_calls))
            with waiting_for("the tables to be created"):
                await reset_tables(first_load, nodes, deadline_s)
        # New tables and new keys help only the included workloads. A user's workload may keep its data anywhere.
        starts_empty = self._cluster.description.has_sql or self._cluster.isolates_data
        with waiting_for("the check that the system starts empty"):
            await _run_concurrently(
                expect_clean_start(load, nodes, roll_call.caller)
                for load, roll_call in self._roll_calls.items()
                if not starts_empty or isinstance(load.workload, OwnWorkload)
            )

        for load in self._roll_calls:
            workload = load.workload
            if isinstance(workload, Deleting):
                with waiting_for("a first delete to succeed"):
                    deletes = await decide_deletes(load, workload, methods, nodes, deadline_s)
                self._facts.setdefault("deletes", {})[workload.name] = deletes

        for load in self._roll_calls:
            with waiting_for(f"each operation of {load.workload.name} to succeed once"):
                await self._rehearse(load, deadline_s)
        await self._confirm_raft_mapping(deadline_s)
        if self._has_several_workloads:
            with waiting_for("the check that the workloads keep their data apart"):
                await expect_apart(self._roll_calls, deadline_s)

        await _run_concurrently(roll_call.before() for roll_call in self._roll_calls.values())
        await _run_concurrently(
            self._prepare_keys(load, roll_call) for load, roll_call in self._roll_calls.items()
        )

    async def _confirm_raft_mapping(self, deadline_s: float) -> None:
        """Make sure that Raft's messages are read correctly, before a fault could explain them. Raises ClusterError."""
        recorder = self._cluster.raft_recorder
        if recorder is None:
            return
        # A leader may send its entries and its commit index only with the next heartbeat.
        heartbeat_s = self._cluster.leader_deadline_s / _CONFIRMING_ROUNDS
        for _ in range(_CONFIRMING_ROUNDS):
            is_confirmed: bool = await until(
                recorder.is_confirmed, heartbeat_s, _CONFIRMING_POLL_S, what="Raft's first entries"
            )
            if is_confirmed:
                break
            # JSON may leave out zeros, so a field may occur only once the log has a few entries.
            await self._rehearse(next(iter(self._roll_calls)), deadline_s)
        await recorder.catch_up()
        recorder.check_confirmed()

    async def _rehearse(self, load: Load, deadline_s: float) -> None:
        if not self._has_several_workloads:
            await load.rehearse(deadline_s)
            return
        name = load.workload.name
        # If the run ends during the rehearsal, this entry stays, and says which workload was being tried.
        self._facts["rehearsing"] = name
        try:
            await load.rehearse(deadline_s)
        except RehearsalError as error:
            raise RehearsalError(f"{name}: {error}") from None
        del self._facts["rehearsing"]

    async def _prepare_keys(self, load: Load, roll_call: RollCall) -> None:
        """If the workload has keys, write each of them once, and add the extra reads of rereads.py to its load."""
        workload = load.workload
        if not isinstance(workload, Keyed):
            return
        facts = self._facts_by_load[load] if self._has_several_workloads else self._facts
        with waiting_for("each key to be written once"):
            facts |= await fill(load, workload, roll_call.caller, self._plan.time_limit_s)

        rereads = Rereads(load, workload, roll_call, self._cluster)
        load.besides.append(rereads.run)
        served_nodes = self._cluster.layout.served
        if "pause" in self._plan.needs and len(served_nodes) > 1:
            for _ in range(SPARE_CLIENTS):
                load.besides += [partial(rereads.at_pauses, node) for node in served_nodes]

    async def catch_up(self) -> None:
        """Wait, up to a deadline, until every node serves again. Skip workloads with no write after the faults."""
        await _run_concurrently(
            roll_call.after() for load, roll_call in self._roll_calls.items() if load.recovered
        )

    async def end(self, max_repeat_s: float = math.inf) -> RunFacts:
        """Wait for the plan's quiet time, and make the final reads. max_repeat_s: see `RollCall.final_reads`"""
        if quiet_s := self._plan.quiet_s:
            async with self._watch.paused():
                with waiting_for("the quiet time to end"):
                    await asyncio.sleep(quiet_s)
        try:
            await _run_concurrently(self._final_reads(load, max_repeat_s) for load in self._roll_calls)
        except asyncio.CancelledError:
            # No checker can call this data lost, because it has not had its full time to appear.
            readers: list[RollCall | CatchingUp] = [*self._roll_calls.values(), *self._catching_up.values()]
            if any(reader.is_data_missing for reader in readers):
                self._facts["interrupted_with_data_missing"] = True
            raise
        return {} if self._has_several_workloads else next(iter(self._facts_by_load.values()))

    async def _final_reads(self, load: Load, max_repeat_s: float) -> None:
        roll_call = self._roll_calls[load]
        facts = self._facts_by_load[load]
        if not load.recovered:
            facts["recovered"] = False
            return
        read_all = partial(roll_call.final_reads, max_repeat_s)
        if catching_up := self._catching_up.get(load):
            reads = await catching_up.final_reads(
                read_all, min(self._cluster.options.catch_up_s, max_repeat_s)
            )
        else:
            reads = await read_all()
        facts |= {"final_reads": reads, "roll_call": roll_call.facts}


async def _run_concurrently(coroutines: Iterable[Coroutine[Any, Any, None]]) -> None:
    async with asyncio.TaskGroup() as group:
        for coroutine in coroutines:
            group.create_task(coroutine)
