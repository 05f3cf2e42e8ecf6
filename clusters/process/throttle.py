"""Limits nodes to a small share of the CPU by stopping and resuming them many times a second. Does not need root."""

from __future__ import annotations

import asyncio
import signal
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from crosswind.clusters.machine.process_tree import POLL_S, STILL, Tree, process_state, send, stopping
from crosswind.clusters.process.processes import Processes

if TYPE_CHECKING:
    from crosswind._records import ThrottleReport, ThrottleReports

# A node runs for SLICE_S at a time. If the host is late in stopping the node, the following stop is longer to make up
# for that, but at most LONGEST_STOP_S.
SLICE_S = 0.005
LONGEST_STOP_S = 0.5
# `slow_down` returns when the node has run FIRST_SLICES slices, or at the latest after FIRST_S.
FIRST_SLICES = 2
FIRST_S = 2.0


@dataclass
class _Throttle:
    """The CPU throttle of one node. Its counters leave out the time in which the node was paused or down."""

    share: float
    slices: int = 0
    ran_s: float = 0.0
    stood_s: float = 0.0
    task: asyncio.Future[None] | None = None

    def facts(self) -> ThrottleReport:
        return {
            "slices": self.slices,
            "ran_ms": round(self.ran_s * 1e3),
            "stood_ms": round(self.stood_s * 1e3),
        }


class Throttles:
    """The CPU throttles of a supervisor's nodes. A node stays slow when it is started again."""

    def __init__(self, processes: Processes) -> None:
        self._processes = processes
        self._throttles: dict[str, _Throttle] = {}

    async def slow_down(self, name: str, share: float) -> ThrottleReports:
        """Let a node run for this share of the time."""
        await self.speed_up(name)
        throttle = _Throttle(share)
        self._throttles[name] = throttle
        throttle.task = asyncio.ensure_future(self._run_in_slices(name, throttle))
        deadline_s = time.monotonic() + FIRST_S
        while throttle.slices < FIRST_SLICES and time.monotonic() < deadline_s:
            await asyncio.sleep(SLICE_S)
        return {name: throttle.facts()}

    async def speed_up(self, name: str) -> ThrottleReports:
        """End a node's throttle, and return its counters as `slow_down` does. A paused node stays paused."""
        throttle = self._throttles.pop(name, None)
        if throttle is not None and throttle.task is not None:
            throttle.task.cancel()
            await asyncio.wait([throttle.task])
        if not self._processes.is_paused(name):
            await self._processes.resume([name])
        return {name: throttle.facts()} if throttle else {}

    def still_slow(self) -> list[str]:
        return [f"{name} is slow" for name in self._throttles]

    async def _run_in_slices(self, name: str, throttle: _Throttle) -> None:
        """Let a node run for a slice, and stop it for as long as its share demands. Repeat that until cancelled."""
        while True:
            began_at_s = time.monotonic()
            if not self._tree(name):  # the node is paused or down
                await asyncio.sleep(10 * POLL_S)
                continue

            await asyncio.sleep(SLICE_S)
            stopped_at_s = await self._stop(name)
            ran_s = stopped_at_s - began_at_s
            # Keep the node stopped until its running time is only the fraction `share` of this whole round.
            due_stop_s = ran_s * (1 - throttle.share) / throttle.share
            await asyncio.sleep(min(due_stop_s, LONGEST_STOP_S))

            tree = self._tree(name)
            if not tree:
                continue
            stood_s = time.monotonic() - stopped_at_s
            # The stop counts as evidence only if the node really stood still. It may have run on, because another
            # fault has resumed it, or because a process of another user ignores our signals. Then the time counts
            # as running time.
            has_stood_still = all(process_state(pid) in STILL for pid in tree)
            if has_stood_still:
                throttle.slices += 1
                throttle.ran_s += ran_s
                throttle.stood_s += stood_s
            else:
                throttle.ran_s += ran_s + stood_s
            send(reversed(tree), signal.SIGCONT)

    async def _stop(self, name: str) -> float:
        """Stop all processes of a node, and return the time at which the last of them got its signal."""
        signalled_s: dict[int, float] = {}

        def stop(pids: list[int], number: signal.Signals) -> None:
            send(pids, number)
            signalled_s.update({pid: time.monotonic() for pid in pids if pid not in signalled_s})

        for wait_s in stopping(lambda: self._tree(name), stop):
            await asyncio.sleep(wait_s)
        return max(signalled_s.values(), default=time.monotonic())

    def _tree(self, name: str) -> Tree:
        return self._processes.pids(name) if self._processes.is_free(name) else {}
