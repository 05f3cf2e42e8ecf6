"""The phases of one run, whatever the cluster: load and faults, heal, recovery, final reads."""

from __future__ import annotations

import asyncio
import contextlib
import math
import shutil
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.harness.clock import Clock, now_s
from crosswind.harness.injector import DONE_WITHIN_S, Harm
from crosswind.harness.load import Load
from crosswind.harness.plan import Plan
from crosswind.harness.recorder import Recorder
from crosswind.harness.roll_call import RollCall
from crosswind.harness.watch import Watch
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import draw, paced
from crosswind.workloads import WORKLOADS
from crosswind.workloads.answers import expect_returns

LEADER_DEADLINE_S = 15.0
RECOVERY_DEADLINE_S = 20.0
WORKERS_DEADLINE_S = 20.0
FINAL_READS_DEADLINE_S = 20.0
SETTLE_DEADLINE_S = 10.0
REHEARSAL_DEADLINE_S = 15.0
CALM_COMMANDS = 3
# A follower is given 500 ms to apply a command: one that is younger when the run ends cannot be judged.
CALM_S = 0.6


@dataclass
class Progress:
    """A run as it is right now, for the live line. now_ns: the run's clock"""

    plan: Plan
    phase: str = "start"
    began_ns: int = 0
    recorder: Recorder | None = None
    watch: Watch | None = None
    harm: Harm | None = None
    now_ns: Callable[[], int] = time.monotonic_ns


class Trial:
    """Everything found on the way is kept, so that a crash loses nothing.

    schedule: the faults; None: those of the plan's file, or drawn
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
        self.recorder = Recorder(clock.now_ns)
        self.schedule = plan.steps if schedule is None else tuple(schedule)
        self.facts: dict[str, Any] = {"phases": {}, "nodes": [], "workers": [], "starts": {}, "exits": []}
        self.watch: Watch | None = None
        self.harm: Harm | None = None
        # Of a simulated cluster that nobody will look at again: there is no need to heal it.
        self.abandoned = False
        # How many lists or registers the clients use at a time; None: as many as usual.
        self.keys: int | None = None
        self._given = schedule is not None or plan.schedule is not None
        self._show = show
        self._progress = Progress(plan, began_ns=clock.now_ns(), now_ns=clock.now_ns, recorder=self.recorder)
        self._phase("start")

    def prepare(self, cluster: Any) -> None:
        """Draws the schedule, where none was given, and notes who is there."""
        self.facts |= {
            "nodes": list(cluster.nodes),
            "workers": list(cluster.workers),
            "capabilities": sorted(cluster.capabilities),
            "cluster": cluster.name,
            "nemeses": [name for name in self.plan.nemeses if name != "none"],
        }
        if self.plan.subject is not None:
            self.facts |= {
                "system": self.plan.system,
                "failover_s": self.plan.subject.failover_s,
                "has_leaders": cluster.has_leader,
                "delivery": self.plan.subject.options.delivery,
            }
        if not self._given:
            pace = self.plan.pace
            steps = draw(
                self.plan.nemeses,
                self.plan.seed,
                cluster.nodes,
                cluster.workers,
                self.plan.length_s / pace,
                capabilities=cluster.capabilities,
            )
            self.schedule = paced(steps, pace)

    async def run(self, cluster: Any, logs: Path | None) -> None:
        """From the cluster's start to its end. logs: where the nodes' logs go, None: nowhere."""
        try:
            await cluster.start()
            async with self._background(cluster), asyncio.TaskGroup() as group:
                failing = group.create_task(self._fail_with(cluster))
                await self._phases(cluster)
                failing.cancel()
        finally:
            await self._collect(cluster, logs)

    async def _fail_with(self, cluster: Any) -> None:
        """Raise ClusterError as soon as the cluster fails for a reason outside the system and its faults."""
        if hasattr(cluster, "failure"):
            error = await cluster.failure()
            phases = self.facts["phases"]
            since_s = (self.clock.now_ns() - phases.get("load", phases["start"])) / 1e9
            began = "load" if "load" in phases else "run"
            raise ClusterError(f"the cluster failed {since_s:.1f} s after the {began} began: {error}")

    async def _phases(self, cluster: Any) -> None:
        watch, harm = self.watch, self.harm
        assert watch is not None and harm is not None
        subject = self.plan.subject
        if subject is None:
            load_ = Load(self.plan, WORKLOADS[self.plan.workload](self.keys), cluster, self.recorder)
            await self._until(lambda: watch.leader is not None, LEADER_DEADLINE_S)
            await self._until(self._workers_online, WORKERS_DEADLINE_S)
        else:  # its cluster has waited for a leader
            load_ = Load(self.plan, subject.workload(self.plan.workload, self.keys), cluster, self.recorder)
            expect_returns(subject.system.Client, load_.workload.answers)
            await load_.rehearse(REHEARSAL_DEADLINE_S * self.plan.pace)
            roll_call = RollCall(load_, cluster.nodes, subject.options.catch_up_s, cluster.unready)
            await roll_call.before()
        self._phase("load")
        stop = asyncio.Event()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(load_.run(stop))
                faults = group.create_task(harm.run())
                until_s = now_s() + self.plan.length_s
                await asyncio.sleep(self.plan.length_s)
                await faults
                if harm.late_s:
                    await asyncio.sleep(max(0.0, until_s + harm.late_s - now_s()))
                stop.set()
        finally:
            self._phase("heal")
            if not self.abandoned:
                await harm.heal()
        self.facts["still_harmed"] = list(await cluster.still_harmed())
        self.facts["recovered"] = await load_.command(self._recovery_deadline_s)
        if subject is not None:
            self.facts |= await cluster.traffic()
        if not self.facts["recovered"]:  # there is nobody to ask, and the checkers say so
            return
        if subject is None:
            await self._calm(load_)
            return
        self._phase("recovered")
        await roll_call.after()
        self.facts["unsettled"] = await cluster.unsettled()
        self._phase("final")
        self.facts["final_reads"] = await roll_call.final_reads()
        self.facts["roll_call"] = roll_call.facts

    async def _calm(self, load_: Load) -> None:
        """Nothing is broken any more: some commands, with time to see every follower apply them; and
        everything that was ever written to is read once more."""
        assert self.watch is not None
        self.facts["workers_online"] = await self._until(self._workers_online, WORKERS_DEADLINE_S)
        self._phase("recovered")
        for _ in range(CALM_COMMANDS):
            # Twice, so that every run shows whether what is sent again takes effect again.
            await load_.command(RECOVERY_DEADLINE_S, ask_twice=True)
        calm_until = now_s() + CALM_S
        self._phase("final")
        wanted, answered = await load_.final_reads(FINAL_READS_DEADLINE_S * self.plan.pace)
        self.facts["final_reads"] = {"wanted": wanted, "answered": answered}
        self.facts["settled"] = await self._until(self._settled, SETTLE_DEADLINE_S)
        await asyncio.sleep(max(0.0, calm_until - now_s()))
        await self.watch.ask_for_workers()

    @property
    def _recovery_deadline_s(self) -> float:
        """A swarm's election timeouts may be so close together that votes split for a while; and where time
        is virtual, waiting costs nothing."""
        if self.clock.virtual:
            return 3 * RECOVERY_DEADLINE_S
        stuck = self.harm is not None and self.harm.stuck  # then nobody can expect the system to recover
        return RECOVERY_DEADLINE_S * (1.0 if stuck else self.plan.pace)

    @contextlib.asynccontextmanager
    async def _background(self, cluster: Any) -> AsyncIterator[None]:
        """Watching, and the live line, while the run goes on."""
        self.watch = self._progress.watch = Watch(cluster, self.clock)
        self.harm = self._progress.harm = Harm(
            self.schedule,
            cluster,
            self.recorder,
            self.plan.length_s,
            done_within_s=math.inf if self.clock.virtual else DONE_WITHIN_S,
        )
        tasks = [asyncio.create_task(self.watch.run()), asyncio.create_task(self._show_often())]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            for ended in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(ended, Exception):  # nobody watched since, and nobody may think otherwise
                    raise ended

    async def _show_often(self) -> None:
        while True:
            self._show(self._progress)
            await asyncio.sleep(0.5)

    async def _collect(self, cluster: Any, logs: Path | None) -> None:
        self._phase("end")
        try:
            if logs is not None:
                await cluster.save_logs(logs)
        except OSError:  # a part of the logs would make a correct system look guilty
            shutil.rmtree(str(logs), ignore_errors=True)
            raise
        finally:
            await cluster.stop()
            self.facts |= {"starts": dict(cluster.starts), "exits": list(cluster.exits)}

    def _phase(self, name: str) -> None:
        self.facts["phases"][name] = self.clock.now_ns()
        self._progress.phase = name

    async def _until(self, condition: Callable[[], bool], deadline_s: float) -> bool:
        """Waits for something that Watch sees; whether it came in time. The checkers judge what did not."""
        deadline = now_s() + deadline_s
        while not condition() and now_s() < deadline:
            await asyncio.sleep(0.05)
        return condition()

    def _workers_online(self) -> bool:
        """As said since this phase began: what was said before may be long past."""
        since_ns = max(self.facts["phases"].values())
        states = self.watch.worker_states if self.watch is not None else []
        if not states or states[-1]["time_ns"] < since_ns:
            return not self.facts["workers"]
        online = states[-1]["workers"]
        return all(online.get(worker) == "online" for worker in self.facts["workers"])

    def _settled(self) -> bool:
        """Every node answers, and has applied what any of them has committed."""
        status = self.watch.status if self.watch is not None else {}
        if len(status) < len(self.facts["nodes"]):
            return False
        applied = [int(answer["applied_index"]) for answer in status.values()]
        committed = [int(answer["commit_index"]) for answer in status.values()]
        return min(applied) >= max(committed)
