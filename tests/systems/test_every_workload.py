"""Every workload: on a service that keeps its promises, on the same one with bugs, and on real systems.

All workloads of a system share one cluster, at the same time: each has data of its own.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import pytest

from crosswind._polling import until
from crosswind.checkers import CHECKERS
from crosswind.checkers.history import History
from crosswind.checkers.judging import judge
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.harness.adapters.system import subject
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.workloads import WORKLOADS, lock
from tests.required import lacking

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")

SERVICE = str(Path(__file__).with_name("service.py"))
ALL = [name for name, workload in WORKLOADS.items() if not workload.needs]


async def carried_out(plans: Sequence[Plan], folder: Path, length_s: float) -> dict[str, History]:
    """Return the history of each plan's workload, without faults."""
    system = subject(plans[0].system)
    cluster: Any = system.cluster(plans[0], folder)

    async def one(plan: Plan) -> History:
        recorder = Recorder()
        stop = asyncio.Event()
        load = Load(plan, system.workload(plan.workload, None), cluster, recorder)
        await load.rehearse(10)
        # On a busy machine, the time alone may give too few operations for a bug to show.
        enough = recorder.counts.total() + plan.least_rate * length_s
        loading = asyncio.create_task(load.run(stop))
        await asyncio.sleep(length_s)
        await until(
            lambda: recorder.counts.total() >= enough or loading.done(), 30, 0.02, what="enough operations"
        )
        stop.set()
        await loading
        wanted, answered = await load.final_reads(10)
        assert answered == wanted
        return History(ops=recorder.ops)

    try:
        await cluster.start()
        histories = await asyncio.gather(*map(one, plans))
    finally:
        await cluster.stop()
    return {plan.workload: history for plan, history in zip(plans, histories, strict=True)}


def verdicts(
    system: str, names: Collection[str], folder: Path, length_s: float, nodes: int = 3
) -> dict[str, Validity]:
    network = "proxies"  # the cluster runs in this process
    plans = [
        Plan(name, ("none",), 1, rate=40, concurrency=4, nodes=nodes, system=system, network=network)
        for name in names
    ]
    histories = asyncio.run(carried_out(plans, folder, length_s))
    return {name: verdict(name, history).valid for name, history in histories.items()}


def verdict(name: str, history: History) -> Verdict:
    model = WORKLOADS[name].model
    return judge(history, model) if model else CHECKERS["linearizability"](history)


@pytest.mark.slow
def test_each_workload_tells_a_right_service_from_a_wrong_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lock, "STILL_S", 0.0)
    for service, expected in ((SERVICE, Validity.YES), (f"{SERVICE}:Buggy", Validity.NO)):
        found = verdicts(service, ALL, tmp_path / expected.value, 1.0, nodes=1)
        assert found == dict.fromkeys(ALL, expected)


@pytest.mark.systems
@pytest.mark.parametrize(
    ("system", "names"),
    [
        ("etcd", [name for name in ALL if name not in ("rw-register", "phantom", "log", "jobs")]),
        ("redis", [name for name in ALL if name not in ("rw-register", "phantom", "watch", "log", "jobs")]),
        ("nats", ("set", "unique-ids", "watch")),
        ("pysyncobj", ("append", "register")),
    ],
)
def test_real_systems_keep_their_promises_without_faults(
    system: str, names: Collection[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All but one: their locks end after two seconds, also for a holder that stands still."""
    monkeypatch.setattr(lock, "STILL_EVERY", 1)
    try:
        found = verdicts(system, names, tmp_path, 5.0 if "lock" in names else 1.0)
    except PlanError as missing:
        lacking(system, system, missing)
    assert found == {name: Validity.NO if name == "lock" else Validity.YES for name in names}
