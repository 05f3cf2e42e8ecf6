"""Measures the rate that a load reaches, and what limits it."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from crosswind.harness.clients.auto_rate import AutoRate
from crosswind.harness.clients.history_file import Entry
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.defaults import AUTO_RATE, RATE
from crosswind.harness.planning.plan import Plan

REACHED = 0.9  # of the rate asked for
BUSY_PROCESS = 0.7  # of one core, which is all that Python code in one process can use
BUSY_MACHINE = 0.9  # of all cores
COMPETES = 0.1  # of one core: a harness that uses less is hardly slowed by a busy machine
SAMPLE_EVERY_S = 0.25


class RateMeter:
    """Measures how the clients spend their time.

    An operation is fault-free ("calm") if no fault has been active since the last success in the same client slot.

    clients_cpu_s: returns the mean CPU time of the client processes, if there are any
    """

    def __init__(self, plan: Plan, recorder: Recorder, clients_cpu_s: Callable[[], float] = float) -> None:
        self._plan = plan
        self._recorder = recorder
        self._clients_cpu_s = clients_cpu_s
        self._interval_ns = 1e9 * plan.concurrency / plan.least_rate
        self._began_ns = self._ended_ns = recorder.now_ns()
        self._last_ns = [self._began_ns] * plan.concurrency
        self._fault_steps = [0] * plan.concurrency  # the recorder's count when each slot last succeeded
        self._operations = self._calm = 0
        # Sums over calm operations: all time, drawing and recording, calls, and calls beyond the interval.
        self._all_ns = self._own_ns = self._call_ns = self._overrun_ns = 0.0
        self._unanswered_ns = 0.0  # the part of the overrun in which clients got no answer or no connection
        self._used = [0.0] * 5  # sums of `_usage` while no fault was active
        self._auto = AutoRate(recorder, plan.least_rate)

    @property
    def rate(self) -> float:
        """Return how many operations a second the clients are to invoke right now."""
        return self._auto.rate if self._plan.rate == AUTO_RATE else self._plan.least_rate

    def note(self, slot: int, woke_ns: int, invocation: Entry, completion: Entry, pause_s: float) -> None:
        """Count a completed operation.

        woke_ns: when the client began to generate it. pause_s: how long the client backs off after this answer
        """
        recorder = self._recorder
        ended_ns = completion.time_ns
        self._operations += 1
        if self._fault_steps[slot] == recorder.fault_steps:
            call_ns = ended_ns - invocation.time_ns
            self._calm += 1
            self._all_ns += ended_ns - self._last_ns[slot]
            self._own_ns += invocation.time_ns - woke_ns
            self._call_ns += call_ns
            overrun_ns = max(0.0, call_ns + pause_s * 1e9 - self._interval_ns)
            self._overrun_ns += overrun_ns
            if completion.type == "info" or (completion.error or "").startswith("no connection"):
                self._unanswered_ns += overrun_ns
        elif completion.type == "ok" and not recorder.faults:
            self._fault_steps[slot] = recorder.fault_steps
        self._last_ns[slot] = ended_ns

    async def watch(self, stopped: asyncio.Future[Any]) -> None:
        """Sample the use of the CPU, and adjust an automatic rate, until the load is stopped."""
        async with asyncio.TaskGroup() as group:
            if self._plan.rate == AUTO_RATE:
                group.create_task(self._auto.follow(stopped))
            await self._sample(stopped)

    async def _sample(self, stopped: asyncio.Future[Any]) -> None:
        before = self._usage()
        while not stopped.done():
            operations = self._operations
            calm = self._calm
            await asyncio.wait((stopped,), timeout=SAMPLE_EVERY_S)
            after = self._usage()
            if not self._recorder.fault_steps or 2 * (self._calm - calm) > self._operations - operations:
                self._used = [used + b - a for used, a, b in zip(self._used, before, after, strict=True)]
            before = after
        self._ended_ns = self._recorder.now_ns()

    def facts(self) -> dict[str, Any]:
        """Return the measurements, as reports/terminal/rate.py describes them."""
        plan = self._plan
        length_s = max(1, self._ended_ns - self._began_ns) / 1e9
        calm_s = max(1.0, self._all_ns) / 1e9 / plan.concurrency
        wall_s, cpu_s, clients_s, idle, ticks = self._used
        harness = max(cpu_s / (wall_s or 1), self._own_ns / 1e9 / calm_s)
        clients = clients_s / (wall_s or 1)
        machine = 1 - idle / ticks if ticks else 0.0
        calls_explain = 2 * self._overrun_ns >= self._all_ns - self._calm * self._interval_ns
        # Pinned threads wait for their core even while another is idle, so the machine need not be full.
        crowded = ticks > 0 and harness > (1 - machine) * len(os.sched_getaffinity(0)) + COMPETES
        # Each client may be one operation short by chance.
        if self._operations + plan.concurrency >= REACHED * plan.least_rate * length_s:
            limit = None
        elif (
            self._recorder.fault_steps and self._calm + plan.concurrency >= REACHED * plan.least_rate * calm_s
        ):
            limit = "faults"
        elif max(harness, clients) >= BUSY_PROCESS:
            limit = "harness" if harness >= clients else "client-processes"
        elif crowded or (
            machine >= BUSY_MACHINE and (max(harness, clients) >= COMPETES or not calls_explain)
        ):
            limit = "machine"
        elif not calls_explain:
            limit = "harness"
        elif 2 * (plan.least_rate * calm_s - self._calm) < plan.least_rate * length_s - self._operations and (
            self._recorder.fault_steps
        ):  # most of the missing operations were due during faults
            limit = "faults"
        else:
            limit = "unanswered" if 2 * self._unanswered_ns > self._overrun_ns else "system"
        return {
            "asked": plan.least_rate,
            "is_default": plan.rate in (RATE, AUTO_RATE),
            "reached": round(self._operations / length_s, 1),
            "between_faults": round(self._calm / calm_s, 1),
            "limit": limit,
            "concurrency": plan.concurrency,
            "latency_ms": round(self._call_ns / max(1, self._calm) / 1e6, 3),
            "harness_busy": round(min(1.0, harness), 2),
            "clients_busy": round(min(1.0, clients), 2),
            "machine_busy": round(machine, 2),
        }

    def _usage(self) -> tuple[float, ...]:
        return time.monotonic(), time.process_time(), self._clients_cpu_s(), *_ticks()


def _ticks() -> tuple[int, int]:
    """Return the idle ticks and all ticks of the cores that this process may use; zeros without Linux's /proc."""
    try:
        lines = Path("/proc/stat").read_bytes().splitlines()
    except OSError:
        return 0, 0
    ours = tuple(b"cpu%d " % core for core in os.sched_getaffinity(0))
    cores = [[int(word) for word in line.split()[1:9]] for line in lines if line.startswith(ours)]
    return sum(core[3] + core[4] for core in cores), sum(map(sum, cores))
