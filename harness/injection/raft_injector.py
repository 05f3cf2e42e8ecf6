"""Injects a schedule into a user's Raft, and goes beyond it if its faults would otherwise decide nothing.

Random faults are short, and their delays know nothing of the system's timers. If no client is served under them, the
run is vacuous, whether the Raft is stuck or only slow. Two additions tell these apart:

    an outage of a minority   stays until a write succeeds, or until the checker `availability` can prove a stall
    latency                   is followed by ever shorter delays, until clients are served under one

A Raft that serves under its faults gets exactly the schedule.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from crosswind.checkers.raft.liveness.writes import MAX_PAUSE_SHARE
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.injector import Injector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Cluster
from crosswind.nemesis.bursts import CALM_AT_END_S, FAILOVER_S
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.network.latency import Latency

# A shorter delay cannot be told from the noise of a busy host, so it would have no proof.
_MIN_DELAY_MS = 10


class RaftInjector(Injector):
    """The injector of a class with `raft`.

    is_drawn:        whether the seed gave the schedule. A stored one gets no more delays, since it has those of its run
    has_equal_nodes: whether all nodes are replicas. If not, the clients may need the one that is out, such as a gateway
    """

    def __init__(
        self,
        schedule: Sequence[Step],
        cluster: Cluster,
        recorder: Recorder,
        plan: Plan,
        *,
        done_within_s: float,
        after_step: Callable[[], Awaitable[None]],
        is_drawn: bool,
        has_equal_nodes: bool,
    ) -> None:
        super().__init__(
            schedule,
            cluster,
            recorder,
            plan.length_s,
            done_within_s=done_within_s,
            known=plan.faults(),
            after_step=after_step,
            tried=plan.tried,
        )
        self._failover_s = plan.pace * FAILOVER_S / 2
        self._may_add_delays = is_drawn and {step.nemesis for step in schedule} == {Latency.name}
        self._may_hold = has_equal_nodes
        self._has_served_under_fault = False

    async def run(self) -> None:
        started_s = now_s()
        await super().run()
        if self._may_add_delays and not self._has_served_under_fault:
            await self._add_shorter_delays(started_s)

    async def _let_fault_last(self, length_s: float) -> None:
        # Only the second half counts, since an operation that was under way may still succeed in the first.
        await asyncio.sleep(length_s / 2)
        earlier_successes = self._recorder.counts["ok"]
        earlier_writes = self._write_count()
        await asyncio.sleep(length_s / 2)
        self._has_served_under_fault |= self._recorder.counts["ok"] > earlier_successes

        # A fault that is shorter than a failover is meant to end in the middle of an election.
        had_time = length_s >= self._failover_s
        if self._may_hold and had_time and self._write_count() == earlier_writes:
            await self._hold_outage()

    async def _hold_outage(self) -> None:
        """Keep an outage of a minority until a write succeeds, and postpone the rest of the schedule by as long."""
        started_s = now_s()
        earlier_writes = self._write_count()
        self.awaits_write = True
        try:
            # The checker counts from the first write under the fault, which a client that hangs begins late.
            await self._wait_for_write(1 + MAX_PAUSE_SHARE, only_while=self._is_minority_out)
        finally:
            self.awaits_write = False
        self.late_s += now_s() - started_s
        # One stall proves the bug, and each further one would cost the whole limit again.
        if self._write_count() == earlier_writes and self._is_minority_out():
            self._may_hold = False

    def _is_minority_out(self) -> bool:
        effects = in_force(self._cluster)
        nodes = set(self._cluster.nodes)
        is_any_out = bool(effects.silenced) or any(nodes.issuperset(link) for link in effects.cut)
        return is_any_out and self._keeps_quorum()

    async def _add_shorter_delays(self, started_s: float) -> None:
        """Halve the schedule's shortest delay, and inject it, until clients are served under it."""
        step = min(self._schedule, key=lambda step: step.options["extra_ms"])
        length_s = 2 * self._failover_s
        while not (self._has_served_under_fault or self.stuck):
            halved = {name: step.options[name] // 2 for name in ("extra_ms", "jitter_ms")}
            if halved["extra_ms"] < _MIN_DELAY_MS or not await self._wait_until_served(2 * length_s):
                break
            step = replace(
                step,
                number=next(self._step_numbers),
                at_s=round(now_s() - started_s - self.late_s, 3),
                action="inject",
                options={**step.options, **halved},
            )
            heal = replace(step, at_s=round(step.at_s + length_s, 3), action="heal")
            self._actual_steps[step.number] = [step, heal]

            await self.act(step)
            await self._let_fault_last(length_s)
            await self.act(heal)
        await asyncio.sleep(CALM_AT_END_S)
