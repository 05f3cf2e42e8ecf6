"""Clients of the two services in proto/jobs.proto. They find the leader by themselves."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, ClassVar

from crosswind.system.orchestrator.attempt import (
    AttemptRefusedError,
    AttemptUnresolvedError,
    Conversation,
    NodeRotation,
)
from crosswind.system.orchestrator.client import Refused, Unresolved
from crosswind.system.orchestrator.jobs.limits import shortened
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.pb import jobs_pb2_grpc
from crosswind.system.orchestrator.tls import Tls, connect

__all__ = ["JobClient", "NoSuchJob", "Refused", "Rejected", "Unresolved", "WorkClient"]


class Rejected(Refused):
    """The cluster has answered, and will not do what was asked. The message says why."""


class NoSuchJob(Rejected):
    """The leader does not know the job: it was never accepted, or it is forgotten."""


class _LeaderClient:
    """Sends each request to one node after another, until the leader answers. Calls may run at the same time.

    All requests are safe to send twice. A call that gets no answer within `timeout_s` raises Refused if it certainly
    had no effect, and Unresolved otherwise.

    addresses:         {node id: "host:port"}. If the ids are not known, any distinct names will do
    attempt_timeout_s: how long to wait for one node
    converse:          creates the connection to a node from its name and address; by default over gRPC
    """

    _stub: ClassVar[type[Any]]

    def __init__(
        self,
        addresses: Mapping[str, str],
        *,
        cluster_id: str,
        tls: Tls | None = None,
        timeout_s: float = 10.0,
        attempt_timeout_s: float = 1.0,
        converse: Callable[[str, str], Conversation] | None = None,
    ) -> None:
        if not addresses:
            raise ValueError("expected the address of at least one node")

        def over_grpc(node: str, address: str) -> Conversation:
            return Conversation(node, partial(connect, address, "control-plane", tls), type(self)._stub)

        converse = converse or over_grpc
        self._conversations = {node: converse(node, address) for node, address in addresses.items()}
        self._cluster_id = cluster_id
        self._timeout_s = timeout_s
        self._attempt_timeout_s = attempt_timeout_s
        # The node that answered last, or else the one to ask next.
        self.node = next(iter(addresses))

    async def close(self) -> None:
        for conversation in self._conversations.values():
            await conversation.close()

    async def _call(self, method: str, request: Any, *, is_read: bool = False) -> Any:
        """Return the leader's response. Raises Rejected, Refused or Unresolved."""
        request.cluster_id = self._cluster_id
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + self._timeout_s
        rotation = NodeRotation(tuple(self._conversations), self.node)
        may_have_had_effect = False
        while True:
            node = rotation.node
            leader = ""
            try:
                response = await self._conversations[node].ask(method, request, self._attempt_timeout_s)
            except AttemptUnresolvedError as error:
                may_have_had_effect = not is_read
                problem = str(error)
            except AttemptRefusedError as error:
                if error.permanent:
                    raise _final_error(error, node, may_have_had_effect) from None
                leader = error.leader
                problem = str(error)
            else:
                self.node = node
                return response

            self.node = rotation.after(leader)
            if now_s() >= deadline_s:
                failure = Unresolved if may_have_had_effect else Refused
                raise failure(f"no leader answered within {self._timeout_s:g} s; last: {problem}", node)
            await rotation.turn(leader)


def _final_error(error: AttemptRefusedError, node: str, may_have_had_effect: bool) -> Exception:
    """Return the exception for a refusal that every node would repeat."""
    if error.is_not_found:
        return NoSuchJob(error.details, node)
    if may_have_had_effect:
        # An earlier copy of the request got no answer. That copy may still arrive and be accepted, if the reason for
        # this refusal no longer holds by then.
        return Unresolved(error.details, node)
    return Rejected(error.details, node)


class JobClient(_LeaderClient):
    """Submits, reads and cancels jobs. With TLS it needs the client's certificate."""

    _stub = jobs_pb2_grpc.JobServiceStub

    async def submit(self, spec: pb.JobSpec) -> pb.Job:
        """Submit a job. The same spec again returns the same job."""
        response: pb.JobResponse = await self._call("SubmitJob", pb.SubmitJobRequest(spec=spec))
        return response.job

    async def get(self, job_id: str, *, with_tasks: bool = False) -> pb.Job:
        """Return a job, with its splits, tasks and attempts if `with_tasks`. Raises NoSuchJob."""
        request = pb.GetJobRequest(job_id=job_id, with_tasks=with_tasks)
        response: pb.JobResponse = await self._call("GetJob", request, is_read=True)
        return response.job

    async def list(self) -> pb.ListJobsResponse:
        response: pb.ListJobsResponse = await self._call("ListJobs", pb.ListJobsRequest(), is_read=True)
        return response

    async def cancel(self, job_id: str) -> pb.Job:
        """Cancel a job, and return it. Its state shows whether it was too late. Raises NoSuchJob."""
        response: pb.JobResponse = await self._call("CancelJob", pb.CancelJobRequest(job_id=job_id))
        return response.job


class WorkClient(_LeaderClient):
    """Takes tasks, and reports on their attempts. With TLS it needs a worker's certificate."""

    _stub = jobs_pb2_grpc.WorkServiceStub

    async def take(self, worker_id: str) -> pb.TakeTaskResponse:
        """Ask for one task. If an assignment is lost on its way, its lease runs out."""
        response: pb.TakeTaskResponse = await self._call("TakeTask", pb.TakeTaskRequest(worker_id=worker_id))
        return response

    async def report_progress(self, attempt: pb.AttemptId) -> pb.AttemptState:
        """Renew an attempt's lease. Unless the result is ATTEMPT_RUNNING, the worker ends the attempt."""
        request = pb.ReportProgressRequest(attempt=attempt)
        response: pb.AttemptResponse = await self._call("ReportProgress", request, is_read=True)
        return response.state

    async def finish(self, attempt: pb.AttemptId, result: pb.Result) -> pb.AttemptState:
        """Report an attempt's result. It counts if the returned state is ATTEMPT_FINISHED."""
        request = pb.FinishAttemptRequest(attempt=attempt, result=result)
        response: pb.AttemptResponse = await self._call("FinishAttempt", request)
        return response.state

    async def fail(self, attempt: pb.AttemptId, failure: pb.Failure) -> pb.AttemptState:
        request = pb.FailAttemptRequest(attempt=attempt, failure=shortened(failure))
        response: pb.AttemptResponse = await self._call("FailAttempt", request)
        return response.state
