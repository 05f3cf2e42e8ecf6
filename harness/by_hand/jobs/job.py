"""What a user sees of a job."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.pb import jobs_pb2 as pb


@dataclass(frozen=True, slots=True)
class Phase:
    """The progress of "map", "reduce" or "publish". `seconds` is None until the phase has ended."""

    name: str
    tasks: int
    finished_tasks: int
    seconds: float | None


@dataclass(frozen=True, slots=True)
class Attempt:
    """One run of a task on a worker. `state` is "running", "finished", "failed", "expired" or "cancelled"."""

    phase: str
    task: int
    number: int
    worker: str
    state: str
    seconds: float | None
    error: str | None


@dataclass(frozen=True, slots=True)
class Job:
    """A job at one moment.

    state:             "pending", "running", "succeeded", "failed" or "cancelled"
    submitted:         a time in ISO 8601
    seconds:           from the submission to the end, or None until then
    attempts:          empty in a list of jobs
    cross_cloud_bytes: what finished attempts outside the store's cloud read and wrote
    manifest:          if the job has succeeded, the URL of the object that names its output
    output_records:    if it has succeeded, the number of records in its output; None in a list of jobs
    failure:           if it has failed, why: the error, its place in the input, the record and the traceback
    input_files:       the number of its input files; None if its submitter did not count them
    input_lines:       the lines that its finished map tasks have read; None in a list of jobs, and without input_files
    skipped:           what its inputs contain but it does not read, such as "1 hidden: books/.git"
    warnings:          what its tasks found legal, but probably not intended; at most one from each task
    """

    id: str
    name: str
    state: str
    submitted: str
    seconds: float | None
    phases: tuple[Phase, ...]
    attempts: tuple[Attempt, ...]
    cross_cloud_bytes: int
    manifest: str | None
    output_records: int | None
    failure: str | None
    input_files: int | None = None
    input_lines: int | None = None
    skipped: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()

    @property
    def has_ended(self) -> bool:
        return self.state in ("succeeded", "failed", "cancelled")


def from_record(job: pb.Job) -> Job:
    phases = tuple(
        Phase(
            records.phase_name(phase.phase), phase.tasks, phase.finished_tasks, records.phase_seconds(phase)
        )
        for phase in job.phases
    )
    results = [
        attempt.result for task in job.tasks for attempt in records.attempts_in(task, pb.ATTEMPT_FINISHED)
    ]
    is_counted = job.spec.HasField("input")
    return Job(
        id=job.spec.id,
        name=job.spec.name,
        state=records.job_state_name(job.state),
        submitted=datetime.fromtimestamp(job.submitted_ms / 1000, UTC).isoformat(timespec="seconds"),
        seconds=_seconds(job.submitted_ms, job.ended_ms),
        phases=phases,
        attempts=tuple(_attempt(task, attempt) for task in job.tasks for attempt in task.attempts),
        cross_cloud_bytes=job.cross_cloud_bytes,
        manifest=f"s3://{job.spec.bucket}/{job.manifest_key}" if job.manifest_key else None,
        output_records=sum(part.records for part in job.output) if job.output else None,
        failure=_describe(job.failure) if job.HasField("failure") else None,
        input_files=job.spec.input.files if is_counted else None,
        input_lines=sum(result.lines_read for result in results) if is_counted and job.tasks else None,
        skipped=tuple(job.spec.input.skipped),
        warnings=tuple(dict.fromkeys(result.warning for result in results if result.warning)),
    )


def _attempt(task: pb.Task, attempt: pb.Attempt) -> Attempt:
    return Attempt(
        phase=records.phase_name(task.phase),
        task=task.index,
        number=attempt.number,
        worker=attempt.worker_id,
        state=records.attempt_state_name(attempt.state),
        seconds=_seconds(attempt.started_ms, attempt.ended_ms),
        error=attempt.error or None,
    )


def _seconds(started_ms: int, ended_ms: int) -> float | None:
    # The two times may be from leaders whose clocks differ.
    return max(ended_ms - started_ms, 0) / 1000 if ended_ms else None


def _describe(failure: pb.Failure) -> str:
    lines = [f"{failure.location}: {failure.message}" if failure.location else failure.message]
    if failure.record:
        lines.append(f"record: {failure.record}")
    if failure.traceback:
        lines.append(failure.traceback)
    return "\n".join(lines)
