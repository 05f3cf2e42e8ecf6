"""The newest jobs as JSON, for a node's page.

Anybody who reaches the HTTP port can read it. So it has no keys, records or error messages, which are the user's data.
"""

from __future__ import annotations

from typing import Any

from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

MAX_JOBS = 10
MAX_ATTEMPTS = 50


def overview(scheduler: Scheduler) -> dict[str, Any]:
    """Describe the newest jobs, newest first, and say how many there are in all."""
    newest = list(scheduler.jobs.values())[-MAX_JOBS:]
    return {"job_count": len(scheduler.jobs), "jobs": [_describe_job(job) for job in reversed(newest)]}


def _describe_job(job: pb.Job) -> dict[str, Any]:
    attempts = [(task, attempt) for task in job.tasks for attempt in task.attempts]
    attempts.sort(key=lambda pair: pair[1].started_ms, reverse=True)
    return {
        "id": job.spec.id,
        "state": records.job_state_name(job.state),
        "phases": [_describe_phase(summary) for summary in job.phases],
        "cross_cloud_bytes": job.cross_cloud_bytes,
        "attempt_count": len(attempts),
        "attempts": [_describe_attempt(task, attempt) for task, attempt in attempts[:MAX_ATTEMPTS]],
    }


def _describe_phase(summary: pb.PhaseSummary) -> dict[str, Any]:
    return {
        "name": records.phase_name(summary.phase),
        "tasks": summary.tasks,
        "finished_tasks": summary.finished_tasks,
        "seconds": records.phase_seconds(summary),
    }


def _describe_attempt(task: pb.Task, attempt: pb.Attempt) -> dict[str, Any]:
    return {
        "task": f"{records.phase_name(task.phase)} {task.index}",
        "number": attempt.number,
        "worker": attempt.worker_id,
        "state": records.attempt_state_name(attempt.state),
        "started_ms": attempt.started_ms,
        "ended_ms": attempt.ended_ms or None,
    }
