"""Generates the load. Each logical client runs one operation at a time, and every operation is recorded."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from itertools import count
from random import Random
from typing import Any, cast

from crosswind.checkers.history import Op
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.runs.coverage import CONNECT_FASTER
from crosswind.checkers.runs.durability import Commits
from crosswind.checkers.runs.writes import WRITE_OPERATIONS
from crosswind.checkers.shared import prefix_of
from crosswind.clusters.user.clients.client import SlowConnect, UserClient
from crosswind.clusters.user.clients.threads import Work, run_in_threads, sleep_until_done
from crosswind.harness.clients.drain import Drained, run_drain
from crosswind.harness.clients.history_file import Entry
from crosswind.harness.clients.rate_meter import RateMeter
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.errors import RehearsalError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Client, Clients, Cluster, Slot
from crosswind.system.interface import Fail
from crosswind.workloads import TRANSACTIONAL
from crosswind.workloads.answers import ShapeError
from crosswind.workloads.workload import Drain, Operation, Origin, Unfinished, Value, Workload

OPEN_TIMEOUT_S = 5.0
ASK_TWICE = 0.1  # The share of a retrying client's commands that are sent again although they were answered.
PAUSE_S = 0.05  # The pause before a refused operation is tried again.
COMMANDS_EVERY_S = 0.5  # The interval of the extra process that writes to the default nodes (see `Load`).
# The next two apply to systems without sessions. A client that is behind its pace catches up by at most this time.
CATCH_UP_S = 0.05
# A client pauses this long before it reconnects. At full speed, new connections would use up the host's ports.
RECONNECT_S = 0.02
# In a "rush", some clients hurry for a moment around a fault. This many do, or one for each key if that is more.
# Further clients would mostly conflict with each other.
RUSHING = 4
RUSH_POLL_S = 0.05  # How often these clients check whether a rush has begun.
REST_POLL_S = 0.1  # How often clients check whether a scenario has ended.


class Load:
    """The client processes of one workload. `run` returns when the time is up and every process has stopped.

    A workload may send its operations to the nodes of a specific role. One extra process then writes to the system's
    default nodes, so that the history covers those nodes too.

    clients: the factory for clients. Older programs omit it and pass only the cluster
    first:   the load of the first workload, if a run has several. Its `run` and `recover` act for all workloads

    loads:   the loads of all workloads. facts: the information that these loads have collected about the run
    prefix:  the prefix of this workload's operation names in the history
    besides: async functions that run alongside the clients. Each gets an event, and stops when that event is set
    last_write: the value of the last acknowledged write, or None
    rests:   whether the clients begin no operations, because a scenario has taken over
    holds:   how many comparisons of replicas need the clients to rest too
    write_count: the acknowledged writes
    hurries_until: up to this `total_write_count`, a client begins its next operation right after a success
    observers: like `besides`, but they use no client, and always run on the event loop
    commits: what the final reads must show, if the consistency model does not demand it
    """

    def __init__(
        self,
        plan: Plan,
        workload: Workload,
        cluster: Cluster,
        recorder: Recorder,
        clients: Clients | None = None,
        *,
        first: Load | None = None,
    ) -> None:
        self.plan = plan
        self.loads: list[Load] = first.loads if first else []
        self.facts: RunFacts = first.facts if first else {}
        self.besides: list[Callable[[asyncio.Event], Work]] = []
        self.recovered = False
        self.rests = False
        self.holds = 0
        self.hurries_until = 0
        self.write_count = 0
        self.observers: list[Callable[[asyncio.Event], Work]] = []
        self._resting_slots: set[int] = set()
        self.last_write: Value = None
        self.commits: Commits | None = None
        self.meter: RateMeter | None = None
        self.slow_connects = 0  # Only connections that began while no fault was active are counted.

        workload_count = len(plan.workloads)
        workload_index = len(self.loads)
        self.loads.append(self)
        self.prefix = prefix_of(workload.name) if workload_count > 1 else ""
        self.workload = workload
        # If a workload addresses the nodes of a specific role, its function `beside` creates a second workload, which
        # writes to the system's default nodes. The role "" stands for the default nodes.
        default_workload = workload.beside() if workload.beside else workload
        self._workload_by_role = {"": default_workload, workload.role: workload}
        self.clients = clients or cast(Any, plan.subject).clients(cluster)
        self._recorder = recorder
        self._rng = Random(f"{plan.seed}/workload/{workload.name}")

        # A slot is a position in which one client process after another runs. The plan's slots are divided evenly
        # among the workloads.
        slot_numbers = range(
            workload_index * plan.concurrency // workload_count,
            (workload_index + 1) * plan.concurrency // workload_count,
        )
        self.concurrency = len(slot_numbers)
        sites = self.clients.sites(workload.role)
        self._site = next(iter(sites))
        self._slots = [Slot.of(number, sites, workload.role) for number in slot_numbers]

        # The first process in a slot has the slot's number as its id. Later processes get their ids from a counter,
        # which the loads of all workloads share.
        first_free_id = plan.concurrency
        if workload.beside:  # The extra process that writes to the default nodes needs a slot too.
            self._slots.append(Slot(plan.concurrency, self._site))
            first_free_id += 1
        self._process_ids: count[int] = first._process_ids if first else count(first_free_id)

    @property
    def is_calm(self) -> bool:
        """Tell whether no fault is active."""
        return not self._recorder.faults

    @property
    def is_busy(self) -> bool:
        """Tell whether a client may still have an operation under way, although the load `rests`."""
        return len(self._resting_slots) < len(self._slots)

    def had_fault_within(self, seconds: float) -> bool:
        return self._recorder.had_fault_within(seconds)

    @property
    def fault_steps(self) -> int:
        """Return a number that grows whenever a fault is injected or healed."""
        return self._recorder.fault_steps

    @property
    def _threaded(self) -> bool:
        return self.clients.blocking and getattr(self.workload, "threaded", False)

    def client_processes(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that runs the clients in as many separate processes as the plan asks for."""
        return self.clients.in_processes(self.plan.client_processes)

    async def run(self, stop: asyncio.Event, *, measure: bool = False) -> None:
        """Run the load until `stop` is set.

        measure: whether to measure the rate and what limits it. The results are then in `meter`
        """
        stopped = asyncio.ensure_future(stop.wait())
        try:
            async with asyncio.TaskGroup() as group:
                if measure:
                    self.meter = RateMeter(self.plan, self._recorder, self.clients.cpu_s)
                    group.create_task(self.meter.watch(stopped))
                for other_load in self.loads[1:]:
                    other_load.meter = self.meter
                    group.create_task(other_load._run_clients(stop, stopped))
                for observer in self.observers:
                    group.create_task(observer(stop))
                await self._run_clients(stop, stopped)
        finally:
            stopped.cancel()
        self._recorder.flush()

    async def _run_clients(self, stop: asyncio.Event, stopped: asyncio.Future[Any]) -> None:
        self._now_s = asyncio.get_running_loop().time
        self._stopped = stopped
        if self._threaded:
            self._thread_sleep = sleep_until_done(stopped)
        clients = [self._run_slot(slot, stop) for slot in self._slots]
        helpers = [helper(stop) for helper in self.besides]
        await self.together(clients + helpers)

    async def recover(self, deadline_s: float) -> bool:
        """Try a write for each workload, and return whether the system acknowledged any of them in time.

        The result for each workload is stored in the attribute `recovered` of its load.
        """

        async def recover(load: Load) -> None:
            load.recovered = await load.command(deadline_s)

        async with asyncio.TaskGroup() as group:
            for other_load in self.loads[1:]:
                group.create_task(recover(other_load))
            await recover(self)
        return any(load.recovered for load in self.loads)

    async def together(self, works: Iterable[Work]) -> None:
        """Run coroutines that use one client each: in threads if the clients block, and else as tasks."""
        if self._threaded:
            await run_in_threads(works)
            return
        async with asyncio.TaskGroup() as group:
            for work in works:
                group.create_task(work)

    async def command(self, deadline_s: float, *, ask_twice: bool = False) -> bool:
        """Send a random write to check that the system is available. Return whether it was acknowledged in time."""
        writes = [self._draw_write]
        return await self._retry_until_ok("", writes, deadline_s, ask_twice=ask_twice) == 1

    async def rehearse(self, deadline_s: float) -> None:
        """Make each kind of operation succeed once before any fault, so that mistakes in a client show at once.

        Raises RehearsalError if one does not succeed in time.
        """
        workload = self.workload
        for f in workload.operations:
            draw = partial(_draw_one, workload, f, self._rng)
            if not await self._retry_until_ok(workload.role, [draw], deadline_s):
                message = (
                    f"before any fault, no {f or 'operation'} succeeded within {deadline_s:g} s;"
                    f" the last attempt: {self._last_attempt.type}, {self._last_attempt.error}"
                )
                if self.slow_connects:
                    message += f"; {CONNECT_FASTER}"
                raise RehearsalError(message)

    async def final_reads(self, deadline_s: float) -> tuple[int, int]:
        """Read everything that was ever written once more. Return how many reads were (wanted, answered)."""
        reads = self.workload.final_reads()
        draws = [partial(_constant, read) for read in reads]
        answered = await self._retry_until_ok(self.workload.role, draws, deadline_s)

        # Each drain counts as one read, which is answered if the drain finishes.
        get_drains = _method_or_default(self.workload, "drains")
        drains = get_drains(first=True)
        for drain in drains:
            drained = await self.drain(drain, self.caller(final=True), deadline_s, now_s)
            if not drained.unfinished:
                answered += 1
        return len(reads) + len(drains), answered

    async def drain(
        self,
        drain: Drain,
        caller: Caller,
        within_s: float,
        clock: Callable[[], float],
        is_refusal: Callable[[Op], bool] = lambda answer: False,
    ) -> Drained:
        """Run one of the workload's drains, and close the caller's client afterwards.

        A drain repeats an operation until it has taken or read all remaining data, such as the items of a queue.
        """
        async with caller:
            return await run_drain(
                drain,
                caller,
                declines=self.workload.declines,
                within_s=within_s + self.workload.long_drain_s,
                now_s=clock,
                is_refusal=is_refusal,
            )

    async def _retry_until_ok(
        self,
        role: str,
        draws: Sequence[Callable[[Client], Operation]],
        deadline_s: float,
        *,
        ask_twice: bool = False,
    ) -> int:
        """Get one successful operation from each function in `draws`, in order. Return how many succeeded.

        Each function generates operations of one kind, and has `deadline_s` seconds. If that time runs out, the later
        functions are not tried. The client follows the leader, or tries the workers in turn.

        Each retry generates a new operation, because an uncertain write may have taken effect. If the same value were
        written twice, a read would not show which write it saw.
        """
        until_s = now_s() + deadline_s
        successes = 0
        async with Caller(self, Slot(0, self._site, role=role)) as caller:
            while successes < len(draws) and now_s() < until_s:
                if not await caller.connect():
                    continue
                self._last_attempt: Op = await caller.ask_drawn(draws[successes], ask_twice=ask_twice)
                outcome = self._last_attempt.type
                if outcome == "ok":
                    successes += 1
                    until_s = now_s() + deadline_s
                elif outcome == "fail" or (outcome == "info" and not self.clients.has_sessions):
                    await asyncio.sleep(PAUSE_S)
        return successes

    def caller(self, node: str | None = None, *, final: bool = False, retry: bool = False) -> Caller:
        """Return a client for single operations. It uses `node`, or any node if `node` is None.

        retry: whether a client with a session repeats its commands, and keeps that session after an unknown outcome
        """
        extra_s = getattr(self.workload, "long_read_s", 0.0)
        return Caller(
            self, Slot(0, self._site, node, retry, role=self.workload.role, extra_s=extra_s), final=final
        )

    def unrecorded_client(self, node: str) -> Client:
        """Return a client that begins at this node. The history does not record what is done with it."""
        return self.clients.make(Slot(0, node), self._new_process())

    def probes(self) -> dict[str, Callable[..., Operation]]:
        """Return {"write": function, "read": function}, where each function generates one operation for a client.

        The key "read" is missing if the workload has no suitable read.
        """
        probes: dict[str, Callable[..., Operation]] = {"write": self._draw_write}
        if read := self.workload.probe():
            probes["read"] = partial(_constant, read)
        return probes

    async def _run_slot(self, slot: Slot, stop: asyncio.Event) -> None:  # noqa: PLR0912, PLR0915
        """Run one client process after another in this slot. Each ends when an operation's outcome is unknown.

        This is the hot loop of a run, so its steps are not split into further methods.
        """
        rng = Random(f"{self.plan.seed}/pace/{slot.number}")
        now_s = self._now_s
        # The only slot outside the main load is that of the extra process for the default nodes.
        is_main_load = slot.role == self.workload.role
        meter = self.meter if is_main_load else None
        mean_interval_s = self.plan.concurrency / self.plan.least_rate if is_main_load else COMMANDS_EVERY_S
        catch_up_s = 0.0 if self.clients.has_sessions else CATCH_UP_S
        # A client with a session can be kept after an unknown outcome. If the unanswered command arrives after the
        # session's next command was applied, the system ignores it.
        keeps_client = slot.retry and not slot.role and self.clients.has_sessions
        # A few slots "rush": they skip their pauses around each fault, so that the fault is likely to hit a commit that
        # is under way.
        rushing_slots = self._slots[: max(RUSHING, self.plan.keys or 0)]
        may_rush = self.workload.name == self.plan.rushing and slot in rushing_slots

        due_s = now_s() + rng.random() * mean_interval_s
        process = slot.number
        while not stop.is_set():
            client = await self._open(slot, process)
            if client is None:
                process = self._new_process()
                continue
            origin = Origin(process, load=True)
            try:
                while True:
                    # Wait until the operation is due.
                    if may_rush:
                        due_s = await self._until_due_or_rush(due_s, stop)
                    elif due_s > now_s() and not stop.is_set():
                        await self._pause(due_s - now_s())
                    if self.rests or self.holds:
                        await self._rest(slot, stop)
                    if stop.is_set():
                        await self._run_closing_operation(client, slot, process)
                        return

                    # The next operation is due after 0.5 to 1.5 times the mean interval. A client that has fallen
                    # behind makes up for at most `catch_up_s` of its delay.
                    if meter is not None:
                        mean_interval_s = self.plan.concurrency / meter.rate
                    due_s = max(due_s + (0.5 + rng.random()) * mean_interval_s, now_s() - catch_up_s)

                    # Draw the operation, and carry it out.
                    woke_ns = self._recorder.now_ns()
                    f, value = self._preparatory_operation(client, slot, origin) or self._draw(client, slot)
                    ask_twice = slot.retry and rng.random() < ASK_TWICE
                    invocation, completion = await self._operate(
                        client, slot, process, f, value, ask_twice=ask_twice, flush=False
                    )

                    # Count the outcome, and react to it.
                    if may_rush and completion.type == "ok" and _is_write(self.workload, f, value):
                        self._recorder.commits += 1
                    back_off_s = 0.0 if completion.type == "ok" else self._back_off_s(client, completion)
                    if back_off_s:
                        due_s = max(due_s, now_s() + back_off_s)
                    elif self._hurries and completion.type == "ok":
                        due_s = now_s()
                    if meter is not None:
                        meter.note(slot.number, woke_ns, invocation, completion, back_off_s)
                    if completion.type == "info":
                        # The operation may still take effect, so its process must never invoke another.
                        process = self._new_process()
                        if not keeps_client:
                            break
            finally:
                await client.close()

    @property
    def total_write_count(self) -> int:
        return sum(load.write_count for load in self.loads)

    @property
    def _hurries(self) -> bool:
        # The clients end their hurry themselves, because their threads and their traffic can starve the event loop.
        return self.hurries_until > 0 and self.total_write_count < self.hurries_until

    async def _rest(self, slot: Slot, stop: asyncio.Event) -> None:
        self._resting_slots.add(slot.number)
        while (self.rests or self.holds) and not stop.is_set():
            await self._pause(REST_POLL_S)
        self._resting_slots.remove(slot.number)

    async def _until_due_or_rush(self, due_s: float, stop: asyncio.Event) -> float:
        """Wait until an operation is due, which a rush brings forward. Return when it was due."""
        while (left_s := due_s - self._now_s()) > 0 and not stop.is_set():
            if self._recorder.now_ns() < self._recorder.rush_until_ns:
                await self._pause(min(left_s, RUSH_POLL_S / 10))
                return self._now_s()
            await self._pause(min(left_s, RUSH_POLL_S))
        return due_s

    async def _pause(self, seconds: float) -> None:
        """Sleep for the given seconds, or until the load is stopped."""
        self._recorder.flush()
        if self._threaded:
            await self._thread_sleep(seconds)
        else:
            await asyncio.wait((self._stopped,), timeout=seconds)

    def _back_off_s(self, client: Client, answer: Entry) -> float:
        """Return how long a client pauses after an operation that did not succeed."""
        if self.clients.has_sessions:
            return 0.0
        keeps_connection = answer.type == "fail" and getattr(client, "connected", True)
        return 0.0 if keeps_connection else RECONNECT_S

    async def _open(self, slot: Slot, process: int) -> Client | None:
        """Create a client and open its session. Return None if the system refuses or does not answer."""
        client = self.clients.make(slot, process)
        connect_errors: tuple[type[Exception], ...] = (Fail, *client.uncertain)
        try:
            await client.open(OPEN_TIMEOUT_S)
        except connect_errors:
            await client.close()
            return None
        return client

    def _preparatory_operation(self, client: Client, slot: Slot, origin: Origin) -> Operation | None:
        """Return the operation that a client must carry out before any drawn one, or None."""
        return _method_or_default(self._workload_by_role[slot.role], "first")(client, origin)  # type: ignore[no-any-return]

    def _draw(self, client: Client, slot: Slot) -> Operation:
        if slot.role != self.workload.role:
            return self._draw_write(client)
        return _method_or_default(self.workload, "draw_for")(client, self._rng, reads_only=slot.reads_only)  # type: ignore[no-any-return]

    def _draw_write(self, client: Client | None = None) -> Operation:
        """Generate a random write for the system's regular nodes, as opposed to a workload's special role."""
        workload = self._workload_by_role[""]
        return _draw_one(workload, workload.write, self._rng, client)

    async def _run_closing_operation(self, client: Client, slot: Slot, process: int) -> None:
        """Carry out the operation that a client must do before it is closed, if there is one."""
        operation = self._workload_by_role[slot.role].last(client)
        if operation is not None:
            await self._operate(client, slot, process, *operation, ask_twice=False)

    async def _operate(
        self,
        client: Client,
        slot: Slot,
        process: int,
        f: str,
        value: Any,
        *,
        ask_twice: bool,
        flush: bool = True,
    ) -> tuple[Entry, Entry]:
        """Invoke and record one operation. Return its invocation and its completion.

        The completion is "ok" if the operation took effect, "fail" if it certainly did not, and "info" if that is
        unknown.
        """
        record = self._recorder.record
        client.ask_twice = ask_twice
        workload = self._workload_by_role[slot.role]
        recorded_f = self.prefix + f
        recorded_value = workload.recorded(value)

        invocation = record(process, "invoke", recorded_f, recorded_value, slot.pinned)
        began_without_fault = self.is_calm
        try:
            result = await workload.call(client, f, value)
        except Fail as refusal:
            if began_without_fault and isinstance(refusal, SlowConnect):
                self.slow_connects += 1
            completion = record(
                process,
                "fail",
                recorded_f,
                recorded_value,
                client.node,
                str(refusal),
                client.index,
                flush=flush,
            )
            return invocation, completion
        except client.uncertain as error:
            # A system may declare every exception uncertain, but an answer of the wrong shape is a bug in its client.
            if isinstance(error, ShapeError):
                raise
            if self.commits:
                # The transaction may have removed rows, so the final reads need not show those any more.
                self.commits.doubt(recorded_value)
            partial_result = error.value if isinstance(error, Unfinished) else recorded_value
            message = str(error) or type(error).__name__
            return invocation, record(process, "info", recorded_f, partial_result, client.node, error=message)
        except BaseException as error:
            # The task was cancelled, or the client has a bug. Either way, the operation's outcome is unknown.
            record(process, "info", recorded_f, recorded_value, slot.pinned, error=repr(error))
            raise
        finally:
            if isinstance(client, UserClient) and client.statements:
                self._recorder.record_statements(invocation.index, client.statements)

        completion = record(process, "ok", recorded_f, result, client.node, None, client.index, flush=flush)
        if f == workload.write:
            self.last_write = recorded_value
        if f == workload.write or f in WRITE_OPERATIONS:
            self.write_count += 1
        if self.commits:
            self.commits.note(invocation.index, result, process, completion.index)
        return invocation, completion

    @property
    def recorder(self) -> Recorder:
        return self._recorder

    def _new_process(self) -> int:
        return next(self._process_ids)


class Caller:
    """A client that runs one operation at a time. After an unknown outcome, it continues with a new process id.

    invocation: the history index of its last invocation. ok: how many of its operations succeeded
    """

    def __init__(self, load: Load, slot: Slot, *, final: bool = False) -> None:
        self.pinned = slot.pinned
        self._final = final
        self.invocation = self.ok = 0
        self._load = load
        self._slot = slot
        self._client: Client | None = None
        self._process = 0

    async def __aenter__(self) -> Caller:
        return self

    async def __aexit__(self, error: type[BaseException] | None, *_: object) -> None:
        if self._client is not None:
            try:
                if error is None:
                    await self._load._run_closing_operation(self._client, self._slot, self._process)
            finally:
                await self._client.close()

    async def close(self) -> None:
        await self.__aexit__(None)

    async def connect(self) -> bool:
        """Open a session if there is none; return whether there is one now."""
        if self._client is None:
            self._process = self._load._new_process()
            self._client = await self._load._open(self._slot, self._process)
        return self._client is not None

    async def ask(self, f: str, value: Any, *, ask_twice: bool = False) -> Op:
        """Carry out and record one operation; return its completion."""
        return await self.ask_drawn(partial(_constant, (f, value)), ask_twice=ask_twice)

    async def ask_drawn(self, draw: Callable[[Client], Operation], *, ask_twice: bool = False) -> Op:
        """Carry out the client's preparatory operations, and then the drawn one.

        Return the completion of the drawn operation, or of an earlier one that did not succeed.
        """
        while self._client is None:
            await self.connect()
        client = self._client
        origin = Origin(self._process, final=self._final)
        while True:
            preparation = self._load._preparatory_operation(client, self._slot, origin)
            f, value = preparation or draw(client)
            invocation, completion = await self._load._operate(
                client, self._slot, self._process, f, value, ask_twice=ask_twice
            )
            self.invocation = invocation.index

            if completion.type == "ok":
                self.ok += 1
            elif completion.type == "info" and self._slot.retry:
                self._process = self._load._new_process()
            elif completion.type == "info":
                # The operation may still take effect, so the next one needs a new client.
                self._client = None
                await client.close()
            if preparation is None or completion.type != "ok":
                return completion.op()


def _draw_one(workload: Workload, wanted_f: str, rng: Random, client: Client | None = None) -> Operation:
    """Draw operations until one has the name `wanted_f`, and return it. An empty name accepts any operation."""
    draw = _method_or_default(workload, "draw_for")
    while True:
        f, value = draw(client, rng)
        if not wanted_f:
            return f, value
        is_match = _is_write(workload, f, value) if wanted_f == workload.write else f == wanted_f
        if is_match:
            return f, value


def _is_write(workload: Workload, f: str, value: Any) -> bool:
    """Return whether an operation is the workload's write. A transaction that only reads is not."""
    if f != workload.write:
        return False
    return workload.name not in TRANSACTIONAL or any(micro_op[0] != "r" for micro_op in value)


def _method_or_default(workload: Workload, name: str) -> Callable[..., Any]:
    """Return a workload's method, or the default: workloads of older programs need not subclass Workload."""
    return getattr(workload, name, None) or partial(getattr(Workload, name), workload)


def _constant(operation: Operation, client: Client | None = None) -> Operation:
    return operation
