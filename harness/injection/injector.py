"""Injects a schedule's faults into a cluster, records each step, and always heals the faults at the end.

A fault is two steps with the same number: one injects it, and one heals it. An *adaptive* nemesis, such as the one for
crash points, decides only during the run what its faults are. Its steps may stand for a whole *series* of faults.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, cast

from crosswind._log import log, waiting_for
from crosswind._polling import until
from crosswind._stored_texts import HEAL_FAILED
from crosswind.checkers.run_facts import RunFacts
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.quorum import leaves_quorum
from crosswind.harness.protocols import Cluster
from crosswind.nemesis import NEMESES
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import SERIES, Adaptive, Evidence, Nemesis, Step
from crosswind.nemesis.pairs import is_fragile
from crosswind.nemesis.schedule import Schedule, in_order
from crosswind.nemesis.states import POLL_S, reached, serving

# If injecting or healing a fault takes longer than this, the rest of the schedule is postponed. Starting three nodes
# takes about a second, but many seconds on a busy host.
DONE_WITHIN_S = 1.0
# In a shorter time the clock may not move, and a loop that sleeps until a deadline would not end.
_CLOCK_TICK_S = 1e-6
# A single step of an adaptive nemesis waits this long for the system to serve clients, and then goes ahead.
SERVES_WITHIN_S = 20.0
# Faults that need one of these never overlap with an adaptive one: both would end and start the same processes.
_PROCESS_CAPABILITIES = frozenset({"kill", "pause", "clock", "members", "throttle"})


class Injector:
    """Injects and heals the faults of one run. `now` names the active faults, for the progress line.

    done_within_s: overrides DONE_WITHIN_S. It is infinite in the simulator, where the host causes no delays
    known: the run's nemeses by name. after_step: called after each step, to do what a human operator would do
    tried: what adaptive nemeses have tried in earlier runs
    late_s: the total delay caused by slow steps. All later steps and the end of the run are postponed by this time,
        so that clients find a working system between two faults, even on a busy host
    """

    def __init__(
        self,
        schedule: Sequence[Step],
        cluster: Cluster,
        recorder: Recorder,
        time_limit_s: float,
        *,
        done_within_s: float = DONE_WITHIN_S,
        known: Mapping[str, Nemesis] = NEMESES,
        after_step: Callable[[], Awaitable[None]] | None = None,
        tried: Sequence[Mapping[str, Any]] = (),
    ) -> None:
        self._nemeses = known
        self._after_step = after_step
        self._done_within_s = done_within_s
        self._schedule = schedule
        self._time_limit_s = time_limit_s
        self._cluster = cluster
        self._recorder = recorder
        self._tried = tried

        # `in_force` is the cluster's record of the active faults. Give it the run's clock and its count of successes.
        in_force(cluster).now_ns = recorder.now_ns
        if math.isfinite(time_limit_s):  # A scripted test has no time limit, and no load.
            in_force(cluster).succeeded = lambda: recorder.counts["ok"]

        self._adaptive: dict[str, Adaptive] = {}
        for name in dict.fromkeys(step.nemesis for step in schedule):
            nemesis = self._nemesis(name)
            if isinstance(nemesis, Adaptive):
                self._adaptive[name] = nemesis
        self._has_series = any(step.target == SERIES for step in schedule)
        self._adaptive_lock = asyncio.Lock()  # It is held during an adaptive fault.
        self._is_load_over = False
        # The faults of a series get numbers that the schedule does not use.
        self._step_numbers = itertools.count(max((step.number for step in schedule), default=0) + 1)

        # The keys of these dicts are the numbers of steps.
        self._actual_steps: dict[int, list[Step]] = {}  # The steps that a scheduled fault became in this run.
        self._active_faults: dict[int, Step] = {}
        self._aims: dict[int, str] = {}  # The node at which one fault of a pair is aimed in this run.
        self._inject_errors: dict[int, str] = {}
        self._inject_evidence: dict[int, Evidence] = {}

        self.errors: list[str] = []  # A sentence for each inject or heal that failed.
        self.raised: list[Exception] = []  # The exceptions of these failures.
        # Whether a fault could not be healed, or must be the last one. No more faults are injected then.
        self.stuck = False
        self.awaits_write = False  # Whether a fault must stay until a write succeeds, even if the time is up.
        self.late_s = 0.0  # How far the run has fallen behind its schedule.
        self.left_out: list[int] = []  # The numbers of the steps that were skipped.
        self.next_to_restart: Sequence[str] = ()  # The nodes that background maintenance must visit first.

    @property
    def now(self) -> list[str]:
        return [step.label for step in self._active_faults.values()]

    @property
    def needs_quiet(self) -> bool:
        """Return whether background maintenance must wait.

        It waits once a fault is `stuck`. It also waits during a fault that is itself maintenance or an upgrade, or that
        may cost a node data.
        """
        faults = [self._nemesis(step.nemesis) for step in self._active_faults.values()]
        return (
            self.stuck
            or is_fragile(*faults)
            or any(fault.needs & {"maintenance", "versions"} for fault in faults)
        )

    @property
    def schedule(self) -> Schedule:
        """Return a schedule that repeats this run. Adaptive steps are replaced by the steps that really happened."""
        omitted_numbers = set(self._actual_steps)
        if self._has_series:
            omitted_numbers.update(self.left_out)
        unchanged_steps = [step for step in self._schedule if step.number not in omitted_numbers]
        if not self._actual_steps:
            return tuple(unchanged_steps)
        return in_order([*unchanged_steps, *itertools.chain(*self._actual_steps.values())])

    @property
    def facts(self) -> RunFacts:
        """Return what adaptive nemeses have learned."""
        facts: dict[str, Any] = {}
        for nemesis in self._adaptive.values():
            facts.update(nemesis.facts(self._cluster))
        return cast(RunFacts, facts)

    def _nemesis(self, name: str) -> Nemesis:
        return self._nemeses.get(name) or NEMESES[name]

    async def run(self) -> None:
        """Play the schedule. Each nemesis has its own timeline, so that its slow steps do not delay the others."""
        names = dict.fromkeys(step.word for step in self._schedule)
        start_s = now_s()
        for nemesis in self._adaptive.values():
            await nemesis.begin(self._cluster, self._tried)
        async with asyncio.TaskGroup() as group:
            for name in names:
                steps = [step for step in self._schedule if step.word == name]
                play = self._play_adaptive_steps if steps[0].nemesis in self._adaptive else self._play_steps
                group.create_task(play(steps, start_s))

    async def heal(self) -> None:
        """Heal every fault that is still active. If one heal fails, keep its error and heal the rest."""
        self._is_load_over = True
        for number in list(self._active_faults):
            step = self._active_faults[number]
            await self.act(replace(step, action="heal"))

    async def _play_steps(self, steps: Sequence[Step], start_s: float) -> None:
        """Execute the scheduled steps of one nemesis.

        A fault lasts as long as the schedule says, even if it begins late because the previous one ended late.
        A fault that could begin only after the time limit is left out.
        If a fault waits for a state that never comes, it counts as a fault without effect.
        """
        injected: dict[int, tuple[Step, float]] = {}  # {number: (inject step, when it was done)}
        # A schedule that has single adaptive faults and no series replays an earlier run. Such a replay takes as long
        # as it needs, so it skips no fault for lack of time.
        is_adaptive_replay = bool(self._adaptive) and not self._has_series
        has_deadline = not is_adaptive_replay
        for step in steps:
            if step.action == "inject":
                await self._sleep_until(start_s + step.at_s)
                is_too_late = has_deadline and now_s() >= start_s + self._time_limit_s + self.late_s
                if self.stuck or is_too_late:
                    self.left_out.append(step.number)
                    continue
                state_came = await self._wait_for_state(step, start_s)
                if not await self._wait_for_adaptive_fault(step):
                    self.left_out.append(step.number)
                    continue

                if self._has_series:
                    self._record_actual_times(step, steps, start_s)
                await self.act(step, "" if state_came else f"the state {step.when} did not come in time")
                await self._run_after_step()
                injected[step.number] = step, now_s()
            elif step.number in injected:
                inject_step, injected_s = injected.pop(step.number)
                heal_due_s = injected_s + step.at_s - inject_step.at_s
                await self._let_fault_last(max(0.0, heal_due_s - now_s()))
                await self._wait_for_state(step, start_s)
                await self.act(step)
                await self._run_after_step()

    async def _let_fault_last(self, length_s: float) -> None:
        """Wait from the injection of a scheduled fault until its heal."""
        await asyncio.sleep(length_s)

    def _record_actual_times(self, inject: Step, steps: Sequence[Step], start_s: float) -> None:
        """Record that a fault begins now, so that a replay keeps its order among the faults of a series."""
        delay_s = now_s() - start_s - inject.at_s
        self._actual_steps[inject.number] = [
            replace(step, at_s=round(step.at_s + delay_s, 3))
            for step in steps
            if step.number == inject.number
        ]

    async def _play_adaptive_steps(self, steps: Sequence[Step], start_s: float) -> None:
        """Run the steps of a nemesis that chooses its faults during the run.

        A step that stands for a series of faults keeps injecting until the time of its heal step. A single fault is
        never skipped for lack of time. If it begins late, all later steps are delayed too.
        """
        for inject, heal in pairs(steps):
            await self._sleep_until(start_s + inject.at_s)
            await self._wait_for_state(inject, start_s)
            if inject.target == SERIES:
                until_s = start_s + heal.at_s
                # Inject the faults of the series one by one, each after clients are served again, until time is up.
                for step in self._adaptive[inject.nemesis].series(self._cluster, inject):
                    if self.stuck or now_s() >= until_s:
                        break
                    if not await self._wait_until_served(until_s - now_s()):
                        break
                    numbered_step = replace(step, number=next(self._step_numbers), when="")
                    await self._run_adaptive_fault(numbered_step, heal, start_s, until_s)
            elif self.stuck:
                self.left_out.append(inject.number)
            else:
                await self._wait_until_served(SERVES_WITHIN_S)
                self.late_s = max(self.late_s, now_s() - start_s - inject.at_s)
                await self._run_adaptive_fault(inject, heal, start_s, math.inf)

    async def _run_adaptive_fault(self, step: Step, heal: Step, start_s: float, until_s: float) -> None:
        """Inject and heal one fault of an adaptive nemesis, and record the steps as they really happened.

        heal: the scheduled heal step of this fault, or of the series that the fault belongs to
        """
        nemesis = self._adaptive[step.nemesis]
        async with self._adaptive_lock:
            # Wait until no other active fault affects the nodes' processes.
            while any(map(self._hits_processes, self._active_faults.values())):
                await asyncio.sleep(POLL_S)
            at_s = round(now_s() - start_s, 3)
            if self.stuck:
                return
            # `approach` waits for the moment to inject the fault, and returns False if that moment never comes.
            if not await nemesis.approach(self._cluster, step, self._wait_until_served, until_s - now_s()):
                return

            # Only the injection shows what the fault really was, such as the point at which the node crashed.
            evidence = await self.act(step)
            actual_step, duration_s = nemesis.resolved(self._cluster, step, evidence)
            if heal.target != SERIES:  # A single fault keeps its scheduled times.
                at_s = step.at_s
                duration_s = heal.at_s - step.at_s
            self._active_faults[step.number] = actual_step
            actual_heal = replace(actual_step, at_s=round(at_s + duration_s, 6), action="heal")
            self._actual_steps.setdefault(heal.number, []).extend(
                [replace(actual_step, at_s=at_s), actual_heal]
            )

            await asyncio.sleep(duration_s)
            await self.act(actual_heal)
            if self._after_step is not None and not self.stuck:
                await self._after_step()

    async def _wait_for_adaptive_fault(self, step: Step) -> bool:
        """Delay a scheduled process fault until no adaptive fault is active. Return whether it may still begin."""
        if not (self._adaptive and self._hits_processes(step)):
            return True
        async with self._adaptive_lock:
            return not self.stuck

    async def _wait_until_served(self, within_s: float) -> bool:
        """Wait until clients are served. Return False after the timeout, or if the load has ended."""
        return not self._is_load_over and await serving(lambda: self._recorder.counts["ok"], within_s)

    def _keeps_quorum(self) -> bool:
        """Return whether a Raft must acknowledge writes under the one active fault."""
        effects = in_force(self._cluster)
        is_only_fault = len(self._active_faults) <= 1
        return is_only_fault and leaves_quorum(self._cluster.nodes, effects.silenced, effects.cut)

    async def _wait_for_write(
        self, share: float = 1.0, only_while: Callable[[], bool] = lambda: True
    ) -> None:
        """Wait until a write succeeds, or this share of `catch_up_s` and the host's lag have passed."""
        limit = in_force(self._cluster).limit
        assert limit, "a run sets its limit before its faults"
        is_over = limit.start(share)
        earlier_count = self._write_count()
        await until(
            lambda: self._write_count() > earlier_count or is_over() or not only_while(),
            math.inf,
            POLL_S,
            what="a write under the fault",
        )

    def _write_count(self) -> int:
        # A user's workload does not say which of its operations write.
        return self._recorder.writes or self._recorder.counts["ok"]

    def _hits_processes(self, step: Step) -> bool:
        """Return whether a fault may kill or pause processes. Every user-defined fault is assumed to do so."""
        return step.nemesis not in NEMESES or bool(NEMESES[step.nemesis].needs & _PROCESS_CAPABILITIES)

    async def _run_after_step(self) -> None:
        if self._after_step is not None and not self.stuck:
            deadline_s = self._step_deadline_s()
            await self._after_step()
            self._count_delay(deadline_s)

    def _step_deadline_s(self) -> float:
        """Return the deadline for a step that begins now, minus the schedule's delay so far."""
        return now_s() - self.late_s + self._done_within_s

    def _count_delay(self, deadline_s: float) -> None:
        """Update the schedule's delay after a step. If several nemeses are late at once, the slowest counts."""
        self.late_s = max(self.late_s, now_s() - deadline_s)

    async def _sleep_until(self, due_s: float) -> None:
        """Sleep until a scheduled time plus the schedule's delay, which may grow meanwhile."""
        while (left_s := due_s + self.late_s - now_s()) > _CLOCK_TICK_S:
            await asyncio.sleep(left_s)

    async def _wait_for_state(self, step: Step, start_s: float) -> bool:
        """Wait for the state that a step needs. Return whether the cluster reached it before the time limit."""
        left_s = start_s + self._time_limit_s + self.late_s - now_s()
        return not step.when or await reached(self._cluster, step.when, left_s)

    def _aimed_step(self, step: Step) -> Step:
        return replace(step, aim=self._aims[step.number]) if step.number in self._aims else step

    async def act(self, step: Step, hindered: str = "") -> Evidence:
        """Inject or heal one fault, record the step, and return the evidence.

        hindered: if not empty, skip the action and record the step as failed with this reason
        """
        nemesis = self._nemesis(step.nemesis)
        is_inject = step.action == "inject"
        description = {"step": step.number, "action": step.action, "target": step.target}
        if step.aim:
            description["aim"] = step.aim

        # The span of a fault is the time from its injection until its healing begins.
        if is_inject:
            self._active_faults[step.number] = step
        else:
            in_force(self._cluster).end_span(step.number)
        log.info("fault #%d: %s %s %s", step.number, step.action, step.nemesis, step.target)
        self._recorder.nemesis("invoke", step.nemesis, description)

        action: Callable[..., Any] = nemesis.inject if is_inject else nemesis.heal
        deadline_s = self._step_deadline_s()
        failure = None
        try:
            if hindered:
                raise TimeoutError(hindered)
            with waiting_for(f"fault #{step.number} ({step.nemesis}) to {step.action}"):
                evidence: Evidence = await action(self._cluster, self._aimed_step(step))
            if is_inject:
                self._inject_evidence[step.number] = evidence
        except Exception as error:
            failure = f"inject failed: {error}" if is_inject else f"{HEAL_FAILED}{error}"
            self.raised.append(error)
            evidence = self._record_failure(step, failure)
        finally:
            if not is_inject:
                self._active_faults.pop(step.number, None)

        if evidence.is_last:
            self.stuck = True
        if step.nemesis not in self._adaptive:
            self._count_delay(deadline_s)
        # Checkers take the heal's evidence as the final one, so it must also show that the injection had failed.
        if not is_inject and step.number in self._inject_errors:
            evidence = replace(evidence, took_effect=False, summary=self._inject_errors[step.number])

        log.info("fault #%d: %s", step.number, evidence.summary)
        outcome = {
            "nodes": list(evidence.nodes),
            "took_effect": evidence.took_effect,
            "summary": evidence.summary,
            "evidence": evidence.facts,
        }
        self._recorder.nemesis("info", step.nemesis, description | outcome, failure)
        return evidence

    def _record_failure(self, step: Step, failure: str) -> Evidence:
        """Record that a step has failed, and return the evidence for it."""
        self.errors.append(f"{step.nemesis} {step.target}: {failure}")
        if step.action == "inject":
            self._inject_errors[step.number] = failure
        else:
            self.stuck = True
            # The fault had its effect although it could not be healed.
            if inject_evidence := self._inject_evidence.get(step.number):
                return replace(inject_evidence, summary=f"{inject_evidence.summary}; {failure}")
        return Evidence(took_effect=False, nodes=(), summary=failure)


Harm = Injector  # its name in earlier releases
