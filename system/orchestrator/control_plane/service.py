"""The control plane's gRPC services (proto/orchestrator.proto, proto/worker.proto, proto/jobs.proto)."""

from __future__ import annotations

from typing import Any

import grpc

from crosswind.system.orchestrator.control_plane.driver import Driver
from crosswind.system.orchestrator.control_plane.requests import Proposal, Reading, Refusal, Requests
from crosswind.system.orchestrator.pb.jobs_pb2_grpc import JobServiceServicer, WorkServiceServicer
from crosswind.system.orchestrator.pb.orchestrator_pb2_grpc import OrchestratorServiceServicer
from crosswind.system.orchestrator.pb.worker_pb2_grpc import WorkerRegistryServiceServicer


class Service(
    OrchestratorServiceServicer, WorkerRegistryServiceServicer, JobServiceServicer, WorkServiceServicer
):
    """Implements the gRPC services. All methods share one handler, since `requests` tells requests apart by type."""

    def __init__(self, requests: Requests, driver: Driver) -> None:
        self._requests = requests
        self._driver = driver

    async def serve(self, request: Any, context: grpc.aio.ServicerContext[Any, Any]) -> Any:
        """Answer one gRPC call."""
        answer = self._requests.begin(request)
        match answer:
            case Proposal(kind, command):
                answer = self._requests.finish(request, await self._driver.submit(kind, command))
            case Reading(query):
                answer = self._requests.finish(request, await self._driver.read(query))
        if isinstance(answer, Refusal):
            await context.abort(answer.code, answer.details, answer.metadata)
        return answer

    OpenSession = Append = Put = CompareAndSet = Read = Status = RegisterWorker = Heartbeat = serve
    SubmitJob = GetJob = ListJobs = CancelJob = serve
    TakeTask = ReportProgress = FinishAttempt = FailAttempt = serve
