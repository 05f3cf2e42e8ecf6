"""One fault at a time, on a real cluster whose clients are at work."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from random import Random
from typing import Any

from crosswind.checkers.history import History
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.injection.injector import Injector
from crosswind.harness.planning.plan import Plan
from crosswind.nemesis import NEMESES
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Adaptive, Evidence, Setting
from crosswind.nemesis.schedule import paced

LASTS_S = 0.5
TRIES = 3


async def suffer(cluster: Any, plan: Plan, name: str) -> Evidence:
    """Inject faults of one kind, and heal each, until one took effect, which is what a run demands; return the last
    one's evidence. plan: the load, and how slow the system is"""
    nemesis = NEMESES[name]
    subject = plan.subject
    on = cluster.workers if nemesis.on == "workers" else cluster.nodes
    steps = nemesis.plan(Random(1), Setting(on, 60, cluster.capabilities), 0)
    workload = subject.workload(plan.workload, None)
    stop = asyncio.Event()
    recorder = Recorder()
    in_force(cluster).succeeded = lambda: recorder.counts["ok"]
    loading = asyncio.create_task(Load(plan, workload, cluster, recorder).run(stop))
    try:
        if isinstance(nemesis, Adaptive):
            single = [
                replace(step, target=nemesis.targets[1], at_s=at * LASTS_S) for at, step in enumerate(steps)
            ]
            await Injector(single, cluster, recorder, 60).run()
            (fault,) = History(ops=recorder.ops).faults()
            return Evidence(fault.took_effect, fault.nodes, fault.summary, fault.evidence)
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
