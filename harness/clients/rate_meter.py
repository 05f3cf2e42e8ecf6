"""Measures the rate that a load reaches, and what limits it."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from crosswind.checkers.run_facts import Rate
from crosswind.harness.clients.auto_rate import AutoRate
from crosswind.harness.clients.history_file import Entry
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.defaults import AUTO_RATE, RATE
from crosswind.harness.planning.plan import Plan
from crosswind.system.error_texts import NO_CONNECTION

REACHED = 0.9  # A load that gets this share of the requested rate has reached it.
BUSY_PROCESS = 0.7  # A share of one core, which is all that Python code in one process can use.
BUSY_MACHINE = 0.9  # A share of all cores.
COMPETES = 0.1  # A share of one core. A harness that uses less is hardly slowed by a busy machine.
SAMPLE_EVERY_S = 0.25


class _Usage(NamedTuple):
    """The readings of the clock and the CPU counters, or the differences between two such readings."""

    wall_s: float = 0.0
    harness_cpu_s: float = 0.0
    clients_cpu_s: float = 0.0
    idle_ticks: float = 0.0
    all_ticks: float = 0.0


class RateMeter:
    """Measures how the clients spend their time.

    An operation is fault-free if no fault has been active since the last success in the same client slot.

    clients_cpu_s: returns the mean CPU time of the client processes, if there are any
    """

    def __init__(self, plan: Plan, recorder: Recorder, clients_cpu_s: Callable[[], float] = float) -> None:
        self._plan = plan
        self._recorder = recorder
        self._clients_cpu_s = clients_cpu_s
        # The time from one operation of a client to its next, at the requested rate.
        self._interval_ns = 1e9 * plan.concurrency / plan.least_rate
        self._began_ns = recorder.now_ns()
        self._ended_ns = self._began_ns
        self._operations = 0

        # For each slot: when it last completed an operation, and the recorder's `fault_steps` at its last success.
        self._last_completion_ns = [self._began_ns] * plan.concurrency
        self._fault_steps = [0] * plan.concurrency

        # These are sums over the fault-free operations.
        self._fault_free_operations = 0
        self._fault_free_ns = 0.0  # All the time of their slots, including the pauses.
        self._harness_ns = 0.0  # The time for drawing and recording them.
        self._call_ns = 0.0  # The time in the client's calls.
        self._overrun_ns = 0.0  # The time by which calls exceeded the interval.
        self._unanswered_ns = 0.0  # The part of the overrun in which clients got no answer or no connection.

        self._fault_free_usage = _Usage()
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
        # `recorder.fault_steps` grows whenever a fault is injected or healed. Each slot remembers the value from its
        # last success without an active fault. If the value is still the same, no fault has disturbed this operation.
        is_fault_free = self._fault_steps[slot] == recorder.fault_steps
        if is_fault_free:
            call_ns = ended_ns - invocation.time_ns
            self._fault_free_operations += 1
            self._fault_free_ns += ended_ns - self._last_completion_ns[slot]
            self._harness_ns += invocation.time_ns - woke_ns
            self._call_ns += call_ns
            overrun_ns = max(0.0, call_ns + pause_s * 1e9 - self._interval_ns)
            self._overrun_ns += overrun_ns
            if completion.type == "info" or (completion.error or "").startswith(NO_CONNECTION):
                self._unanswered_ns += overrun_ns
        elif completion.type == "ok" and not recorder.faults:
            self._fault_steps[slot] = recorder.fault_steps
        self._last_completion_ns[slot] = ended_ns

    async def watch(self, stopped: asyncio.Future[Any]) -> None:
        """Sample the use of the CPU, and adjust an automatic rate, until the load is stopped."""
        async with asyncio.TaskGroup() as group:
            if self._plan.rate == AUTO_RATE:
                group.create_task(self._auto.follow(stopped))
            await self._sample(stopped)

    async def _sample(self, stopped: asyncio.Future[Any]) -> None:
        """Add up the CPU usage of those intervals in which most operations were fault-free."""
        before = self._usage()
        while not stopped.done():
            operations_before = self._operations
            fault_free_before = self._fault_free_operations
            await asyncio.wait((stopped,), timeout=SAMPLE_EVERY_S)
            after = self._usage()

            operations = self._operations - operations_before
            fault_free_operations = self._fault_free_operations - fault_free_before
            had_faults = self._recorder.fault_steps > 0
            if not had_faults or fault_free_operations > operations / 2:
                readings = zip(self._fault_free_usage, before, after, strict=True)
                self._fault_free_usage = _Usage(*(total + end - start for total, start, end in readings))
            before = after
        self._ended_ns = self._recorder.now_ns()

    def facts(self) -> Rate:
        """Return the requested and reached rates, what limited them, and how busy the processes and the machine were.

        The `_busy` values are shares from 0 to 1. They and the latency cover only the time between faults.
        """
        plan = self._plan
        usage = self._fault_free_usage
        wall_s = usage.wall_s or 1
        # Take the larger of two measures: the harness' CPU time, and the time in which it prepared operations.
        harness_busy = max(usage.harness_cpu_s / wall_s, self._harness_ns / 1e9 / self._fault_free_s)
        clients_busy = usage.clients_cpu_s / wall_s
        machine_busy = 1 - usage.idle_ticks / usage.all_ticks if usage.all_ticks else 0.0
        return {
            "asked": plan.least_rate,
            "is_default": plan.rate in (RATE, AUTO_RATE),
            "reached": round(self._operations / self._length_s, 1),
            "between_faults": round(self._fault_free_operations / self._fault_free_s, 1),
            "limit": self._bottleneck(harness_busy, clients_busy, machine_busy),
            "concurrency": plan.concurrency,
            "latency_ms": round(self._call_ns / max(1, self._fault_free_operations) / 1e6, 3),
            "harness_busy": round(min(1.0, harness_busy), 2),
            "clients_busy": round(min(1.0, clients_busy), 2),
            "machine_busy": round(machine_busy, 2),
        }

    def _bottleneck(self, harness_busy: float, clients_busy: float, machine_busy: float) -> str | None:
        """Return what kept the load below the requested rate, or None if it reached that rate.

        harness_busy and clients_busy are shares of one core. machine_busy is a share of all cores.
        """
        rate = self._plan.least_rate
        had_faults = self._recorder.fault_steps > 0

        slack = self._plan.concurrency  # Each client may be one operation short by chance.
        if self._operations + slack >= REACHED * rate * self._length_s:
            return None
        if had_faults and self._fault_free_operations + slack >= REACHED * rate * self._fault_free_s:
            return "faults"

        busiest_process = max(harness_busy, clients_busy)
        if busiest_process >= BUSY_PROCESS:
            return "harness" if harness_busy >= clients_busy else "client-processes"

        # No process is at its limit. The clients have lost the time by which their operations took longer than the
        # requested rate allows. Slow calls are the cause if they explain at least half of that time.
        lost_ns = self._fault_free_ns - self._fault_free_operations * self._interval_ns
        calls_are_slow = self._overrun_ns >= lost_ns / 2

        # A full machine is to blame if our processes compete for its CPU, or if there is no other explanation.
        competes_for_cpu = busiest_process >= COMPETES
        full_machine_explains_it = machine_busy >= BUSY_MACHINE and (competes_for_cpu or not calls_are_slow)
        if self._lacks_idle_cores(harness_busy, machine_busy) or full_machine_explains_it:
            return "machine"
        if calls_are_slow:
            return self._cause_of_slow_calls()
        return "harness"

    def _cause_of_slow_calls(self) -> str:
        """Return "faults", "unanswered" or "system", for a load that was limited by the time in its calls."""
        rate = self._plan.least_rate
        had_faults = self._recorder.fault_steps > 0
        missing_operations = rate * self._length_s - self._operations
        missing_between_faults = rate * self._fault_free_s - self._fault_free_operations
        if had_faults and missing_between_faults < missing_operations / 2:
            return "faults"
        return "unanswered" if self._unanswered_ns > self._overrun_ns / 2 else "system"

    def _lacks_idle_cores(self, harness_busy: float, machine_busy: float) -> bool:
        """Return whether the harness uses clearly more CPU than the machine has left.

        Pinned threads wait for their core even while another is idle, so the machine need not be full to slow them.
        """
        if self._fault_free_usage.all_ticks <= 0:
            return False
        idle_cores = (1 - machine_busy) * len(os.sched_getaffinity(0))
        return harness_busy > idle_cores + COMPETES

    @property
    def _length_s(self) -> float:
        return max(1, self._ended_ns - self._began_ns) / 1e9

    @property
    def _fault_free_s(self) -> float:
        """Return the mean fault-free time of a client slot."""
        return max(1.0, self._fault_free_ns) / 1e9 / self._plan.concurrency

    def _usage(self) -> _Usage:
        return _Usage(time.monotonic(), time.process_time(), self._clients_cpu_s(), *_cpu_ticks())


def _cpu_ticks() -> tuple[int, int]:
    """Return the idle ticks and all ticks of the cores that this process may use; zeros without Linux's /proc."""
    try:
        lines = Path("/proc/stat").read_bytes().splitlines()
    except OSError:
        return 0, 0

    our_cores = tuple(b"cpu%d " % core for core in os.sched_getaffinity(0))
    idle_ticks = 0
    all_ticks = 0
    for line in lines:
        if line.startswith(our_cores):
            # The columns after the core's name are user, nice, system, idle, iowait, irq, softirq and steal.
            ticks = [int(column) for column in line.split()[1:9]]
            idle, iowait = ticks[3:5]
            idle_ticks += idle + iowait
            all_ticks += sum(ticks)
    return idle_ticks, all_ticks
