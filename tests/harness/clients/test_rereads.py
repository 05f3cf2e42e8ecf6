"""Reads that wait at a paused node show a leader that answers before it learns of the failover."""

import asyncio
from pathlib import Path
from random import Random

import pytest

import crosswind
from crosswind.checkers.history import History
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.verdict import Validity
from crosswind.harness.clients import rereads
from crosswind.harness.clients.roll_call import RollCall
from crosswind.nemesis.in_force import in_force
from crosswind.reports.stored.record import load
from crosswind.workloads import WORKLOADS
from tests.clusters.user.test_client_threads import Rig
from tests.systems.stores.described import Quorum


class Cluster:
    pass


@pytest.mark.parametrize("is_stale", [True, False])
def test_a_read_of_the_newest_write_waits_at_the_paused_node(is_stale, monkeypatch):
    monkeypatch.setattr(rereads, "POLL_S", 0.001)
    values = {}
    copy = {}
    asked = asyncio.Queue()
    resumed = asyncio.Event()
    workload = WORKLOADS["register"](without={"cas"})
    cluster = Cluster()

    async def write(_, key, value):
        values[key] = value

    async def read(_, key):
        asked.put_nowait(key)
        if in_force(cluster).silenced:
            await resumed.wait()
            return (copy if is_stale else values).get(key)
        return values.get(key)

    async def run():
        work = rig.load
        stop = asyncio.Event()
        (old, new, *_) = workload.keys.live
        reader = rereads.Rereads(work, workload, RollCall(work, "ab", "ab", 1, None), cluster)
        async with asyncio.timeout(60), asyncio.TaskGroup() as group, work.caller("a") as caller:
            await caller.ask(*workload.write_of(old, Random(1)))
            group.create_task(reader.at_pauses("b", stop))
            assert await asked.get() == old  # it opens the connection
            copy.update(values)
            in_force(cluster).silence(["b"], "paused")
            await caller.ask(*workload.write_of(new, Random(1)))
            assert await asked.get() == new
            in_force(cluster).hear(["b"], "paused")
            resumed.set()
            stop.set()

    rig = Rig(workload, write=write, read=read)
    asyncio.run(run())
    assert [op.node for op in rig.recorder.ops if (op.f, op.type) == ("read", "ok")] == ["b", "b"]
    assert linearizability(History(rig.recorder.ops)).valid is (Validity.NO if is_stale else Validity.YES)


@pytest.mark.parametrize("name", ["register", "append", "txn", "rw-register"])
def test_each_workload_knows_the_key_of_its_write(name):
    workload = WORKLOADS[name]()
    key = workload.keys.live[-1]
    assert workload.key_of(workload.recorded(workload.write_of(key, Random(1))[1])) == key


@pytest.mark.slow
def test_a_run_with_pauses_has_such_reads(tmp_path, monkeypatch):
    """Neither of two clients is pinned, so only the spare ones ask for a certain node."""
    monkeypatch.chdir(tmp_path)
    crosswind.run(
        Quorum, "register", "pause:node-1", concurrency=2, time_limit_s=8, seed=1, network="proxies"
    )
    run = load(Path("reports/runs/latest").resolve())
    pauses = [(it.injected_ns, it.heal_ns) for it in run.history.faults()]
    asked = [op for op in run.history.ops if (op.type, op.f, op.node) == ("invoke", "read", "node-1")]
    assert any(since < op.time_ns < until for op in asked for since, until in pauses)
