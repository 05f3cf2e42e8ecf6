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

# Up to this many keys, the load itself writes to all of them.
FEW_KEYS = 100


async def fill(load: Load, workload: Keyed, new_caller: Callable[[], Caller], within_s: float) -> RunFacts:
    """Write each live key once, at full speed. Return how many keys were wanted, and how many were written in time.

    If there are only few keys, the load reaches them by itself. Nothing is written then, and the result is empty.
    """
    unwritten_keys = deque(workload.keys.live)
    key_count = len(unwritten_keys)
    if key_count <= FEW_KEYS:
        return {}

    rng = Random(f"{load.plan.seed}/fill")
    deadline_s = time.monotonic() + within_s
    written_keys: list[str] = []

    async def write() -> None:
        async with new_caller() as caller:
            while unwritten_keys and time.monotonic() < deadline_s:
                key = unwritten_keys.popleft()
                answer = await caller.ask(*workload.write_of(key, rng))
                if answer.type == "ok":
                    written_keys.append(key)
                    continue
                if key in workload.keys:  # The workload retires a key after many attempts.
                    unwritten_keys.append(key)
                await sleep(PAUSE_S)

    await load.together(write() for _ in range(load.concurrency))
    return {"fill": {"wanted": key_count, "written": len(written_keys)}}
