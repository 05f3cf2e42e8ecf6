"""The phases of a run on any kind of cluster: load with faults, healing, recovery and final reads.

`Trial.run` starts and stops the cluster, and `Trial._run_phases` shows the phases in their order. The protocols
`System` and `Phases` hold what differs from one system to another.

A run's *facts* are what the checkers must know besides the history, such as when each phase began and which nodes
exited. They are saved in run.json.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import shutil
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Protocol, TypeVar, cast

from crosswind._log import Wait, log, open_waits, waiting_for
from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.errors import ClusterFailed
from crosswind.clusters.machine.host import LAG
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clients.scenario_clients import ScenarioClients
from crosswind.harness.clients.time_limit import TimeLimit
from crosswind.harness.clock import Clock, now_s
from crosswind.harness.injection.back_to_back import BackToBack
from crosswind.harness.injection.background import Background
from crosswind.harness.injection.injector import Injector
from crosswind.harness.injection.raft_injector import RaftInjector
from crosswind.harness.injection.unsynced import ignored_losses, without_loss
from crosswind.harness.planning.plan import Plan, Planner
from crosswind.harness.planning.time_budget import SLOW_START_S
from crosswind.harness.protocols import Clients, Cluster
from crosswind.harness.stuck_nodes import HasThreads, save_threads, stuck_nodes
from crosswind.harness.watch import Watch
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.does import declared
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.network.partition import Partition, classic_targets
from crosswind.nemesis.schedule import Schedule, draw, paced
from crosswind.nemesis.states import serving
from crosswind.nemesis.targets import aimed_at
from crosswind.nemesis.turns import DRAFT_S, Turns
from crosswind.system import ORCHESTRATOR
from crosswind.system.loading import is_own
from crosswind.workloads.lock import Locks
from crosswind.workloads.workload import Workload

# How long the system may take to acknowledge a write after the faults, before scaling by the plan's pace.
RECOVERY_DEADLINE_S = 20.0
# How often a run checks whether `Trial.stop` was called.
STOP_CHECK_S = 0.05
# If the harness' event loop was ever later than this, the run's facts say that it lagged.
LOOP_LAG_FLAG_NS = 20_000_000
# How long the load waits to be served after a run's only scenario, before scaling by the plan's pace.
_SERVES_AGAIN_S = 3.0
_PROGRESS_INTERVAL_S = 0.5
# The progress names a wait once it has lasted this long. Shorter waits would only make the line flicker.
_LONG_WAIT_S = 2.0
_END_OF_LOAD = "the load and the faults to end"

C = TypeVar("C", bound=Cluster)


class Phases(Protocol):
    """The system-specific actions before, during and after a run's load. They return the facts that checkers need."""

    async def begin(self) -> None:
        """Wait until the system is ready for the load."""

    async def after_step(self) -> None:
        """Do what an operator does when a fault has begun or ended."""

    async def after_heal(self, began_ns: int, *, recovered: bool) -> RunFacts:
        """Return facts about the system's state after all faults were healed. began_ns: when the healing began"""

    async def catch_up(self) -> RunFacts:
        """Let all nodes of a recovered system catch up."""

    async def end(self, *, recovered: bool) -> RunFacts:
        """Make the final reads, if the system has recovered."""


class System(Planner, Protocol[C]):
    """A system under test. harness/adapters/system.py and harness/adapters/orchestrator.py implement it.

    step_s: how long injecting or healing a fault may take before the later steps are postponed
    """

    step_s: float

    def workload(self, word: str, keys: int | None) -> Workload: ...
    def adapt(self, step: Step, cluster: C) -> Step:
        """Adjust a randomly generated fault step to this system, and return it."""

    def candidates(self, cluster: C) -> Sequence[str]:
        """Return the nodes that can lead."""
        return cluster.nodes

    def clock(self, plan: Plan) -> Clock: ...
    def cluster(self, plan: Plan, scratch: Path) -> C:
        """Make the plan's cluster of real processes. scratch: an empty directory for it alone"""

    def facts(self, cluster: C) -> RunFacts:
        """Return what checkers and reports must know about the system."""

    def log_facts(self, cluster: C) -> RunFacts:
        """Return what the nodes' logs have shown so far."""
        return {}

    def clients(self, cluster: C) -> Clients: ...
    def phases_of(self, cluster: C, load: Load, watch: Watch) -> Phases: ...
    def mistake(self, crash: BaseException) -> BaseException | None:
        """Return the error to raise after a run that ended early, or None if the verdict says enough."""

    # Only older programs call these two.
    def phases(self, trial: Trial, cluster: C, load: Load) -> Phases:
        return self.phases_of(cluster, load, cast(Watch, trial.watch))

    def execute(self, trial: Trial, logs: Path, tuning: Any) -> None:
        trial.run_on_this_host(logs)


def system_under_test(plan: Plan) -> System[Any]:
    """Return the plan's system. A plan knows it only as a `Planner`, but each planner is also a `System`."""
    return cast("System[Any]", plan.subject)


@dataclass
class Progress:
    """The current state of a run, for the progress line.

    harm:   the injector of the faults
    now_ns: the run's clock
    wait:   what holds the run up, if anything
    """

    plan: Plan
    phase: str = "start"
    began_ns: int = 0
    recorder: Recorder | None = None
    watch: Watch | None = None
    harm: Injector | None = None
    now_ns: Callable[[], int] = time.monotonic_ns
    wait: Wait | None = None


def current_wait() -> Wait | None:
    """Return the newest of the long waits in this event loop. Waits nest, so the newest is the most specific."""
    loop = asyncio.get_running_loop()
    for wait in reversed(open_waits()):
        is_long = time.monotonic() - wait.started_s >= _LONG_WAIT_S
        if is_long and wait.loop is loop and wait.what != _END_OF_LOAD:
            return wait
    return None


class Trial:
    """One run in progress. It stores each result as soon as it is known, so that a crash loses nothing.

    show:     called regularly with the run's progress
    schedule: the faults to inject. If None, they are read from the plan's schedule file, or generated at random
    """

    def __init__(
        self,
        plan: Plan,
        clock: Clock,
        show: Callable[[Progress], None] = lambda progress: None,
        schedule: Sequence[Step] | None = None,
    ) -> None:
        self.plan = plan
        self.clock = clock
        self._system = system_under_test(plan)
        self._faults = plan.faults()
        self._aimed_faults = plan.aimed_faults
        self._is_schedule_given = schedule is not None or plan.schedule is not None
        self.schedule = plan.steps if schedule is None else tuple(schedule)

        # What the run records.
        self.recorder = Recorder(clock.now_ns)
        self.facts: RunFacts = {"phases": {}, "nodes": [], "workers": [], "starts": {}, "exits": []}
        if len(plan.workloads) > 1:
            self.facts["workloads"] = {name: {} for name in plan.workloads}

        # These exist only once the cluster has started. `harm` is the injector of the faults.
        self.workload: Workload | None = None
        self.watch: Watch | None = None
        self.harm: Injector | None = None

        # The caller sets this if nobody will look at a simulated cluster again. Its faults are then not healed.
        self.abandoned = False
        # How many lists or registers the clients use at a time. None means the workload's default.
        self.keys: int | None = None
        # Creates a workload from its name and `keys`. The replay of an older run needs the workload of that time.
        self.create_workload = self._system.workload
        # This is called when all is recorded, while the cluster still runs. It gets the error that ended the run early.
        self.before_stop: Callable[[Cluster, BaseException | None], Awaitable[None]] | None = None

        self._show = show
        self._stop_reason: str | None = None
        self._ran_out_of_time = False
        self._lag_file: Path | None = None
        self._are_node_facts_final = False
        self._progress = Progress(plan, began_ns=clock.now_ns(), now_ns=clock.now_ns, recorder=self.recorder)
        self.enter("start")

    def prepare(self, cluster: Cluster) -> None:
        """Record the cluster's nodes and faults in the facts, and draw the schedule if none was given."""
        self.facts |= {
            "nodes": list(cluster.nodes),
            "workers": list(cluster.workers),
            "capabilities": sorted(cluster.capabilities),
            "cluster": cluster.name,
            "nemeses": [fault for fault in self.plan.fault_words if fault != "none"],
            **self._system.facts(cluster),
        }
        user_faults = [fault for fault, aimed in self._aimed_faults.items() if aimed.name not in NEMESES]
        if user_faults:
            self.facts["own_faults"] = user_faults
        if is_own(self.plan.workload):
            self.facts["own_workload"] = True
        if is_own(self.plan.workload) or self.plan.workload == Locks.name:
            self.facts["writes_may_fail"] = True
        if self.plan.stale_reads:
            self.facts["stale_reads"] = True

        # Back-to-back faults have no schedule in advance, because each begins when the system has recovered.
        if not self._is_schedule_given and not self.plan.back_to_back:
            plan = self.plan
            faults = plan.fault_words
            leader_first = [fault for fault in faults if self._must_fail_over(fault, cluster)]
            self.schedule = self._draw_schedule(
                cluster, faults, plan.seed, plan.length_s / plan.pace, leader_first
            )
            if plan.ends_with_proof:
                # A scenario itself waits until clients are served, so it can be due at once.
                inject, heal = self.schedule[:2]
                self.schedule = (
                    replace(inject, at_s=0.0),
                    replace(heal, at_s=round(heal.at_s - inject.at_s, 3)),
                )
        if not self.clock.virtual:
            self.facts |= ignored_losses(self.schedule, self.plan.schedule)

        # The checkers need to know what each kind of fault declares that it does to the system.
        fault_names = dict.fromkeys([*self._faults, *(step.nemesis for step in self.schedule)])
        for name in fault_names:
            effects = declared(self._faults.get(name) or NEMESES.get(name))
            self.facts.setdefault("declared", {})[name] = vars(effects) | {"harms": sorted(effects.harms)}

        # This list is still empty. During the run, the faults add the periods in which they silence a node.
        self.facts["silences"] = in_force(cluster).spans

    def _draw_schedule(
        self, cluster: Cluster, faults: Sequence[str], seed: int, length_s: float, fail_over: Sequence[str]
    ) -> Schedule:
        """Generate a random fault schedule, adapt it to the system, and scale its times by the plan's pace.

        length_s:  the length of the schedule before scaling
        fail_over: the faults that must hit the leader first
        """
        steps = draw(
            faults,
            seed,
            cluster.nodes,
            cluster.workers,
            length_s,
            capabilities=cluster.capabilities,
            known=self._faults,
            fail_over=fail_over,
        )
        if not self.clock.virtual:
            steps = tuple(map(without_loss, steps))
        return paced([self._system.adapt(step, cluster) for step in steps], self.plan.pace)

    def _turns(self, cluster: Cluster) -> Turns:
        """Return the source of faults for a run that injects them one after another.

        Only one kind of fault is forced to hit the leader first. If all kinds were, a run with one fault of each
        kind would never hit all nodes.
        """

        def draft(fault: str, seed: int, fail_over: bool) -> Schedule:
            """Draw a schedule that has only this kind of fault."""
            nemesis = self._faults[self._aimed_faults[fault].name]
            length_s = max(DRAFT_S, nemesis.min_time_s)
            return self._draw_schedule(cluster, [fault], seed, length_s, [fault] if fail_over else [])

        # Find the first single fault that can begin with the leader, and that has several possible leaders to hit.
        faults = [fault for fault in self.plan.turn_words if fault != "none"]
        leader_first = ""
        for fault in faults:
            # The other names are those of pairs, such as "kill-during-clock".
            is_single_fault = fault in self._aimed_faults
            if is_single_fault and does_of(fault).begins_with_leader and self._must_fail_over(fault, cluster):
                leader_first = fault
                break

        # A slow system has time for only a few partitions, so a hunt does not leave their shapes to chance.
        first_targets: Sequence[str] = ()
        if self.plan.budget and faults == [Partition.name]:
            first_targets = classic_targets(
                len(cluster.nodes), cluster.capabilities, has_leader=bool(leader_first)
            )
        return Turns(faults, self.plan.seed, draft, self.plan.pace, leader_first, first_targets=first_targets)

    def _must_fail_over(self, fault: str, cluster: Cluster) -> bool:
        """Return whether a fault's first injection must hit the leader. It must if several of its targets can lead.

        This is never required in the simulator. There, a seed must always give the same run, and a sweep tries
        thousands of seeds anyway.
        """
        role_or_node = self._aimed_faults[fault].aim
        targets = aimed_at(cluster, role_or_node) if role_or_node else cluster.nodes
        if self.clock.virtual:
            return False
        possible_leaders = set(targets) & set(self._system.candidates(cluster))
        return len(possible_leaders) > 1

    def stop(self, why: str) -> None:
        """End the load and the faults of a real run early, from any thread. Healing and the final reads follow."""
        self._stop_reason = why

    def run_on_this_host(self, logs: Path) -> None:
        """Make the plan's cluster of real processes, and run on it."""

        async def run(scratch: Path) -> None:
            cluster = self._system.cluster(self.plan, scratch)
            self._lag_file = scratch / LAG
            self.prepare(cluster)
            await self.run(cluster, logs)

        with temporary() as scratch:
            self.clock.run(run(Path(scratch)))

    async def run(self, cluster: Cluster, logs: Path | None) -> None:
        """Start the cluster, take it through all phases, and stop it.

        logs: the directory for the nodes' logs, or None to discard them
        """
        try:
            await self._start(cluster)
            self._change_plan_after_slow_start(cluster)

            async with self._watching(cluster) as watch, asyncio.TaskGroup() as group:
                # If this task raises, the task group cancels the phases.
                failure_monitor = group.create_task(self._raise_on_failure(cluster))
                load = self._create_loads(cluster)
                async with load.client_processes():
                    try:
                        await self._run_phases(cluster, load, self._system.phases_of(cluster, load, watch))
                    finally:
                        self._record_load_facts(load)
                failure_monitor.cancel()
        finally:
            await self._shut_down(cluster, logs, sys.exception())

    async def _start(self, cluster: Cluster) -> None:
        """Start the cluster, and show the progress if that takes long."""

        async def report_progress() -> None:
            await asyncio.sleep(_LONG_WAIT_S)
            while True:
                self._show_progress()
                await asyncio.sleep(_PROGRESS_INTERVAL_S)

        reporter = None if self.clock.virtual else asyncio.create_task(report_progress())
        try:
            with waiting_for("the cluster to start"):
                await cluster.start()
        finally:
            if reporter is not None:
                reporter.cancel()

    def _change_plan_after_slow_start(self, cluster: Cluster) -> None:
        """Follow the plan's alternative, which makes more use of the cluster, if the start was slow."""
        plan = self.plan
        start_s = (self.clock.now_ns() - self.facts["phases"]["start"]) / 1e9
        if plan.after_slow_start and start_s >= SLOW_START_S:
            self.plan = plan.after_slow_start
            self._progress.plan = self.plan
            self._faults = self.plan.faults()
            self._aimed_faults = self.plan.aimed_faults
            self.prepare(cluster)

    def _create_loads(self, cluster: Cluster) -> Load:
        """Create a load for each workload. Return the first, which also runs the others."""
        plan = self.plan
        clients = self._system.clients(cluster)
        first_load = None
        for name in plan.workloads:
            workload = self.create_workload(name, plan.keys or self.keys)
            if plan.system != ORCHESTRATOR:
                workload.vary(plan.shape)
            load = Load(plan, workload, cluster, self.recorder, clients, first=first_load)
            if first_load is None:
                first_load = load

        assert first_load is not None, "a plan has at least one workload"
        self.workload = first_load.workload
        return first_load

    def _record_load_facts(self, first_load: Load) -> None:
        self.facts |= first_load.facts
        slow_connects = sum(load.slow_connects for load in first_load.loads)
        if slow_connects:
            self.facts["slow_connects"] = slow_connects

    async def _raise_on_failure(self, cluster: Cluster) -> None:
        """Raise ClusterFailed as soon as the cluster fails for a reason outside the system and its faults."""
        if not hasattr(cluster, "failure"):
            return
        error = await cluster.failure()

        phase_starts_ns = self.facts["phases"]
        if "load" in phase_starts_ns:
            what_began = "load"
            began_ns = phase_starts_ns["load"]
        else:
            what_began = "run"
            began_ns = phase_starts_ns["start"]
        elapsed_s = (self.clock.now_ns() - began_ns) / 1e9
        raise ClusterFailed(
            f"the cluster failed {elapsed_s:.1f} s after the {what_began} began: {error}"
        ) from error

    async def _run_phases(self, cluster: Cluster, load: Load, phases: Phases) -> None:
        """Take a started cluster through the load and the faults, the healing and the final reads."""
        scenario_clients = ScenarioClients(load)
        in_force(cluster).clients = scenario_clients
        in_force(cluster).limit = self._time_limit()
        injector = self._create_injector(cluster, phases)
        self.harm = injector
        self._progress.harm = injector
        await phases.begin()

        # Run the load under faults. The faults are healed even if that ends with an error.
        self.enter("load")
        try:
            with waiting_for(_END_OF_LOAD):
                await self._run_load_and_faults(cluster, load, injector)
        finally:
            self.enter("heal")
            if not self.abandoned:
                await injector.heal()
                await scenario_clients.close()
        if load.meter is not None:
            self.facts["rate"] = load.meter.facts()
        # After an early stop, the last faults were healed just above, outside the schedule. Nobody has called
        # `after_step` for them yet, which does what an operator does when a fault has ended.
        was_cut_short = "stopped_early" in self.facts or self._ran_out_of_time
        if was_cut_short and not injector.stuck:
            await phases.after_step()
        self.facts["still_harmed"] = list(await cluster.still_harmed())
        if "stalled" in injector.facts:  # The system has had its time, and the run cannot pass any more.
            self.facts |= await phases.after_heal(self.facts["phases"]["heal"], recovered=False)
            self.facts |= await phases.end(recovered=False)
            return

        # The system has recovered when it acknowledges a write again.
        with waiting_for("a write to succeed after the faults"):
            recovered = await load.recover(self._recovery_deadline_s)
        self.facts["recovered"] = recovered
        self.facts |= await phases.after_heal(self.facts["phases"]["heal"], recovered=recovered)

        # Let the nodes catch up, and read what the system has kept.
        if recovered:
            self.enter("recovered")
            with waiting_for("the nodes to catch up"):
                self.facts |= await phases.catch_up()
            self.enter("final")
        with waiting_for("the final reads"):
            self.facts |= await phases.end(recovered=recovered)

    def _time_limit(self) -> TimeLimit:
        promises = self.facts.get("liveness") or {
            "catch_up_s": self._recovery_deadline_s,
            "pre_vote": False,
            "check_quorum": False,
        }
        return TimeLimit(
            promises["catch_up_s"],
            promises["pre_vote"],
            promises["check_quorum"],
            self.clock.now_ns,
            self._lag_file,
        )

    def _create_injector(self, cluster: Cluster, phases: Phases) -> Injector:
        if self.plan.back_to_back:
            faults = self.schedule if self._is_schedule_given else self._turns(cluster)
            return BackToBack(faults, cluster, self.recorder, self.plan, phases.after_step)
        if self.plan.subject.stall_limit_s:
            return RaftInjector(
                self.schedule,
                cluster,
                self.recorder,
                self.plan,
                done_within_s=self._system.step_s,
                after_step=phases.after_step,
                is_drawn=not self._is_schedule_given,
                has_equal_nodes=self.facts["equal_nodes"],
            )
        return Injector(
            self.schedule,
            cluster,
            self.recorder,
            self.plan.length_s,
            done_within_s=math.inf if self.clock.virtual else self._system.step_s,
            known=self._faults,
            after_step=phases.after_step,
            tried=self.plan.tried,
        )

    async def _run_load_and_faults(self, cluster: Cluster, load: Load, injector: Injector) -> None:
        """Run the clients and the faults side by side, until the planned time is over or `stop` is called."""
        stop_load = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(load.run(stop_load, measure=not self.clock.virtual))
            fault_task = group.create_task(injector.run())
            if self.plan.background_maintenance:
                maintenance = Background(self.plan, cluster, self.recorder, injector)
                self.facts["background"] = maintenance.facts
                group.create_task(maintenance.run(stop_load))

            planned_end_s = now_s() + self.plan.length_s
            async with self._until_stopped(fault_task):
                if self.plan.ends_with_proof:
                    await fault_task
                    if not injector.stuck:
                        await self._let_clients_see_damage()
                else:
                    await asyncio.sleep(self.plan.length_s)
                    await fault_task
                    # If slow faults have postponed the schedule, the load goes on for that much longer.
                    if injector.late_s:
                        await asyncio.sleep(max(0.0, planned_end_s + injector.late_s - now_s()))
            stop_load.set()

            if not self.clock.virtual:
                overrun_s = now_s() - planned_end_s
                self.facts["load_s"] = {
                    "asked": self.plan.time_limit_s if self.plan.has_time_limit else None,
                    "planned": round(self.plan.length_s, 3),
                    "took": round(self.plan.length_s + overrun_s, 3),
                }

    async def _let_clients_see_damage(self) -> None:
        """Keep the load going after a scenario, until the healed system has served it."""
        await serving(lambda: self.recorder.counts["ok"], _SERVES_AGAIN_S * self.plan.pace)

    @contextlib.asynccontextmanager
    async def _until_stopped(self, fault_task: asyncio.Task[None]) -> AsyncIterator[None]:
        """Abort the `with` block and cancel the faults once `stop` is called, or the plan's budget allows no more.

        Let a running inject or heal finish.
        """
        budget = self.plan.budget
        latest_end_s = now_s() + budget.max_load_s(time.monotonic()) if budget else math.inf

        def has_time() -> bool:
            # An early heal would hide that a Raft is stuck.
            return now_s() < latest_end_s or (self.harm is not None and self.harm.awaits_write)

        async def abort_when_stopped() -> None:
            while (self._stop_reason is None and has_time()) or self.recorder.acting:
                await asyncio.sleep(STOP_CHECK_S)
            if self._stop_reason is None:
                self._ran_out_of_time = True
            else:
                self.facts["stopped_early"] = self._stop_reason
            timeout.reschedule(0)
            fault_task.cancel()

        abort_task = None if self.clock.virtual else asyncio.create_task(abort_when_stopped())
        try:
            # This timeout has no deadline. The task above aborts the block by giving it one that has passed.
            async with asyncio.timeout(None) as timeout:
                yield
        except TimeoutError:
            if not timeout.expired():  # The error came from the block itself.
                raise
        except asyncio.CancelledError:
            # After a stall of the loop, the block may await the cancelled faults before the timeout has fired.
            this_task = asyncio.current_task()
            is_interrupted = this_task is None or this_task.cancelling() > 0
            if is_interrupted or timeout.when() is None:
                raise
        finally:
            if abort_task is not None:
                abort_task.cancel()

    @property
    def _recovery_deadline_s(self) -> float:
        """Return how long the system may take to recover. In the simulator the deadline is longer.

        Randomized election timeouts may be so similar that split votes repeat, and virtual time costs nothing.
        """
        if self.clock.virtual:
            return 3 * RECOVERY_DEADLINE_S
        # Nobody can expect a recovery while a fault is stuck, so the deadline is then not scaled.
        if self.harm is not None and self.harm.stuck:
            return RECOVERY_DEADLINE_S
        promises = self.facts.get("liveness")
        return max(RECOVERY_DEADLINE_S * self.plan.pace, promises["catch_up_s"] + 1 if promises else 0)

    @contextlib.asynccontextmanager
    async def _watching(self, cluster: Cluster) -> AsyncIterator[Watch]:
        """Watch the cluster and show the progress in the background, for the length of the block."""
        self.watch = Watch(cluster, self.clock)
        self._progress.watch = self.watch
        tasks = [asyncio.create_task(self.watch.run()), asyncio.create_task(self._report_progress(cluster))]
        try:
            yield self.watch
        finally:
            for task in tasks:
                task.cancel()
            # If a task has failed, the rest of the run was not watched. That must not go unnoticed.
            for outcome in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(outcome, Exception):
                    raise outcome

    async def _report_progress(self, cluster: Cluster) -> None:
        """Update the facts and the schedule, and show the progress, until the task is cancelled."""
        while True:
            self._record_node_facts(cluster)
            if self.plan.back_to_back and self.harm is not None:
                self.schedule = self.harm.schedule
            self._show_progress()
            await asyncio.sleep(_PROGRESS_INTERVAL_S)

    def _show_progress(self) -> None:
        if not self.clock.virtual:
            self._progress.wait = current_wait()
        self._show(self._progress)

    def _record_node_facts(self, cluster: Cluster) -> None:
        if self._are_node_facts_final:
            return
        self.facts |= {"starts": dict(cluster.starts), "exits": list(cluster.exits)}
        self.facts |= self._system.log_facts(cluster)

    async def _shut_down(self, cluster: Cluster, logs: Path | None, crash: BaseException | None) -> None:
        """Record the faults as they really happened, save the nodes' logs, and stop the cluster."""
        self.enter("end")
        if self.harm is not None:
            self.schedule = self.harm.schedule
            self.facts |= self.harm.facts

        try:
            if logs is not None:
                await cluster.save_logs(logs)
        except OSError:
            # Incomplete logs could make a correct system look broken, so none are kept.
            shutil.rmtree(str(logs), ignore_errors=True)
            raise
        else:
            has_started = self.watch is not None
            was_interrupted = isinstance(crash, asyncio.CancelledError)
            if logs is not None and has_started and not was_interrupted:
                await self._save_stuck_threads(cluster, logs)
            if self.before_stop and has_started and not was_interrupted:
                self._record_node_facts(cluster)
                # This line stays while the cluster does, so it must not show an old rate or an old wait.
                self._show(replace(self._progress, recorder=None, wait=None))
                await self.before_stop(cluster, crash)
        finally:
            with waiting_for("the cluster to stop"):
                await cluster.stop()
            self._record_node_facts(cluster)

    async def _save_stuck_threads(self, cluster: Cluster, logs: Path) -> None:
        if isinstance(cluster, HasThreads) and (nodes := stuck_nodes(self.facts, logs)):
            self._record_node_facts(cluster)
            # Nothing that a node does when it is asked for its stacks may count against it.
            self._are_node_facts_final = True
            with waiting_for("the stacks of stuck nodes"):
                await save_threads(cluster, nodes, logs)

    def note_end(self, logs: Path) -> None:
        """Add the facts that are known only after the run, however it ended. logs: as for `run`"""
        # For each node, count the lines in each of its event logs.
        event_counts = {}
        for node in self.facts["nodes"]:
            event_logs = sorted((logs / node).glob("events-*.jsonl"))
            event_counts[node] = [path.read_bytes().count(b"\n") for path in event_logs]
        self.facts["events"] = event_counts

        self.facts["errors"] = list(self.harm.errors) if self.harm is not None else []
        self.facts["left_out"] = list(self.harm.left_out) if self.harm is not None else []
        self.facts["loop_lag_ns"] = self.watch.loop_lag_ns if self.watch is not None else 0
        self.facts["loop_lagged"] = self.facts["loop_lag_ns"] > LOOP_LAG_FLAG_NS

    def enter(self, name: str) -> None:
        """Record that the phase with this name begins now."""
        log.info("phase: %s", name)
        self.facts["phases"][name] = self.clock.now_ns()
        self._progress.phase = name
