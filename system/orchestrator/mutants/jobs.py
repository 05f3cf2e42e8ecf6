"""Bugs of the job scheduler and of its workers. The workload `jobs` finds them."""

from __future__ import annotations

from typing import IO, Any

from crosswind.system.orchestrator.control_plane.job_requests import JobRequests, read_job
from crosswind.system.orchestrator.control_plane.requests import Proposal
from crosswind.system.orchestrator.jobs import limits, records
from crosswind.system.orchestrator.jobs.dispatcher import Dispatcher, running_attempts
from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.mapreduce.attempt import Attempt
from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, before
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

SCHEDULER = "crosswind.system.orchestrator.jobs.scheduler:Scheduler"
DISPATCHER = "crosswind.system.orchestrator.jobs.dispatcher:Dispatcher"
REQUESTS = "crosswind.system.orchestrator.control_plane.job_requests:JobRequests"
ATTEMPT = "crosswind.system.orchestrator.mapreduce.attempt:Attempt"
_submit = before(SCHEDULER, "submit")
_finish = before(SCHEDULER, "finish")
_restore_job = before(SCHEDULER, "restore_job")
_expired = before(DISPATCHER, "expired")
_begin_for_client = before(REQUESTS, "_begin_for_client")


def _finish_as_if_running(self: Scheduler, finish: pb.Command.Finish, at_ms: int, *states: int) -> None:
    """Accept a result also from an attempt in one of these states, as long as its job has not ended."""
    found = self.find(finish.attempt)
    if found is not None and finish.attempt.job_id in self.active:
        _, _, attempt = found
        if attempt.state in states:
            attempt.state = pb.ATTEMPT_RUNNING
    _finish(self, finish, at_ms)


def _accept_lost_attempts(self: Scheduler, finish: pb.Command.Finish, at_ms: int) -> None:
    _finish_as_if_running(self, finish, at_ms, pb.ATTEMPT_EXPIRED, pb.ATTEMPT_CANCELLED)


def _count_each_report(self: Scheduler, finish: pb.Command.Finish, at_ms: int) -> None:
    _finish_as_if_running(self, finish, at_ms, pb.ATTEMPT_FINISHED)


def _report_then_upload(self: Attempt, key: str, content: IO[bytes], result: pb.Result) -> None:
    self.report(result)
    self.upload(key, content)


def _list_the_bucket(self: Attempt) -> list[pb.Part]:
    """Read the partition from each object under a map task's prefix, whichever attempt wrote it."""
    parts = []
    for part in self.assignment.inputs:
        task_prefix, _, _ = part.key.partition("/attempt-")
        for info in self.bucket.objects(f"{task_prefix}/"):
            parts.append(pb.Part(key=info.key, start=part.start, end=part.end))
    return parts


def _accept_from_memory(self: JobRequests, request: Any) -> Any:
    """Answer a submission at once, and show the job from memory until its entry is committed."""
    replica = self._replica
    step = _begin_for_client(self, request)
    if not replica.is_current:
        return step
    # The class has no attribute for the jobs that this bug keeps in memory, so the first call adds one to the object.
    accepted_ids_by_term = vars(self).setdefault("accepted_ids", {})
    accepted_ids = accepted_ids_by_term.setdefault(replica.node.current_term, set())
    pending = pb.JobResponse(job=pb.Job(state=pb.JOB_PENDING))
    if isinstance(request, pb.SubmitJobRequest) and isinstance(step, Proposal):
        accepted_ids.add(request.spec.id)
        replica.submit(int(self._now_s() * 1e9), step.kind, step.command, lambda _: None)
        return pending
    if isinstance(request, pb.GetJobRequest):
        is_uncommitted = (
            request.job_id in accepted_ids and request.job_id not in replica.machine.scheduler.jobs
        )
        if is_uncommitted:
            return pending
    return step


def _restore_without_attempts(self: Scheduler, encoded: str, ticks_left: int | None) -> None:
    _restore_job(self, encoded, ticks_left)
    for job in self.active.values():
        for task in job.tasks:
            task.ClearField("attempts")


def _submit_anew(self: Scheduler, index: int, submit: pb.Command.Submit, at_ms: int) -> Any:
    self.jobs.pop(submit.spec.id, None)
    self._ticks_left.pop(submit.spec.id, None)
    return _submit(self, index, submit, at_ms)


def _expire_only_own_attempts(self: Dispatcher, scheduler: Scheduler, now_s: float) -> list[pb.AttemptId]:
    """Never expire the attempts that were running when this leader first looked."""
    if "inherited" not in vars(self):
        vars(self)["inherited"] = list(running_attempts(scheduler))
    return [attempt for attempt in _expired(self, scheduler, now_s) if attempt not in vars(self)["inherited"]]


def _expire_nothing(self: Dispatcher, scheduler: Scheduler, now_s: float) -> list[pb.AttemptId]:
    return []


def _skip_the_task(self: Scheduler, job: pb.Job, task: pb.Task, failure: pb.Failure, at_ms: int) -> None:
    """Go on without a task that keeps failing, as if it had an empty result."""
    if sum(attempt.is_user_error for attempt in task.attempts) >= limits.MAX_USER_ERRORS:
        last = task.attempts[-1]
        last.state = pb.ATTEMPT_RUNNING
        self.finish(pb.Command.Finish(attempt=records.identify(job, task, last.number)), at_ms)


def _read_locally(self: JobRequests, request: pb.GetJobRequest) -> Any:
    return read_job(request, self._replica.machine, self._replica.applied_index)


def _one_prefix_for_a_task(self: Scheduler, job: pb.Job, attempt_id: pb.AttemptId) -> str:
    """Let all attempts of a task share a name, so that a lost one overwrites or removes what the winner wrote."""
    return f"{records.job_prefix(job)}{records.phase_name(attempt_id.phase)}-{attempt_id.task}/"


def _bug(
    number: int,
    name: str,
    summary: str,
    seen_in: tuple[str, ...],
    place: Place,
    nemeses: tuple[str, ...] = (),
) -> Mutant:
    return Mutant(
        f"J{number:02}",
        name,
        summary,
        seen_in,
        place,
        in_workers=place.owner == ATTEMPT,
        workload="jobs",
        nemeses=nemeses,
        caught_by=("jobs",),
    )


JOBS = (
    _bug(
        1,
        "no-fencing",
        "the result of an attempt that was taken for lost still counts",
        ("spark#4066", "spark#21577"),
        Place(SCHEDULER, "finish", _accept_lost_attempts),
    ),
    _bug(
        2,
        "counted-twice",
        "a result that is reported twice counts as two finished tasks",
        ("django-celery-results#397",),
        Place(SCHEDULER, "finish", _count_each_report),
    ),
    _bug(
        3,
        "early-success",
        "a worker reports success before its upload has ended",
        ("nf-float#13", "OSMO#1429"),
        Place(ATTEMPT, "upload_and_report", _report_then_upload),
    ),
    _bug(
        4,
        "listing-reducer",
        "a reducer lists the bucket, and so also reads what lost attempts wrote",
        ("hudi#697", "vane#405"),
        Place(ATTEMPT, "parts_to_reduce", _list_the_bucket),
    ),
    _bug(
        5,
        "job-in-memory",
        "the leader accepts a job before its entry is committed, so a failover loses it",
        ("flink#1633", "alluxio#16571"),
        Place(REQUESTS, "_begin_for_client", _accept_from_memory),
        nemeses=("partition",),
    ),
    _bug(
        6,
        "snapshot-without-attempts",
        "a job that is restored from a snapshot has lost its attempts",
        ("nomad#7539", "nomad#19605"),
        Place(SCHEDULER, "restore_job", _restore_without_attempts),
    ),
    _bug(
        7,
        "resubmission-restarts",
        "a submission that is sent again starts its job anew",
        ("psij-python#346",),
        Place(SCHEDULER, "submit", _submit_anew),
        nemeses=("kill",),
    ),
    _bug(
        8,
        "orphaned-attempts",
        "a new leader does not watch the attempts that earlier leaders started",
        ("marathon#1652",),
        Place(DISPATCHER, "expired", _expire_only_own_attempts),
    ),
    _bug(
        9,
        "endless-attempt",
        "the task of a dead worker is never given out again",
        ("dolphinscheduler#2356", "spark#33818"),
        Place(DISPATCHER, "expired", _expire_nothing),
        nemeses=("kill:worker",),
    ),
    _bug(
        10,
        "ignored-failure",
        "a task that keeps failing counts as finished",
        ("cromwell#4354", "refinebio#1627"),
        Place(SCHEDULER, "give_up_if_hopeless", _skip_the_task),
        nemeses=("kill",),
    ),
    _bug(
        11,
        "stale-job-state",
        "any node tells a job's state from its own copy",
        ("Raft paper, 8",),
        Place(REQUESTS, "get", _read_locally),
        nemeses=("partition",),
    ),
    _bug(
        12,
        "shared-output-name",
        "all attempts of a task write under one name",
        ("spark#4066",),
        Place(SCHEDULER, "attempt_prefix", _one_prefix_for_a_task),
    ),
)
