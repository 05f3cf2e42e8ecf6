"""Counts the situations that a run of jobs has reached, so that a pass can say what it has and has not tested."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from crosswind.checkers.jobs.records import CANCELLED, FAILED, SUCCEEDED, Job


def situations(jobs: Sequence[Job]) -> dict[str, int]:
    """Return {situation: how often it occurred}. The counts decide no verdict."""
    # Each attempt that repeats a task, with the attempt before it.
    repeats = [
        pair for job in jobs for attempts in job.attempts_by_task.values() for pair in pairwise(attempts)
    ]
    attempts = [attempt for job in jobs for attempt in job.attempts or ()]
    counts = {
        "a repeated task": len(repeats),
        "a task that ran twice at once": sum(
            (earlier["ended_ns"] or 0) > later["started_ns"]
            for earlier, later in repeats
            if later["started_ns"]
        ),
        "a repeated submission": sum(len(job.acceptances) > 1 for job in jobs),
        "a failed job": sum(job.end == FAILED for job in jobs),
    }
    # Only the orchestrator's workload can bring the others about.
    if any(job.max_attempts for job in jobs):
        counts |= {
            "an expired lease": sum(attempt["outcome"] == "expired" for attempt in attempts),
            "a task longer than its lease": sum(job.is_slow and job.end == SUCCEEDED for job in jobs),
            "a cancelled job": sum(job.end == CANCELLED for job in jobs),
            "a refused submission": sum(
                bool(answer.done.value["refusal"]) for job in jobs for answer in job.invalid_submissions
            ),
        }
    return counts
