"""Translates the requests of proto/jobs.proto into log entries and reads, as requests.py does for the others."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import grpc
from google.protobuf.json_format import MessageToDict

from crosswind.system.orchestrator.control_plane.registry import Registry
from crosswind.system.orchestrator.control_plane.replica import Applied, Replica
from crosswind.system.orchestrator.control_plane.requests import (
    MAX_ID_BYTES,
    Proposal,
    Reading,
    Refusal,
    Requests,
)
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.jobs import limits, records
from crosswind.system.orchestrator.jobs.dispatcher import Dispatcher, JobSettings
from crosswind.system.orchestrator.jobs.placement import Worker
from crosswind.system.orchestrator.jobs.scheduler import Rejection
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.raft.log import EntryKind
from crosswind.system.orchestrator.rpc import MAX_MESSAGE_BYTES

# How soon a worker asks again while there is no job. It delays only a job's start.
IDLE_POLL_S = 0.25
# How often a worker reports its progress within the length of one lease. One report is enough to renew the lease.
REPORTS_PER_LEASE = 5
MAX_LISTED_JOBS = 1000

_WORKER_REQUESTS = (
    pb.TakeTaskRequest,
    pb.ReportProgressRequest,
    pb.FinishAttemptRequest,
    pb.FailAttemptRequest,
)
REJECTIONS = {
    Rejection.NO_SUCH_JOB: Refusal(
        grpc.StatusCode.NOT_FOUND, "no such job: it was never accepted, or it ended long ago and is forgotten"
    ),
    Rejection.ID_TAKEN: Refusal(
        grpc.StatusCode.INVALID_ARGUMENT, "a different job has this id already; choose another id"
    ),
    Rejection.FULL: Refusal(
        grpc.StatusCode.OUT_OF_RANGE,
        f"the scheduler is full: it holds at most {limits.MAX_ACTIVE_JOBS} unfinished jobs, and"
        f" {limits.MAX_JOBS} jobs with {limits.MAX_TASKS} tasks in all; wait, or cancel a job",
    ),
}
STILL_PENDING = Refusal(grpc.StatusCode.UNAVAILABLE, "an equal request is still being committed; ask again")
NEEDS_TLS = (
    "this cluster has no TLS, so it cannot tell who sends it code, and runs only built-in jobs;"
    " start it with TLS_DIR to submit a Python file"
)


class JobRequests(Requests):
    """Handles all requests to one node, those about jobs included. It also has the replica propose `expire`.

    now_s, wall_s: the node's monotonic clock and its wall clock
    """

    def __init__(
        self,
        cluster_id: str,
        node_id: str,
        boot: int,
        peers: Mapping[str, str],
        replica: Replica,
        registry: Registry,
        settings: JobSettings,
        now_s: Callable[[], float] = time.monotonic,
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        super().__init__(cluster_id, node_id, boot, peers, replica, registry)
        self._settings = settings
        self._now_s = now_s
        self._wall_s = wall_s
        self._dispatcher = Dispatcher(settings)
        # {(type, content) of a request: the lowest index that its entry can have}
        self._pending: dict[tuple[type, bytes], int] = {}
        # The term to which `_dispatcher` and `_pending` belong.
        self._term = 0
        replica.proposers.append(self.expire_command)

    def begin(self, request: Any) -> Any:
        if request.DESCRIPTOR.file is not pb.DESCRIPTOR:
            return super().begin(request)
        problem = self._problem(request) or self._job_problem(request)
        if problem is not None:
            return Refusal(grpc.StatusCode.INVALID_ARGUMENT, problem)
        is_from_worker = isinstance(request, _WORKER_REQUESTS)
        step = self._begin_for_worker(request) if is_from_worker else self._begin_for_client(request)
        would_enter_log = isinstance(step, Proposal) and self._replica.is_current
        if would_enter_log and not self._admit(request):
            return STILL_PENDING
        return step

    def _admit(self, request: Any) -> bool:
        """Note that a request enters the log, and return True. Return False if an equal one is not applied yet.

        Callers send a request again when it times out. If each copy became an entry, a slow log would get ever slower.
        """
        self._forget_earlier_terms()
        applied_index = self._replica.applied_index
        self._pending = {key: index for key, index in self._pending.items() if index > applied_index}
        key = type(request), request.SerializeToString(deterministic=True)
        if key in self._pending:
            return False
        self._pending[key] = self._replica.node.log.last_index + 1
        return True

    def _begin_for_client(self, request: Any) -> Any:
        match request:
            case pb.SubmitJobRequest():
                return self._submit(request.spec)
            case pb.GetJobRequest():
                return self.get(request)
            case pb.ListJobsRequest():
                return Reading(_list_jobs)
        return self._propose(cancel=pb.Command.Cancel(job_id=request.job_id))

    def _begin_for_worker(self, request: Any) -> Any:
        match request:
            case pb.TakeTaskRequest():
                return self._take_task(request.worker_id)
            case pb.ReportProgressRequest():
                return self._report_progress(request.attempt)
            case pb.FinishAttemptRequest():
                return self._propose(finish=pb.Command.Finish(attempt=request.attempt, result=request.result))
        failure = limits.shortened(request.failure)
        return self._propose(fail=pb.Command.Fail(attempt=request.attempt, failure=failure))

    def _submit(self, spec: pb.JobSpec) -> Proposal:
        settings = self._settings
        submit = pb.Command.Submit(
            spec=spec, store_cloud=settings.store_cloud, retention_ticks=settings.retention_ticks
        )
        return self._propose(submit=submit)

    def get(self, request: pb.GetJobRequest) -> Reading:
        """Read a job linearizably, because a deposed leader may know only an earlier state of it."""
        return Reading(partial(read_job, request))

    def expire_command(self) -> bytes | None:
        """Return the command that ends the attempts whose leases have run out, or None if there are none."""
        scheduler = self._replica.machine.scheduler
        if not scheduler.active:
            return None
        attempts = self._current_dispatcher().expired(scheduler, self._now_s())
        if not attempts:
            return None
        return self._propose(expire=pb.Command.Expire(attempts=attempts)).command

    def _job_problem(self, request: Any) -> str | None:
        """Return why a request about jobs is invalid, or None."""
        match request:
            case pb.SubmitJobRequest():
                if request.spec.program.key and not self._settings.accepts_code:
                    return NEEDS_TLS
                return limits.spec_problem(request.spec)
            case pb.CancelJobRequest():
                return _id_problem(request.job_id)
            case pb.FinishAttemptRequest():
                return _id_problem(request.attempt.job_id) or limits.result_problem(request.result)
            case pb.FailAttemptRequest():
                return _id_problem(request.attempt.job_id)
        return None

    def _take_task(self, worker_id: str) -> Proposal | pb.TakeTaskResponse | Refusal:
        """Propose to assign a task to a worker. If the worker can get no task now, tell it when to ask again."""
        if not self._replica.is_current:
            return self._redirect_worker()
        machine = self._replica.machine
        registration = machine.workers.get(worker_id)
        if registration is None:
            return pb.TakeTaskResponse(retry_after_s=IDLE_POLL_S)

        worker = Worker(worker_id, registration["cloud"])
        dispatcher = self._current_dispatcher()
        dispatcher.hear(worker, self._now_s())
        dispatcher.note_log(self._replica.applied_index, self._replica.node.log.last_index, self._now_s())
        if dispatcher.is_log_behind(self._now_s()):
            return pb.TakeTaskResponse(retry_after_s=self._settings.poll_s)

        candidates = dispatcher.candidates(machine.scheduler, worker, self._now_s(), self._now_ms())
        if not candidates:
            return pb.TakeTaskResponse(
                retry_after_s=self._settings.poll_s if machine.scheduler.active else IDLE_POLL_S
            )
        return self._propose(
            assign=pb.Command.Assign(candidates=candidates, worker_id=worker.id, cloud=worker.cloud)
        )

    def _report_progress(self, attempt_id: pb.AttemptId) -> pb.AttemptResponse | Reading | Refusal:
        """Renew the lease of an attempt if it is still running, and answer with the attempt's state."""
        if not self._replica.is_current:
            return self._redirect_worker()
        found = self._replica.machine.scheduler.find(attempt_id)
        if found is None:
            # This node may have been replaced without knowing it, and the new leader may have started the attempt.
            # So the answer that the attempt is unknown must come from a linearizable read.
            return Reading(
                lambda machine, _: pb.AttemptResponse(state=machine.scheduler.state_of(attempt_id))
            )

        _, _, attempt = found
        dispatcher = self._current_dispatcher()
        dispatcher.hear(Worker(attempt.worker_id, attempt.cloud), self._now_s())
        if attempt.state == pb.ATTEMPT_RUNNING:
            dispatcher.renew(attempt_id, self._now_s())
        return pb.AttemptResponse(state=attempt.state)

    def _redirect_worker(self) -> Refusal:
        """Name the leader. A new leader names none until it has applied all earlier entries."""
        leader_id = self._replica.status().leader_id
        return self.redirect(None if leader_id == self._node_id else leader_id)

    def _response(self, request: Any, applied: Applied) -> Any:
        if request.DESCRIPTOR.file is not pb.DESCRIPTOR:
            return super()._response(request, applied)
        answer = applied.result["answer"]
        if isinstance(answer, Rejection):
            return REJECTIONS[answer]
        if not isinstance(request, pb.TakeTaskRequest):
            return answer
        if answer is None:  # other workers have taken all candidates
            return pb.TakeTaskResponse(retry_after_s=self._settings.poll_s)
        response = pb.TakeTaskResponse(assignment=answer)
        response.assignment.report_interval_s = self._settings.lease_s / REPORTS_PER_LEASE
        return response

    def _current_dispatcher(self) -> Dispatcher:
        self._forget_earlier_terms()
        return self._dispatcher

    def _forget_earlier_terms(self) -> None:
        term = self._replica.node.current_term
        if term != self._term:
            self._term = term
            self._dispatcher = Dispatcher(self._settings)
            self._pending = {}

    def _propose(self, **kind: Any) -> Proposal:
        command = MessageToDict(pb.Command(at_ms=self._now_ms(), **kind), preserving_proto_field_name=True)
        entry = json.dumps({"op": "job", "command": command}, separators=(",", ":"), ensure_ascii=False)
        return Proposal(EntryKind.COMMAND, entry.encode())

    def _now_ms(self) -> int:
        return max(int(self._wall_s() * 1000), 1)  # in the records, 0 means "not yet"


def _id_problem(job_id: str) -> str | None:
    if len(job_id.encode()) > MAX_ID_BYTES:
        return f"the job's id is longer than {MAX_ID_BYTES} bytes, so no job has it"
    return None


def read_job(
    request: pb.GetJobRequest, machine: StateMachine, _applied_index: int
) -> pb.JobResponse | Refusal:
    job = machine.scheduler.jobs.get(request.job_id)
    if job is None:
        return REJECTIONS[Rejection.NO_SUCH_JOB]
    response = pb.JobResponse(job=records.public_view(job, with_tasks=request.with_tasks))
    if response.ByteSize() > MAX_MESSAGE_BYTES:
        # Thousands of attempts have failed. The job must stay readable, so each task keeps only its last error.
        for task in response.job.tasks:
            failed_attempts = records.attempts_in(task, pb.ATTEMPT_FAILED)
            for attempt in failed_attempts[:-1]:
                attempt.error = "(left out)"
    return response


def _list_jobs(machine: StateMachine, _applied_index: int) -> pb.ListJobsResponse:
    jobs = list(machine.scheduler.jobs.values())
    response = pb.ListJobsResponse(omitted=max(len(jobs) - MAX_LISTED_JOBS, 0))
    for job in jobs[-MAX_LISTED_JOBS:]:
        view = records.public_view(job)
        view.ClearField("output")
        if view.HasField("failure"):
            view.failure.CopyFrom(pb.Failure(message=job.failure.message))
        response.jobs.append(view)
    return response
