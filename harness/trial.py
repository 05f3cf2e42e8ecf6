"""The phases of a run on any kind of cluster: load with faults, healing, recovery and final reads."""

from __future__ import annotations

import asyncio
import contextlib
import math
import shutil
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol, TypeVar, cast

from crosswind._log import log, waiting_for
from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.errors import ClusterFailed
from crosswind.clusters.machine.scratch import temporary
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import Clock, now_s
from crosswind.harness.injection.back_to_back import BackToBack
from crosswind.harness.injection.background import Background
from crosswind.harness.injection.injector import Injector
from crosswind.harness.planning.plan import Plan, Planner
from crosswind.harness.protocols import Clients, Cluster
from crosswind.harness.watch import Watch
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.does import declared
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import Schedule, draw, paced
from crosswind.nemesis.targets import aimed_at
from crosswind.nemesis.turns import DRAFT_S, Turns
from crosswind.system import ORCHESTRATOR
from crosswind.system.loading import is_own
from crosswind.workloads.workload import Workload

RECOVERY_DEADLINE_S = 20.0
STOP_CHECK_S = 0.05
LOOP_LAG_FLAG_NS = 20_000_000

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
        """Return what to raise after a run that ended early; None if the verdict says enough."""

    # Only older programs call these two.
    def phases(self, trial: Trial, cluster: C, load: Load) -> Phases:
        return self.phases_of(cluster, load, cast(Watch, trial.watch))

    def execute(self, trial: Trial, logs: Path, tuning: Any) -> None:
        trial.run_on_this_host(logs)


def system_under_test(plan: Plan) -> System[Any]:
    """Return the plan's system, with all that a run needs of it."""
    return cast("System[Any]", plan.subject)


@dataclass
class Progress:
    """The current state of a run, for the progress line. now_ns: the run's clock"""

    plan: Plan
    phase: str = "start"
    began_ns: int = 0
    recorder: Recorder | None = None
    watch: Watch | None = None
    harm: Injector | None = None
    now_ns: Callable[[], int] = time.monotonic_ns


class Trial:
    """One run in progress. It stores each result as soon as it is known, so that a crash loses nothing.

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
        self._aimed = plan.aimed_faults
        self.workload: Workload | None = None
        self.recorder = Recorder(clock.now_ns)
        self.schedule = plan.steps if schedule is None else tuple(schedule)
        self.facts: RunFacts = {"phases": {}, "nodes": [], "workers": [], "starts": {}, "exits": []}
        if len(plan.workloads) > 1:
            self.facts["workloads"] = {name: {} for name in plan.workloads}
        self.watch: Watch | None = None
        self.harm: Injector | None = None
        # Of a simulated cluster that nobody will look at again: there is no need to heal it.
        self.abandoned = False
        # How many lists or registers the clients use at a time; None: as many as usual.
        self.keys: int | None = None
        self._given = schedule is not None or plan.schedule is not None
        self._show = show
        self._stop_reason: str | None = None
        self._progress = Progress(plan, began_ns=clock.now_ns(), now_ns=clock.now_ns, recorder=self.recorder)
        self.enter("start")

    def prepare(self, cluster: Cluster) -> None:
        """Record the cluster's nodes and faults in the facts, and draw the schedule if none was given."""
        self.facts |= {
            "nodes": list(cluster.nodes),
            "workers": list(cluster.workers),
            "capabilities": sorted(cluster.capabilities),
            "cluster": cluster.name,
            "nemeses": [word for word in self.plan.fault_words if word != "none"],
            **self._system.facts(cluster),
        }
        if own := [word for word, (name, _) in self._aimed.items() if name not in NEMESES]:
            self.facts["own_faults"] = own
        if is_own(self.plan.workload):
            self.facts["own_workload"] = True
        if not self._given and not self.plan.back_to_back:
            plan = self.plan
            words = self.plan.fault_words
            fail_over = [word for word in words if self._must_fail_over(word, cluster)]
            self.schedule = self._draw(cluster, words, plan.seed, plan.length_s / plan.pace, fail_over)
        for name in dict.fromkeys([*self._faults, *(step.nemesis for step in self.schedule)]):
            does = declared(self._faults.get(name) or NEMESES.get(name))
            self.facts.setdefault("declared", {})[name] = vars(does) | {"harms": sorted(does.harms)}
        self.facts["silences"] = in_force(cluster).spans

    def _draw(
        self, cluster: Cluster, words: Sequence[str], seed: int, length_s: float, fail_over: Sequence[str]
    ) -> Schedule:
        """Generate a random fault schedule, adapt it to the system, and scale its times by the plan's pace.

        length_s: the length of the schedule before scaling
        """
        steps = draw(
            words,
            seed,
            cluster.nodes,
            cluster.workers,
            length_s,
            capabilities=cluster.capabilities,
            known=self._faults,
            fail_over=fail_over,
        )
        return paced([self._system.adapt(step, cluster) for step in steps], self.plan.pace)

    def _turns(self, cluster: Cluster) -> Turns:
        """Return the faults for a run that injects them one after another.

        Only one kind of fault is forced to hit the leader first. If all kinds were, a run with one fault of each
        kind would never hit all nodes.
        """

        def draft(word: str, seed: int, fail_over: bool) -> Schedule:
            length_s = max(DRAFT_S, self._faults[self._aimed[word].name].min_time_s)
            return self._draw(cluster, [word], seed, length_s, [word] * fail_over)

        words = [word for word in self.plan.turn_words if word != "none"]
        deposing = (it for it in words if it in self._aimed and does_of(it).begins_with_leader)
        first = next((word for word in deposing if self._must_fail_over(word, cluster)), "")
        return Turns(words, self.plan.seed, draft, self.plan.pace, first)

    def _must_fail_over(self, word: str, cluster: Cluster) -> bool:
        """Return whether a nemesis must hit the leader first.

        This is never required in the simulator. There, a seed must always give the same run, and a sweep tries
        thousands of seeds anyway.
        """
        aim = self._aimed[word].aim
        aimed = aimed_at(cluster, aim) if aim else cluster.nodes
        return not self.clock.virtual and len(set(aimed) & set(self._system.candidates(cluster))) > 1

    def stop(self, why: str) -> None:
        """End the load and the faults of a real run early, from any thread. Healing and the final reads follow."""
        self._stop_reason = why

    def run_on_this_host(self, logs: Path) -> None:
        """Make the plan's cluster of real processes, and run on it."""

        async def run(scratch: Path) -> None:
            cluster = self._system.cluster(self.plan, scratch)
            self.prepare(cluster)
            await self.run(cluster, logs)

        with temporary() as scratch:
            self.clock.run(run(Path(scratch)))

    async def run(self, cluster: Cluster, logs: Path | None) -> None:
        """Run the trial from the cluster's start to its end. logs: where the nodes' logs go; None: nowhere"""
        try:
            with waiting_for("the cluster to start"):
                await cluster.start()
            async with self._background(cluster) as watch, asyncio.TaskGroup() as group:
                failing = group.create_task(self._fail_with(cluster))
                load = self._load(cluster)
                async with load.client_processes():
                    try:
                        await self._phases(cluster, load, self._system.phases_of(cluster, load, watch))
                    finally:
                        self.facts |= load.facts
                        if slow := sum(it.slow_connects for it in load.loads):
                            self.facts["slow_connects"] = slow
                failing.cancel()
        finally:
            await self._collect(cluster, logs)

    def _load(self, cluster: Cluster) -> Load:
        """Make a load for each workload, and return the first."""
        plan = self.plan
        clients = self._system.clients(cluster)
        first = None
        for name in plan.workloads:
            workload = self._system.workload(name, plan.keys or self.keys)
            if plan.system != ORCHESTRATOR:
                workload.vary(plan.shape)
            load = Load(plan, workload, cluster, self.recorder, clients, first=first)
            first = first or load
        self.workload = load.loads[0].workload
        return load.loads[0]

    async def _fail_with(self, cluster: Cluster) -> None:
        """Raise ClusterFailed as soon as the cluster fails for a reason outside the system and its faults."""
        if hasattr(cluster, "failure"):
            error = await cluster.failure()
            phases = self.facts["phases"]
            since_s = (self.clock.now_ns() - phases.get("load", phases["start"])) / 1e9
            began = "load" if "load" in phases else "run"
            raise ClusterFailed(
                f"the cluster failed {since_s:.1f} s after the {began} began: {error}"
            ) from error

    async def _phases(self, cluster: Cluster, load: Load, phases: Phases) -> None:
        """Take a started cluster through the load and the faults, the healing and the final reads."""
        harm = self.harm = self._progress.harm = self._injector(cluster, phases)
        await phases.begin()
        self.enter("load")
        try:
            with waiting_for("the load and the faults to end"):
                await self._load_and_faults(cluster, load, harm)
        finally:
            self.enter("heal")
            if not self.abandoned:
                await harm.heal()
        if load.meter is not None:
            self.facts["rate"] = load.meter.facts()
        if "stopped_early" in self.facts and not harm.stuck:
            await phases.after_step()
        self.facts["still_harmed"] = list(await cluster.still_harmed())
        with waiting_for("a write to succeed after the faults"):
            recovered = await load.recover(self._recovery_deadline_s)
        self.facts["recovered"] = recovered
        self.facts |= await phases.after_heal(self.facts["phases"]["heal"], recovered=recovered)
        if recovered:
            self.enter("recovered")
            with waiting_for("the nodes to catch up"):
                self.facts |= await phases.catch_up()
            self.enter("final")
        with waiting_for("the final reads"):
            self.facts |= await phases.end(recovered=recovered)

    def _injector(self, cluster: Cluster, phases: Phases) -> Injector:
        if self.plan.back_to_back:
            faults = self.schedule if self._given else self._turns(cluster)
            return BackToBack(faults, cluster, self.recorder, self.plan, phases.after_step)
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

    async def _load_and_faults(self, cluster: Cluster, load: Load, harm: Injector) -> None:
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(load.run(stop, measure=not self.clock.virtual))
            faults = group.create_task(harm.run())
            if self.plan.background_maintenance:
                background = Background(self.plan, cluster, self.recorder, harm)
                self.facts["background"] = background.facts
                group.create_task(background.run(stop))
            until_s = now_s() + self.plan.length_s
            async with self._until_stopped(faults):
                await asyncio.sleep(self.plan.length_s)
                await faults
                if harm.late_s:
                    await asyncio.sleep(max(0.0, until_s + harm.late_s - now_s()))
            stop.set()
            if not self.clock.virtual:
                self.facts["load_s"] = {
                    "asked": self.plan.time_limit_s if self.plan.has_time_limit else None,
                    "planned": round(self.plan.length_s, 3),
                    "took": round(now_s() - until_s + self.plan.length_s, 3),
                }

    @contextlib.asynccontextmanager
    async def _until_stopped(self, faults: asyncio.Task[None]) -> AsyncIterator[None]:
        """Abort the `with` block and cancel the faults once `stop` is called. Let a running inject or heal finish."""

        async def watch() -> None:
            while self._stop_reason is None or self.recorder.acting:
                await asyncio.sleep(STOP_CHECK_S)
            self.facts["stopped_early"] = self._stop_reason
            block.reschedule(0)
            faults.cancel()

        watching = None if self.clock.virtual else asyncio.create_task(watch())
        try:
            async with asyncio.timeout(None) as block:
                yield
        except TimeoutError:
            if not block.expired():
                raise
        finally:
            if watching is not None:
                watching.cancel()

    @property
    def _recovery_deadline_s(self) -> float:
        """Return how long the system may take to recover. In the simulator the deadline is longer.

        Randomized election timeouts may be so similar that split votes repeat, and virtual time costs nothing.
        """
        if self.clock.virtual:
            return 3 * RECOVERY_DEADLINE_S
        stuck = self.harm is not None and self.harm.stuck  # then nobody can expect the system to recover
        return RECOVERY_DEADLINE_S * (1.0 if stuck else self.plan.pace)

    @contextlib.asynccontextmanager
    async def _background(self, cluster: Cluster) -> AsyncIterator[Watch]:
        """Watch the cluster and show the progress in the background, for the length of the block."""
        self.watch = self._progress.watch = Watch(cluster, self.clock)
        tasks = [asyncio.create_task(self.watch.run()), asyncio.create_task(self._show_often(cluster))]
        try:
            yield self.watch
        finally:
            for task in tasks:
                task.cancel()
            for ended in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(ended, Exception):  # nobody watched since, and nobody may think otherwise
                    raise ended

    async def _show_often(self, cluster: Cluster) -> None:
        while True:
            self._note_nodes(cluster)
            if self.plan.back_to_back and self.harm is not None:
                self.schedule = self.harm.schedule
            self._show(self._progress)
            await asyncio.sleep(0.5)

    def _note_nodes(self, cluster: Cluster) -> None:
        self.facts |= {"starts": dict(cluster.starts), "exits": list(cluster.exits)}
        self.facts |= self._system.log_facts(cluster)

    async def _collect(self, cluster: Cluster, logs: Path | None) -> None:
        self.enter("end")
        if self.harm is not None:
            self.schedule = self.harm.schedule
            self.facts |= self.harm.facts
        try:
            if logs is not None:
                await cluster.save_logs(logs)
        except OSError:  # a part of the logs would make a correct system look guilty
            shutil.rmtree(str(logs), ignore_errors=True)
            raise
        finally:
            with waiting_for("the cluster to stop"):
                await cluster.stop()
            self._note_nodes(cluster)

    def note_end(self, logs: Path) -> None:
        """Add the facts that are known only after the run, however it ended. logs: as for `run`"""
        self.facts["events"] = {
            node: [file.read_bytes().count(b"\n") for file in sorted((logs / node).glob("events-*.jsonl"))]
            for node in self.facts["nodes"]
        }
        self.facts["errors"] = list(self.harm.errors) if self.harm is not None else []
        self.facts["left_out"] = list(self.harm.left_out) if self.harm is not None else []
        self.facts["loop_lag_ns"] = self.watch.loop_lag_ns if self.watch is not None else 0
        self.facts["loop_lagged"] = self.facts["loop_lag_ns"] > LOOP_LAG_FLAG_NS

    def enter(self, name: str) -> None:
        log.info("phase: %s", name)
        self.facts["phases"][name] = self.clock.now_ns()
        self._progress.phase = name
