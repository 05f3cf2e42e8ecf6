"""Injects a schedule's faults into a cluster, records each step, and always heals the faults at the end."""

from __future__ import annotations

import asyncio
import itertools
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, cast

from crosswind._log import log, waiting_for
from crosswind.checkers.run_facts import RunFacts
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.protocols import Cluster
from crosswind.nemesis import NEMESES
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import SERIES, Adaptive, Evidence, Nemesis, Step
from crosswind.nemesis.pairs import is_fragile
from crosswind.nemesis.schedule import Schedule, in_order
from crosswind.nemesis.states import POLL_S, reached, serving

# A fault that takes longer to begin or to end keeps the rest of the schedule waiting: starting three nodes takes
# about a second, but many on a busy host.
DONE_WITHIN_S = 1.0
# In less than this the clock may not move, and a sleep would not end.
_CLOCK_TICK_S = 1e-6
# A single step of an adaptive nemesis waits so long for the system to serve, and then goes ahead.
SERVES_WITHIN_S = 20.0
# Faults that need one of these never overlap with an adaptive one: both would end and start the same processes.
_OF_PROCESSES = frozenset({"kill", "pause", "clock", "members", "throttle"})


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
        self._known = known
        self._after_step = after_step
        self._done_within_s = done_within_s
        self._schedule = schedule
        self._time_limit_s = time_limit_s
        self._cluster = cluster
        self._recorder = recorder
        in_force(cluster).now_ns = recorder.now_ns
        if math.isfinite(time_limit_s):  # otherwise it serves a scripted test, which has no load
            in_force(cluster).succeeded = lambda: recorder.counts["ok"]
        self._tried = tried
        self._adaptive: dict[str, Adaptive] = {
            name: nemesis
            for name in dict.fromkeys(step.nemesis for step in schedule)
            if isinstance(nemesis := self._nemesis(name), Adaptive)
        }
        self._numbers = itertools.count(max((step.number for step in schedule), default=0) + 1)
        self._happened: dict[int, list[Step]] = {}  # {number of a step: the steps that it became}
        self._has_series = any(step.target == SERIES for step in schedule)
        self._is_over = False  # the load has ended
        self._turn = asyncio.Lock()  # held during an adaptive fault
        self._open: dict[int, Step] = {}
        self._aims: dict[
            int, str
        ] = {}  # {number of a half of a pair: the node that it is aimed at in this run}
        self._failed: dict[int, str] = {}  # {step's number: why its inject failed}
        self._injected: dict[int, Evidence] = {}
        # What went wrong, in words; whether a fault could not be healed, so that no more are injected; and the
        # numbers of the steps that were left out.
        self.errors: list[str] = []
        self.raised: list[Exception] = []  # by the faults' inject and heal
        self.stuck = False
        self.late_s = 0.0
        self.left_out: list[int] = []
        self.next_to_restart: Sequence[str] = ()  # the nodes that background maintenance is to visit first

    @property
    def now(self) -> list[str]:
        return [step.label for step in self._open.values()]

    @property
    def needs_quiet(self) -> bool:
        """Return whether maintenance must wait, since another action runs, or a node may lack its data."""
        faults = [self._nemesis(step.nemesis) for step in self._open.values()]
        return (
            self.stuck
            or is_fragile(*faults)
            or any(fault.needs & {"maintenance", "versions"} for fault in faults)
        )

    @property
    def schedule(self) -> Schedule:
        """Return a schedule that repeats this run. Adaptive steps are replaced by the steps that really happened."""
        gone = {*self._happened, *(self.left_out if self._has_series else ())}
        kept = [step for step in self._schedule if step.number not in gone]
        return (
            in_order([*kept, *itertools.chain(*self._happened.values())]) if self._happened else tuple(kept)
        )

    @property
    def facts(self) -> RunFacts:
        """Return what adaptive nemeses have learned."""
        each = (one.facts(self._cluster) for one in self._adaptive.values())
        return cast(RunFacts, {key: fact for facts in each for key, fact in facts.items()})

    def _nemesis(self, name: str) -> Nemesis:
        return self._known.get(name) or NEMESES[name]

    async def run(self) -> None:
        """Play the schedule. Each nemesis has its own timeline, so that its slow steps do not delay the others."""
        names = dict.fromkeys(step.word for step in self._schedule)
        began = now_s()
        for nemesis in self._adaptive.values():
            await nemesis.begin(self._cluster, self._tried)
        async with asyncio.TaskGroup() as group:
            for name in names:
                steps = [step for step in self._schedule if step.word == name]
                play = self._adapt if steps[0].nemesis in self._adaptive else self._play
                group.create_task(play(steps, began))

    async def heal(self) -> None:
        """Heal every fault that is still active. If one heal fails, keep its error and heal the rest."""
        self._is_over = True
        for number in list(self._open):
            step = self._open[number]
            await self.act(replace(step, action="heal"))

    async def _play(self, steps: Sequence[Step], began: float) -> None:
        """Execute the scheduled steps of one nemesis.

        A fault lasts as long as the schedule says, even if it begins late because the previous one ended late.
        A fault that could begin only after the time limit is left out.
        If a fault waits for a state that never comes, it counts as a fault without effect.
        """
        injected: dict[int, tuple[Step, float]] = {}
        may_drop = (
            self._has_series or not self._adaptive
        )  # a replay of adaptive steps takes as long as it needs
        for step in steps:
            if step.action == "inject":
                await self._sleep_until(began + step.at_s)
                if self.stuck or (may_drop and now_s() >= began + self._time_limit_s + self.late_s):
                    self.left_out.append(step.number)
                    continue
                came = await self._wait_for_state(step, began)
                if not await self._gets_turn(step):
                    self.left_out.append(step.number)
                    continue
                if self._has_series:  # a replay must keep the order of all faults
                    later_s = now_s() - began - step.at_s
                    pair = [one for one in steps if one.number == step.number]
                    self._happened[step.number] = [
                        replace(one, at_s=round(one.at_s + later_s, 3)) for one in pair
                    ]
                await self.act(step, "" if came else f"the state {step.when} did not come in time")
                await self._operate()
                injected[step.number] = step, now_s()
            elif step.number in injected:
                begun, since = injected.pop(step.number)
                await asyncio.sleep(max(0.0, since + step.at_s - begun.at_s - now_s()))
                await self._wait_for_state(step, began)
                await self.act(step)
                await self._operate()

    async def _adapt(self, steps: Sequence[Step], began: float) -> None:
        """Run the steps of a nemesis that chooses its faults during the run.

        A step that stands for a series of faults keeps injecting until the time of its heal step. A single fault is
        never skipped for lack of time. If it begins late, all later steps are delayed too.
        """
        for inject, heal in pairs(steps):
            await self._sleep_until(began + inject.at_s)
            await self._wait_for_state(inject, began)
            if inject.target == SERIES:
                until_s = began + heal.at_s
                for step in self._adaptive[inject.nemesis].series(self._cluster, inject):
                    if self.stuck or now_s() >= until_s or not await self._serves(until_s - now_s()):
                        break
                    await self._resolve(
                        replace(step, number=next(self._numbers), when=""), heal, began, until_s
                    )
            elif self.stuck:
                self.left_out.append(inject.number)
            else:
                await self._serves(SERVES_WITHIN_S)
                self.late_s = max(self.late_s, now_s() - began - inject.at_s)
                await self._resolve(inject, heal, began, math.inf)

    async def _resolve(self, step: Step, heal: Step, began: float, until_s: float) -> None:
        """Inject and heal one fault of an adaptive nemesis, and record the steps as they really happened.

        heal: the scheduled heal step of this fault, or of the series that the fault belongs to
        """
        nemesis = self._adaptive[step.nemesis]
        async with self._turn:
            while any(map(self._hits_processes, self._open.values())):
                await asyncio.sleep(POLL_S)
            at_s = round(now_s() - began, 3)
            if self.stuck or not await nemesis.approach(self._cluster, step, self._serves, until_s - now_s()):
                return
            done, lasts_s = nemesis.resolved(self._cluster, step, await self.act(step))
            if heal.target != SERIES:
                at_s = step.at_s
                lasts_s = heal.at_s - step.at_s
            self._open[step.number] = done
            healing = replace(done, at_s=round(at_s + lasts_s, 6), action="heal")
            self._happened.setdefault(heal.number, []).extend([replace(done, at_s=at_s), healing])
            await asyncio.sleep(lasts_s)
            await self.act(healing)
            if self._after_step is not None and not self.stuck:
                await self._after_step()

    async def _gets_turn(self, step: Step) -> bool:
        """Delay a scheduled process fault until no adaptive fault is active. Return whether it may still begin."""
        if not (self._adaptive and self._hits_processes(step)):
            return True
        async with self._turn:
            return not self.stuck

    async def _serves(self, within_s: float) -> bool:
        return not self._is_over and await serving(lambda: self._recorder.counts["ok"], within_s)

    def _hits_processes(self, step: Step) -> bool:
        """Return whether a fault may kill or pause processes. Every user-defined fault is assumed to do so."""
        return step.nemesis not in NEMESES or bool(NEMESES[step.nemesis].needs & _OF_PROCESSES)

    async def _operate(self) -> None:
        if self._after_step is not None and not self.stuck:
            due = self._due()
            await self._after_step()
            self._count_delay(due)

    def _due(self) -> float:
        """Return the deadline for a step that begins now, minus the schedule's delay so far."""
        return now_s() - self.late_s + self._done_within_s

    def _count_delay(self, due: float) -> None:
        """Update the schedule's delay after a step. If several nemeses are late at once, the slowest counts."""
        self.late_s = max(self.late_s, now_s() - due)

    async def _sleep_until(self, due: float) -> None:
        while (left_s := due + self.late_s - now_s()) > _CLOCK_TICK_S:
            await asyncio.sleep(left_s)

    async def _wait_for_state(self, step: Step, began: float) -> bool:
        """Wait for the state that a step needs. Return whether the cluster reached it before the time limit."""
        left_s = began + self._time_limit_s + self.late_s - now_s()
        return not step.when or await reached(self._cluster, step.when, left_s)

    def _aimed_step(self, step: Step) -> Step:
        return replace(step, aim=self._aims[step.number]) if step.number in self._aims else step

    async def act(self, step: Step, hindered: str = "") -> Evidence:
        """Inject or heal one fault, record the step, and return the evidence.

        hindered: if not empty, skip the action and record the step as failed with this reason
        """
        nemesis = self._nemesis(step.nemesis)
        act: Callable[..., Any] = nemesis.inject if step.action == "inject" else nemesis.heal
        said = {"step": step.number, "action": step.action, "target": step.target}
        said |= {"aim": step.aim} if step.aim else {}
        if step.action == "inject":
            self._open[step.number] = step
        else:
            in_force(self._cluster).end_span(step.number)
        log.info("fault #%d: %s %s %s", step.number, step.action, step.nemesis, step.target)
        self._recorder.nemesis("invoke", step.nemesis, said)
        due = self._due()
        failed = None
        try:
            if hindered:
                raise TimeoutError(hindered)
            with waiting_for(f"fault #{step.number} ({step.nemesis}) to {step.action}"):
                evidence: Evidence = await act(self._cluster, self._aimed_step(step))
            if step.action == "inject":
                self._injected[step.number] = evidence
        except Exception as error:
            failed = f"{step.action} failed: {error}"
            self.errors.append(f"{step.nemesis} {step.target}: {failed}")
            self.raised.append(error)
            evidence = Evidence(took_effect=False, nodes=(), summary=failed)
            if step.action == "inject":
                self._failed[step.number] = failed
            else:
                self.stuck = True
                if begun := self._injected.get(step.number):  # it took effect nevertheless
                    evidence = replace(begun, summary=f"{begun.summary}; {failed}")
        finally:
            if step.action == "heal":
                self._open.pop(step.number, None)
        self.stuck |= evidence.is_last
        if step.nemesis not in self._adaptive:
            self._count_delay(due)
        if step.action == "heal" and step.number in self._failed:  # the heal's evidence is the final one
            evidence = replace(evidence, took_effect=False, summary=self._failed[step.number])
        log.info("fault #%d: %s", step.number, evidence.summary)
        self._recorder.nemesis(
            "info",
            step.nemesis,
            said
            | {
                "nodes": list(evidence.nodes),
                "took_effect": evidence.took_effect,
                "summary": evidence.summary,
                "evidence": evidence.facts,
            },
            failed,
        )
        return evidence


Harm = Injector  # its name in earlier releases
