"""One fault at a time, on a real cluster whose clients are at work."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

from crosswind.harness.load import Load
from crosswind.harness.plan import Plan
from crosswind.harness.recorder import Recorder
from crosswind.nemesis import NEMESES
from crosswind.nemesis.nemesis import Evidence, Setting
from crosswind.nemesis.schedule import paced

LASTS_S = 0.5
TRIES = 3


async def suffer(cluster: Any, plan: Plan, name: str) -> Evidence:
    """Inject faults of one kind, and heal each, until one took effect, which is what a run demands; return the last
    one's evidence. plan: the load, and how slow the system is"""
    nemesis, subject = NEMESES[name], plan.subject
    on = cluster.workers if nemesis.on == "workers" else cluster.nodes
    steps = nemesis.plan(Random(1), Setting(on, 60, cluster.capabilities), 0)
    workload = subject.workload(plan.workload, None)
    stop = asyncio.Event()
    loading = asyncio.create_task(Load(plan, workload, cluster, Recorder()).run(stop))
    try:
        for step in paced([step for step in steps if step.action == "inject"][:TRIES], plan.pace):
            try:
                await nemesis.inject(cluster, step)
                await asyncio.sleep(LASTS_S)
            finally:
                evidence = await nemesis.heal(cluster, step)
            if evidence.took_effect:
                break
    finally:
        stop.set()
        await loading
    return evidence
