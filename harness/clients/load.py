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
ASK_TWICE = 0.1  # share of a retrying client's commands that are sent again although answered
PAUSE_S = 0.05  # before an operation that was refused is tried again
COMMANDS_EVERY_S = 0.5  # of the workload that runs beside another
# Without sessions: how far behind its pace a client may catch up, and its least pause before it connects anew.
# At full speed, new connections would use up the host's ports.
CATCH_UP_S = 0.05
RECONNECT_S = 0.02
# So many clients hurry around a fault, or one for each key; more would mostly conflict. They poll so often.
RUSHING = 4
RUSH_POLL_S = 0.05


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
        self.last_write: Value = None
        self.commits: Commits | None = None
        parts = len(plan.workloads)
        part = len(self.loads)
        self.loads.append(self)
        self.prefix = prefix_of(workload.name) if parts > 1 else ""
        numbers = range(part * plan.concurrency // parts, (part + 1) * plan.concurrency // parts)
        self.workload = workload
        self._by_role = {"": workload.beside() if workload.beside else workload, workload.role: workload}
        self.clients = clients or cast(Any, plan.subject).clients(cluster)
        self._recorder = recorder
        self._draws = Random(f"{plan.seed}/workload/{workload.name}")
        sites = self.clients.sites(workload.role)
        self._site = next(iter(sites))
        self._slots = [Slot.of(number, sites, workload.role) for number in numbers]
        if workload.beside:
            self._slots.append(Slot(plan.concurrency, self._site))
        self._processes: count[int] = (
            first._processes if first else count(plan.concurrency + bool(workload.beside))
        )
        self.concurrency = len(numbers)
        self.meter: RateMeter | None = None
        self.slow_connects = 0  # of those that began while no fault was active

    @property
    def is_calm(self) -> bool:
        """Tell whether no fault is active."""
        return not self._recorder.faults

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
                for other in self.loads[1:]:
                    other.meter = self.meter
                    group.create_task(other._work(stop, stopped))
                await self._work(stop, stopped)
        finally:
            stopped.cancel()
        self._recorder.flush()

    async def _work(self, stop: asyncio.Event, stopped: asyncio.Future[Any]) -> None:
        self._now_s = asyncio.get_running_loop().time
        self._stopped = stopped
        if self._threaded:
            self._thread_sleep = sleep_until_done(stopped)
        await self.together(
            [*(self._occupy(slot, stop) for slot in self._slots), *(it(stop) for it in self.besides)]
        )

    async def recover(self, deadline_s: float) -> bool:
        """Try a write for each workload, and return whether the system acknowledged any of them in time.

        The result for each workload is stored in the attribute `recovered` of its load.
        """

        async def recover(load: Load) -> None:
            load.recovered = await load.command(deadline_s)

        async with asyncio.TaskGroup() as group:
            for other in self.loads[1:]:
                group.create_task(recover(other))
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
        return await self._insist("", writes, deadline_s, ask_twice=ask_twice) == 1

    async def rehearse(self, deadline_s: float) -> None:
        """Make each kind of operation succeed once before any fault, so that mistakes in a client show at once.

        Raises RehearsalError if one does not succeed in time.
        """
        workload = self.workload
        for f in workload.operations:
            draw = partial(_draw_one, workload, f, self._draws)
            if not await self._insist(workload.role, [draw], deadline_s):
                last = self._insisted
                raise RehearsalError(
                    f"before any fault, no {f or 'operation'} succeeded within {deadline_s:g} s;"
                    f" the last attempt: {last.type}, {last.error}"
                    + (f"; {CONNECT_FASTER}" if self.slow_connects else "")
                )

    async def final_reads(self, deadline_s: float) -> tuple[int, int]:
        """Read everything that was ever written once more. Return how many reads were (wanted, answered)."""
        reads = self.workload.final_reads()
        draws = [partial(_same, read) for read in reads]
        answered = await self._insist(self.workload.role, draws, deadline_s)
        drains = _method(self.workload, "drains")(first=True)
        for drain in drains:
            answered += not (await self.drain(drain, self.caller(final=True), deadline_s, now_s)).unfinished
        return len(reads) + len(drains), answered

    async def drain(
        self,
        drain: Drain,
        caller: Caller,
        within_s: float,
        clock: Callable[[], float],
        is_refusal: Callable[[Op], bool] = lambda answer: False,
    ) -> Drained:
        """Run one of the workload's drains with a client that is closed afterwards."""
        async with caller:
            return await run_drain(
                drain,
                caller,
                declines=self.workload.declines,
                within_s=within_s + self.workload.long_drain_s,
                now_s=clock,
                is_refusal=is_refusal,
            )

    async def _insist(
        self,
        role: str,
        draws: Sequence[Callable[[Client], Operation]],
        deadline_s: float,
        *,
        ask_twice: bool = False,
    ) -> int:
        """Retry one operation of each kind until it succeeds, and return the number of kinds that succeeded.

        Each function in `draws` generates operations of one kind.

        The functions are used in order, and each gets `deadline_s` seconds. The client follows the leader, or tries the
        workers in turn. Each retry generates a new operation, because an uncertain write may have taken effect. If the
        same value were written twice, a read would not show which write it saw.
        """
        deadline = now_s() + deadline_s
        done = 0
        async with Caller(self, Slot(0, self._site, role=role)) as caller:
            while done < len(draws) and now_s() < deadline:
                if await caller.connect():
                    self._insisted: Op = await caller.ask_drawn(draws[done], ask_twice=ask_twice)
                    kind = self._insisted.type
                    if kind == "ok":
                        done = done + 1
                        deadline = now_s() + deadline_s
                    elif kind == "fail" or (kind == "info" and not self.clients.has_sessions):
                        await asyncio.sleep(PAUSE_S)
        return done

    def caller(self, node: str | None = None, *, final: bool = False) -> Caller:
        """Return a client for single operations. It uses `node`, or any node if `node` is None."""
        extra_s = getattr(self.workload, "long_read_s", 0.0)
        return Caller(self, Slot(0, self._site, node, role=self.workload.role, extra_s=extra_s), final=final)

    def unrecorded_client(self, node: str) -> Client:
        """Return a client that begins at this node. The history does not record what is done with it."""
        return self.clients.make(Slot(0, node), self._new_process())

    def probes(self) -> dict[str, Callable[..., Operation]]:
        """Return {"write": function, "read": function}, where each function generates one operation for a client.

        The key "read" is missing if the workload has no suitable read.
        """
        read = self.workload.probe()
        return {"write": self._draw_write, **({"read": partial(_same, read)} if read else {})}

    async def _occupy(self, slot: Slot, stop: asyncio.Event) -> None:
        """Run one client process after another in this slot. Each ends when an operation's outcome is unknown."""
        pace = Random(f"{self.plan.seed}/pace/{slot.number}")
        is_load = slot.role == self.workload.role
        mean_s = self.plan.concurrency / self.plan.least_rate if is_load else COMMANDS_EVERY_S
        # Sessions make this safe: a late command has no effect once a later one was applied.
        goes_on = slot.retry and not slot.role and self.clients.has_sessions
        catch_up_s = 0.0 if self.clients.has_sessions else CATCH_UP_S
        now_s = self._now_s
        meter = self.meter if is_load else None
        due = now_s() + pace.random() * mean_s
        process = slot.number
        rushing = self._slots[: max(RUSHING, self.plan.keys or 0)]
        may_rush = self.workload.name == self.plan.rushing and slot in rushing
        while not stop.is_set():
            client = await self._open(slot, process)
            if client is None:
                process = self._new_process()
                continue
            origin = Origin(process, load=True)
            try:
                while True:
                    if may_rush:
                        due = await self._until_due_or_rush(due, stop)
                    elif due > now_s() and not stop.is_set():
                        await self._pause(due - now_s())
                    if stop.is_set():
                        await self._last(client, slot, process)
                        return
                    if meter is not None:
                        mean_s = self.plan.concurrency / meter.rate
                    due = max(due + (0.5 + pace.random()) * mean_s, now_s() - catch_up_s)
                    woke_ns = self._recorder.now_ns()
                    f, value = self._first(client, slot, origin) or self._draw(client, slot)
                    twice = slot.retry and pace.random() < ASK_TWICE
                    asked, answer = await self._operate(
                        client, slot, process, f, value, ask_twice=twice, flush=False
                    )
                    self._recorder.commits += (
                        may_rush and answer.type == "ok" and _writes(self.workload, f, value)
                    )
                    back_off_s = 0.0 if answer.type == "ok" else self._back_off_s(client, answer)
                    if back_off_s:
                        due = max(due, now_s() + back_off_s)
                    if meter is not None:
                        meter.note(slot.number, woke_ns, asked, answer, back_off_s)
                    if answer.type == "info":
                        process = self._new_process()
                        if not goes_on:
                            break
            finally:
                await client.close()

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
        if self.clients.has_sessions:
            return 0.0
        return 0.0 if answer.type == "fail" and getattr(client, "connected", True) else RECONNECT_S

    async def _open(self, slot: Slot, process: int) -> Client | None:
        client = self.clients.make(slot, process)
        no_session: tuple[type[Exception], ...] = (Fail, *client.uncertain)
        try:
            await client.open(OPEN_TIMEOUT_S)
        except no_session:
            await client.close()
            return None
        return client

    def _first(self, client: Client, slot: Slot, origin: Origin) -> Operation | None:
        return _method(self._by_role[slot.role], "first")(client, origin)  # type: ignore[no-any-return]

    def _draw(self, client: Client, slot: Slot) -> Operation:
        if slot.role != self.workload.role:
            return self._draw_write(client)
        return _method(self.workload, "draw_for")(client, self._draws, reads_only=slot.reads_only)  # type: ignore[no-any-return]

    def _draw_write(self, client: Client | None = None) -> Operation:
        """Generate a random write for the system's regular nodes, as opposed to a workload's special role."""
        workload = self._by_role[""]
        return _draw_one(workload, workload.write, self._draws, client)

    async def _last(self, client: Client, slot: Slot, process: int) -> None:
        """Carry out the operation that a client must do before it is closed, if there is one."""
        last = self._by_role[slot.role].last(client)
        if last is not None:
            await self._operate(client, slot, process, *last, ask_twice=False)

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
        """Invoke and record one operation; return its invocation and its completion."""
        record = self._recorder.record
        client.ask_twice = ask_twice
        workload = self._by_role[slot.role]
        drawn = value
        value = workload.recorded(drawn)
        operation = f
        f = self.prefix + f
        asked = record(process, "invoke", f, value, slot.pinned)
        is_calm = self.is_calm
        try:
            seen = await workload.call(client, operation, drawn)
        except Fail as refusal:
            self.slow_connects += is_calm and isinstance(refusal, SlowConnect)
            return asked, record(
                process, "fail", f, value, client.node, error=str(refusal), witness=client.index, flush=flush
            )
        except client.uncertain as doubt:
            if isinstance(doubt, ShapeError):  # a system may call every exception uncertain
                raise
            if self.commits:
                self.commits.doubt(value)
            seen = doubt.value if isinstance(doubt, Unfinished) else value
            return asked, record(
                process, "info", f, seen, client.node, error=str(doubt) or type(doubt).__name__
            )
        except BaseException as broken:
            # Cancelled, or a bug in the client: what became of the operation is not known either way.
            record(process, "info", f, value, slot.pinned, error=repr(broken))
            raise
        finally:
            if isinstance(client, UserClient) and client.statements:
                self._recorder.record_statements(asked.index, client.statements)
        answer = record(process, "ok", f, seen, client.node, None, client.index, flush=flush)
        if operation == workload.write:
            self.last_write = value
        if self.commits:
            self.commits.note(asked.index, seen, process, answer.index)
        return asked, answer

    def _new_process(self) -> int:
        return next(self._processes)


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
                    await self._load._last(self._client, self._slot, self._process)
            finally:
                await self._client.close()

    async def connect(self) -> bool:
        """Open a session if there is none; return whether there is one now."""
        if self._client is None:
            self._process = self._load._new_process()
            self._client = await self._load._open(self._slot, self._process)
        return self._client is not None

    async def ask(self, f: str, value: Any, *, ask_twice: bool = False) -> Op:
        """Carry out and record one operation; return its completion."""
        return await self.ask_drawn(partial(_same, (f, value)), ask_twice=ask_twice)

    async def ask_drawn(self, draw: Callable[[Client], Operation], *, ask_twice: bool = False) -> Op:
        """Carry out the client's preparatory operations, and then the drawn one.

        Return the completion of the drawn operation, or of an earlier one that did not succeed.
        """
        while self._client is None:
            await self.connect()
        client = self._client
        origin = Origin(self._process, final=self._final)
        while True:
            first = self._load._first(client, self._slot, origin)
            asked, answer = await self._load._operate(
                client, self._slot, self._process, *(first or draw(client)), ask_twice=ask_twice
            )
            self.invocation = asked.index
            self.ok += answer.type == "ok"
            if answer.type == "info":
                self._client = None
                await client.close()
            if first is None or answer.type != "ok":
                return answer.op()


def _draw_one(workload: Workload, wanted: str, rng: Random, client: Client | None = None) -> Operation:
    draw = _method(workload, "draw_for")
    f, value = draw(client, rng)
    while wanted and not (_writes(workload, f, value) if wanted == workload.write else f == wanted):
        f, value = draw(client, rng)
    return f, value


def _writes(workload: Workload, f: str, value: Any) -> bool:
    """Return whether an operation is the workload's write. A transaction that only reads is not."""
    return f == workload.write and (workload.name not in TRANSACTIONAL or any(it[0] != "r" for it in value))


def _method(workload: Workload, name: str) -> Callable[..., Any]:
    """Return a workload's method, or the default: workloads of older programs need not subclass Workload."""
    return getattr(workload, name, None) or partial(getattr(Workload, name), workload)


def _same(operation: Operation, client: Client | None = None) -> Operation:
    return operation
