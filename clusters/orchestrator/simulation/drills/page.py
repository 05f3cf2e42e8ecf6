"""Checks what a node's page shows about jobs."""

from __future__ import annotations

from typing import Any

from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.clusters.orchestrator.simulation.drills.model import Model, enum_word
from crosswind.system.orchestrator.jobs import overview
from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

# The drill puts this word into all keys, records and error messages. The page needs no certificate, so it has none.
PRIVATE = "private"


def check_page(scheduler: Scheduler, model: Model) -> None:
    """Check that the page shows the newest jobs and attempts. It may choose how many, and may have further fields."""
    page = overview.overview(scheduler)
    if PRIVATE in str(page):
        raise DrillError("the node's page shows a job's keys, records or error messages")
    newest = list(reversed(model.jobs.values()))[: max(overview.MAX_JOBS, 1)]
    expected = {"job_count": len(model.jobs), "jobs": [_job(job.view(with_tasks=True)) for job in newest]}
    _expect_fields("the node's page at /jobs", page, expected)


def _expect_fields(path: str, actual: Any, expected: Any) -> None:
    if actual == expected:
        return
    if isinstance(expected, dict):
        for name, value in expected.items():
            _expect_fields(f"{path}.{name}", actual.get(name), value)
    elif isinstance(expected, list):
        expect_equal(f"the length of {path}", len(actual), len(expected))
        for index, value in enumerate(expected):
            _expect_fields(f"{path}[{index}]", actual[index], value)
    else:
        expect_equal(path, actual, expected)


def _job(job: pb.Job) -> dict[str, Any]:
    attempts = [_attempt(task, attempt) for task in job.tasks for attempt in task.attempts]
    attempts.sort(key=lambda attempt: -attempt["started_ms"])
    return {
        "id": job.spec.id,
        "state": enum_word(pb.JobState, job.state),
        "phases": [_phase(summary) for summary in job.phases],
        "cross_cloud_bytes": job.cross_cloud_bytes,
        "attempt_count": len(attempts),
        "attempts": attempts[: max(overview.MAX_ATTEMPTS, 1)],
    }


def _phase(summary: pb.PhaseSummary) -> dict[str, Any]:
    return {
        "name": enum_word(pb.Phase, summary.phase),
        "tasks": summary.tasks,
        "finished_tasks": summary.finished_tasks,
        "seconds": max(summary.ended_ms - summary.started_ms, 0) / 1000 if summary.ended_ms else None,
    }


def _attempt(task: pb.Task, attempt: pb.Attempt) -> dict[str, Any]:
    return {
        "task": f"{enum_word(pb.Phase, task.phase)} {task.index}",
        "number": attempt.number,
        "worker": attempt.worker_id,
        "state": enum_word(pb.AttemptState, attempt.state),
        "started_ms": attempt.started_ms,
        "ended_ms": attempt.ended_ms or None,
    }
