"""Writes each of many keys once before the faults, since the load alone would reach few of them."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from random import Random

from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.user.clients.threads import sleep
from crosswind.harness.clients.load import PAUSE_S, Caller, Load
from crosswind.workloads.keyed import Keyed

# The load writes to all of so many keys by itself.
FEW_KEYS = 100


async def fill(load: Load, workload: Keyed, new_caller: Callable[[], Caller], within_s: float) -> RunFacts:
    """Write at full speed, and return how many keys were wanted and written in time."""
    waiting = deque(workload.keys.live)
    wanted = len(waiting)
    if wanted <= FEW_KEYS:
        return {}
    rng = Random(f"{load.plan.seed}/fill")
    deadline_s = time.monotonic() + within_s
    written: list[str] = []

    async def write() -> None:
        async with new_caller() as caller:
            while waiting and time.monotonic() < deadline_s:
                key = waiting.popleft()
                if (await caller.ask(*workload.write_of(key, rng))).type == "ok":
                    written.append(key)
                    continue
                if key in workload.keys:  # many attempts retire it
                    waiting.append(key)
                await sleep(PAUSE_S)

    await load.together(write() for _ in range(load.concurrency))
    return {"fill": {"wanted": wanted, "written": len(written)}}
