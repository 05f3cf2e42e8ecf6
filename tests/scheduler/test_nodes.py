"""Jobs on real nodes. The tests play the workers."""

from __future__ import annotations

import asyncio
import json

import pytest

from crosswind.system.orchestrator.jobs.client import JobClient, NoSuchJob, Rejected, WorkClient
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.pb import worker_pb2
from crosswind.system.orchestrator.tls import connect
from crosswind.system.orchestrator.worker.config import AddressBook
from crosswind.system.orchestrator.worker.registry import NoLeader, Registry
from tests.control_plane.nodes import CLUSTER, Nodes, create_certificates, wait_for_async
from tests.control_plane.test_tls import identity
from tests.scheduler.test_scheduler import result_of, spec

pytestmark = pytest.mark.slow

CODE = pb.Program(key="count.py", sha256="0" * 64)


def clients(nodes, client_tls=None):
    options = {"cluster_id": CLUSTER, "timeout_s": 60.0, "attempt_timeout_s": 5.0}
    return JobClient(nodes.grpc, tls=client_tls, **options), WorkClient(nodes.grpc, **options)


async def submit_one(nodes):
    jobs, _ = clients(nodes)
    job = await jobs.submit(spec())
    await jobs.close()
    return job


async def register(nodes):
    registry = Registry(AddressBook(tuple(nodes.grpc.values())))
    request = worker_pb2.RegisterWorkerRequest(cluster_id=CLUSTER, worker_id="w", address="w:1", cloud="gcp")

    async def attempt():
        try:
            return await registry.find_leader(lambda stub: stub.RegisterWorker(request, timeout=5))
        except NoLeader:
            return None

    await wait_for_async(attempt, "a registration")
    await registry.close()


async def take(work):
    async def attempt():
        response = await work.take("w")
        return response.assignment if response.HasField("assignment") else None

    return await wait_for_async(attempt, "an assignment")


async def work_until_done(jobs, work):
    while (await jobs.get("j")).state != pb.JOB_SUCCEEDED:
        assignment = await take(work)
        await work.finish(assignment.attempt, result_of(assignment))


def test_a_job_outlives_its_worker_its_leader_and_a_restart_of_all_nodes(tmp_path):
    async def body(nodes):
        jobs, work = clients(nodes)
        await jobs.submit(spec(splits=1, reducers=1))
        await register(nodes)
        abandoned = await take(work)
        nodes.kill(work.node)
        dead = work.node

        second = await take(work)  # the next leader has let the first attempt expire
        assert second.attempt.number > abandoned.attempt.number
        assert await work.report_progress(abandoned.attempt) == pb.ATTEMPT_EXPIRED
        await work.finish(second.attempt, result_of(second))

        for name in nodes.names:
            if name != dead:
                nodes.kill(name)
        for name in nodes.names:
            nodes.start(name)
        assert await work.finish(abandoned.attempt, result_of(abandoned)) == pb.ATTEMPT_EXPIRED
        await work_until_done(jobs, work)
        assert [job.spec.id for job in (await jobs.list()).jobs] == ["j"]
        _, metrics = nodes.get(jobs.node, "/metrics")
        assert json.loads(nodes.get(jobs.node, "/jobs")[1])["jobs"][0]["state"] == "succeeded"
        await jobs.close()
        await work.close()
        return metrics

    with Nodes(tmp_path, 3, env={"JOB_LEASE_S": "1", "RAFT_SNAPSHOT_ENTRIES": "3"}) as nodes:
        metrics = asyncio.run(body(nodes))
    assert "job_cross_cloud_bytes_total 330.0" in metrics
    assert 'job_phase_duration_seconds_count{phase="reduce"} 1.0' in metrics


def test_a_cluster_without_tls_accepts_only_built_in_jobs(tmp_path):
    async def body(nodes):
        jobs, _ = clients(nodes)
        with pytest.raises(Rejected, match="TLS_DIR"):
            await jobs.submit(spec(program=CODE))
        with pytest.raises(NoSuchJob):
            await jobs.get("j")
        assert (await jobs.submit(spec())).state == pb.JOB_PENDING
        assert (await jobs.cancel("j")).state == pb.JOB_CANCELLED
        await jobs.close()

    with Nodes(tmp_path, 1) as nodes:
        asyncio.run(body(nodes))


def test_only_clients_submit_and_only_workers_take_and_finish(tmp_path):
    certificates = create_certificates(tmp_path / "tls")
    calls = {
        "JobService/SubmitJob": pb.SubmitJobRequest(cluster_id=CLUSTER, spec=spec(program=CODE)),
        "WorkService/TakeTask": pb.TakeTaskRequest(cluster_id=CLUSTER, worker_id="w"),
        "WorkService/FinishAttempt": pb.FinishAttemptRequest(cluster_id=CLUSTER),
    }

    async def outcomes(address, role):
        codes = []
        async with connect(address, "control-plane", identity(certificates, role)) as channel:
            for name, request in calls.items():
                method = channel.unary_unary(f"/crosswind.jobs.v1.{name}")
                call = method(request.SerializeToString(), timeout=30, wait_for_ready=True)
                codes.append((await call.code()).name)
        return codes

    denied = "PERMISSION_DENIED"
    with Nodes(tmp_path, 1, env={"TLS_DIR": str(certificates)}) as nodes:
        address = nodes.grpc[nodes.leader()]
        assert asyncio.run(outcomes(address, "client")) == ["OK", denied, denied]
        assert asyncio.run(outcomes(address, "worker")) == [denied, "OK", "OK"]
        assert asyncio.run(outcomes(address, "control-plane")) == [denied] * 3
