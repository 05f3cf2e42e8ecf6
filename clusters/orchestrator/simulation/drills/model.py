"""A model of the scheduler, as docs/orchestrator/scheduler.md and proto/jobs.proto describe it.

It shares no code and no constant with the scheduler. It stores little besides the attempts, and derives the rest.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Any, NamedTuple

from grpc import StatusCode

from crosswind.system.orchestrator.pb import jobs_pb2 as pb

MAX_ATTEMPTS = 20
MAX_USER_ERRORS = 3
PHASES = (pb.MAP, pb.REDUCE, pb.PUBLISH)


class Capacity(NamedTuple):
    """How much a scheduler holds, and how many jobs it lists."""

    active_jobs: int
    jobs: int
    tasks: int
    listed_jobs: int


class AttemptKey(NamedTuple):
    """An AttemptId that can be hashed."""

    job_id: str
    phase: pb.Phase
    task: int
    number: int

    @classmethod
    def of(cls, attempt_id: pb.AttemptId) -> AttemptKey:
        return cls(attempt_id.job_id, attempt_id.phase, attempt_id.task, attempt_id.number)

    def message(self) -> pb.AttemptId:
        return pb.AttemptId(**self._asdict())

    def __str__(self) -> str:
        return f"attempt {self.number} of {enum_word(pb.Phase, self.phase)} {self.task} of {self.job_id}"


def enum_word(enum: Any, value: int) -> str:
    """Return a value as users see it, such as "running" for JOB_RUNNING."""
    return str(enum.Name(value)).rpartition("_")[2].lower()


@dataclass
class ModelTask:
    """A task. winner: its finished attempt. parts: what that attempt wrote"""

    phase: pb.Phase
    index: int
    attempts: list[pb.Attempt]
    winner: pb.Attempt | None = None
    parts: tuple[pb.Part, ...] = ()

    @property
    def running(self) -> list[pb.Attempt]:
        return [attempt for attempt in self.attempts if attempt.state == pb.ATTEMPT_RUNNING]

    @property
    def allows_attempt(self) -> bool:
        return self.winner is None and len(self.running) < 2 and len(self.attempts) < MAX_ATTEMPTS

    def cancel_attempts(self, at_ms: int) -> None:
        for attempt in self.running:
            attempt.state = pb.ATTEMPT_CANCELLED
            attempt.ended_ms = at_ms


class ModelJob:
    """A job. header: the fields of its record that do not follow from its attempts"""

    def __init__(self, header: pb.Job) -> None:
        self.header = header
        self.id = header.spec.id
        self.prefix = f"jobs/{self.id}/{header.index}/"
        self.ticks_since_end = 0
        counts = (len(header.spec.splits), header.spec.reducers, 1)
        self.phases = {
            phase: [ModelTask(phase, index, []) for index in range(count)]
            for phase, count in zip(PHASES, counts, strict=True)
        }
        self.tasks = [task for tasks in self.phases.values() for task in tasks]
        # {phase: when its first attempt started}, and {phase: when a task of it last finished}
        self.started_ms: dict[int, int] = {}
        self.finished_ms: dict[int, int] = {}

    @property
    def is_active(self) -> bool:
        return self.header.state in (pb.JOB_PENDING, pb.JOB_RUNNING)

    @property
    def phase(self) -> pb.Phase:
        return next((task.phase for task in self.tasks if task.winner is None), pb.PUBLISH)

    def key(self, task: ModelTask, number: int) -> AttemptKey:
        return AttemptKey(self.id, task.phase, task.index, number)

    def parts(self, phase: pb.Phase) -> list[pb.Part]:
        return [part for task in self.phases[phase] for part in task.parts]

    def end(self, state: pb.JobState, at_ms: int) -> None:
        self.header.state = state
        self.header.ended_ms = at_ms
        for task in self.tasks:
            task.cancel_attempts(at_ms)

    def view(self, *, with_tasks: bool = False) -> pb.Job:
        """Return the job as a client must see it."""
        view = pb.Job()
        view.CopyFrom(self.header)
        for phase, tasks in self.phases.items():
            winners = [task.winner for task in tasks if task.winner is not None]
            summary = view.phases.add(phase=phase, tasks=len(tasks), finished_tasks=len(winners))
            summary.started_ms = self.started_ms.get(phase, 0)
            if len(winners) == len(tasks):
                summary.ended_ms = self.finished_ms.get(phase, 0)
            for winner in winners:
                if winner.cloud != view.store_cloud:
                    view.cross_cloud_bytes += winner.result.bytes_read + winner.result.bytes_written
        if view.state == pb.JOB_SUCCEEDED:
            view.output.extend(self.parts(pb.REDUCE))
            view.manifest_key = f"{self.prefix}manifest.json"
        if with_tasks:
            for task in self.tasks:
                view.tasks.add(phase=task.phase, index=task.index, attempts=task.attempts)
        else:
            view.spec.ClearField("splits")
        return view

    def assignment(self, key: AttemptKey) -> pb.Assignment:
        spec = self.header.spec
        assignment = pb.Assignment(
            attempt=key.message(),
            program=spec.program,
            bucket=spec.bucket,
            reducers=spec.reducers,
            job_prefix=self.prefix,
            attempt_prefix=f"{self.prefix}{enum_word(pb.Phase, key.phase)}-{key.task}/attempt-{key.number}/",
        )
        match key.phase:
            case pb.MAP:
                assignment.split.CopyFrom(spec.splits[key.task])
            case pb.REDUCE:
                assignment.inputs.extend(part for part in self.parts(pb.MAP) if part.partition == key.task)
            case pb.PUBLISH:
                assignment.inputs.extend(self.parts(pb.REDUCE))
                assignment.manifest_key = f"{self.prefix}manifest.json"
        return assignment

    def totals(self) -> Counter[str]:
        """Return what the job adds to the metrics."""
        view = self.view()
        totals = Counter(
            f"attempts/{enum_word(pb.AttemptState, attempt.state)}"
            for task in self.tasks
            for attempt in task.attempts
            if attempt.state != pb.ATTEMPT_RUNNING
        )
        totals["cross_cloud_bytes"] = view.cross_cloud_bytes
        if not self.is_active:
            totals[f"jobs/{enum_word(pb.JobState, view.state)}"] = 1
        for summary in view.phases:
            if summary.ended_ms:
                name = enum_word(pb.Phase, summary.phase)
                totals[f"phases/{name}"] = 1
                totals[f"phase_ms/{name}"] = max(summary.ended_ms - summary.started_ms, 0)
        return totals


class Model:
    """All jobs. A method for a request returns its response, or the code of its refusal."""

    def __init__(self, capacity: Capacity) -> None:
        self._capacity = capacity
        self.jobs: dict[str, ModelJob] = {}
        self.forgotten: list[ModelJob] = []
        self.attempts: dict[AttemptKey, pb.Attempt] = {}

    @property
    def active(self) -> list[ModelJob]:
        return [job for job in self.jobs.values() if job.is_active]

    @property
    def running(self) -> list[AttemptKey]:
        return [key for key, attempt in self.attempts.items() if attempt.state == pb.ATTEMPT_RUNNING]

    def get(self, job_id: str, *, with_tasks: bool = False) -> pb.JobResponse | StatusCode:
        if job_id not in self.jobs:
            return StatusCode.NOT_FOUND
        return pb.JobResponse(job=self.jobs[job_id].view(with_tasks=with_tasks))

    def listing(self) -> pb.ListJobsResponse:
        views = [job.view() for job in list(self.jobs.values())[-self._capacity.listed_jobs :]]
        for view in views:
            view.ClearField("output")
            if view.state == pb.JOB_FAILED:
                view.failure.CopyFrom(pb.Failure(message=view.failure.message))
        return pb.ListJobsResponse(jobs=views, omitted=len(self.jobs) - len(views))

    def state_of(self, key: AttemptKey) -> pb.AttemptResponse:
        return pb.AttemptResponse(state=self.attempts.get(key, pb.Attempt()).state)

    def submit(self, header: pb.Job) -> pb.JobResponse | StatusCode:
        job = ModelJob(header)
        if job.id in self.jobs:
            is_repeated = self.jobs[job.id].header.spec == header.spec
            return self.get(job.id) if is_repeated else StatusCode.INVALID_ARGUMENT
        task_count = sum(len(other.tasks) for other in (job, *self.jobs.values()))
        is_full = len(self.active) == self._capacity.active_jobs or len(self.jobs) == self._capacity.jobs
        if is_full or task_count > self._capacity.tasks:
            return StatusCode.OUT_OF_RANGE
        self.jobs[job.id] = job
        return self.get(job.id)

    def cancel(self, job_id: str, at_ms: int) -> pb.JobResponse | StatusCode:
        job = self.jobs.get(job_id)
        if job is not None and job.is_active and job.phase != pb.PUBLISH:
            job.end(pb.JOB_CANCELLED, at_ms)
        return self.get(job_id)

    def assign(
        self, candidates: list[AttemptKey], worker: str, cloud: str, at_ms: int
    ) -> pb.TakeTaskResponse:
        for key in candidates:
            job = self.jobs.get(key.job_id)
            if job is None or not job.is_active or key in self.attempts:
                continue
            task = job.phases[key.phase][key.task]
            if task.allows_attempt:
                self.attempts[key] = pb.Attempt(
                    number=key.number,
                    worker_id=worker,
                    cloud=cloud,
                    state=pb.ATTEMPT_RUNNING,
                    started_ms=at_ms,
                )
                task.attempts.append(self.attempts[key])
                job.header.state = pb.JOB_RUNNING
                job.started_ms.setdefault(key.phase, at_ms)
                return pb.TakeTaskResponse(assignment=job.assignment(key))
        return pb.TakeTaskResponse()

    def finish(self, key: AttemptKey, result: pb.Result, at_ms: int) -> pb.AttemptResponse:
        if task := self._end_if_running(key, pb.ATTEMPT_FINISHED, at_ms):
            task.cancel_attempts(at_ms)
            task.parts = tuple(result.parts)
            task.winner = self.attempts[key]
            task.winner.result.CopyFrom(result)
            task.winner.result.ClearField("parts")
            job = self.jobs[key.job_id]
            job.finished_ms[key.phase] = at_ms
            if key.phase == pb.PUBLISH:
                job.end(pb.JOB_SUCCEEDED, at_ms)
        return self.state_of(key)

    def fail(self, key: AttemptKey, failure: pb.Failure, at_ms: int) -> pb.AttemptResponse:
        if task := self._end_if_running(key, pb.ATTEMPT_FAILED, at_ms):
            self.attempts[key].error = failure.message
            self.attempts[key].is_user_error = failure.is_user_error
            _fail_if_due(self.jobs[key.job_id], task, failure, at_ms)
        return self.state_of(key)

    def expire(self, keys: list[AttemptKey], at_ms: int) -> None:
        for key in keys:
            if task := self._end_if_running(key, pb.ATTEMPT_EXPIRED, at_ms):
                # The scheduler may choose the words of this failure, so the model has none.
                _fail_if_due(self.jobs[key.job_id], task, pb.Failure(), at_ms)

    def tick(self) -> None:
        for job in list(self.jobs.values()):
            if not job.is_active:
                job.ticks_since_end += 1
            if job.ticks_since_end > job.header.retention_ticks:
                self.forgotten.append(self.jobs.pop(job.id))
        self.attempts = {key: attempt for key, attempt in self.attempts.items() if key.job_id in self.jobs}

    def _end_if_running(self, key: AttemptKey, state: pb.AttemptState, at_ms: int) -> ModelTask | None:
        attempt = self.attempts.get(key)
        if attempt is None or attempt.state != pb.ATTEMPT_RUNNING:
            return None
        attempt.state = state
        attempt.ended_ms = at_ms
        return self.jobs[key.job_id].phases[key.phase][key.task]


def _fail_if_due(job: ModelJob, task: ModelTask, failure: pb.Failure, at_ms: int) -> None:
    user_errors = sum(attempt.is_user_error for attempt in task.attempts)
    if user_errors == MAX_USER_ERRORS or not (task.allows_attempt or task.running):
        job.header.failure.CopyFrom(failure)
        job.end(pb.JOB_FAILED, at_ms)
