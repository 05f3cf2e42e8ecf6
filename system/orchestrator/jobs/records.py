"""Functions that read the records of jobs. None of them changes a record."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.system.orchestrator.pb import jobs_pb2 as pb

FINAL_STATES = (pb.JOB_SUCCEEDED, pb.JOB_FAILED, pb.JOB_CANCELLED)


def phase_name(phase: pb.Phase) -> str:
    """Return "map", "reduce" or "publish"."""
    return pb.Phase.Name(phase).lower()


def job_state_name(state: pb.JobState) -> str:
    """Return "pending", "running", "succeeded", "failed" or "cancelled"."""
    return pb.JobState.Name(state).removeprefix("JOB_").lower()


def attempt_state_name(state: pb.AttemptState) -> str:
    """Return "running", "finished", "failed", "expired", "cancelled" or "unknown"."""
    return pb.AttemptState.Name(state).removeprefix("ATTEMPT_").lower()


def job_prefix(job: pb.Job) -> str:
    """Return the prefix of all that a job writes.

    It contains the submission's log index, so a job that reuses a forgotten job's id leaves that job's output alone.
    """
    return f"jobs/{job.spec.id}/{job.index}/"


def manifest_key(job: pb.Job) -> str:
    return f"{job_prefix(job)}manifest.json"


def summary_of(job: pb.Job, phase: pb.Phase) -> pb.PhaseSummary:
    return job.phases[phase - pb.MAP]


def phase_seconds(summary: pb.PhaseSummary) -> float | None:
    """Return how long a phase took, or None if it has not ended. Leaders' clocks may differ, so 0 is the minimum."""
    if not summary.ended_ms:
        return None
    return max(summary.ended_ms - summary.started_ms, 0) / 1000


def current_phase(job: pb.Job) -> pb.Phase:
    """Return the first phase that has an unfinished task, or the last phase if there is none."""
    for summary in job.phases:
        if summary.finished_tasks < summary.tasks:
            return summary.phase
    return pb.PUBLISH


def tasks_of(job: pb.Job, phase: pb.Phase) -> Sequence[pb.Task]:
    first = _first_position(job, phase)
    return job.tasks[first : first + summary_of(job, phase).tasks]


def find_task(job: pb.Job, attempt_id: pb.AttemptId) -> pb.Task | None:
    if attempt_id.phase not in (pb.MAP, pb.REDUCE, pb.PUBLISH):
        return None
    if attempt_id.task >= summary_of(job, attempt_id.phase).tasks:
        return None
    return job.tasks[_first_position(job, attempt_id.phase) + attempt_id.task]


def _first_position(job: pb.Job, phase: pb.Phase) -> int:
    return sum(summary.tasks for summary in job.phases if summary.phase < phase)


def attempts_in(task: pb.Task, state: pb.AttemptState) -> list[pb.Attempt]:
    return [attempt for attempt in task.attempts if attempt.state == state]


def identify(job: pb.Job, task: pb.Task, number: int) -> pb.AttemptId:
    return pb.AttemptId(job_id=job.spec.id, phase=task.phase, task=task.index, number=number)


def public_view(job: pb.Job, *, with_tasks: bool = False) -> pb.Job:
    """Return a copy of a job for a client, without the lists of objects that its attempts have written.

    with_tasks: whether to keep the job's tasks and splits
    """
    view = pb.Job()
    view.CopyFrom(job)
    if not with_tasks:
        view.ClearField("tasks")
        view.spec.ClearField("splits")
    for task in view.tasks:
        for attempt in attempts_in(task, pb.ATTEMPT_FINISHED):
            attempt.result.ClearField("parts")
    # Protobuf does not free the memory of cleared fields. So return a second copy, which has only what is left.
    compact_view = pb.Job()
    compact_view.CopyFrom(view)
    return compact_view
