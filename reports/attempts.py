"""The attempts of a run's tasks, arranged by worker for the report's timeline."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.jobs.exposure import Period, executions, fault_periods
from crosswind.checkers.jobs.records import Job, jobs_of
from crosswind.checkers.shared import part_of, workloads_of

WORKLOAD = "jobs"


@dataclass(frozen=True, slots=True)
class AttemptSpan:
    """One attempt of a task, and its time on a worker.

    number, total: it is the task's attempt `number` of `total`, in the order of their starts
    outcome:       the system's own word, or ""
    """

    job: str
    task: str
    worker: str
    start_ns: int
    end_ns: int
    number: int
    total: int
    outcome: str


def attempt_spans(history: History) -> list[AttemptSpan]:
    """Return all attempts whose times the system told, in the order of their starts. Other workloads have none."""
    if WORKLOAD in workloads_of(history):
        history = part_of(history, WORKLOAD)
    try:
        faults = fault_periods(history)
        spans = [span for job in jobs_of(history) for span in _spans_of(job, faults)]
    except HistoryError:  # The first operation of another workload ends the search.
        return []
    return sorted(spans, key=lambda span: span.start_ns)


def _spans_of(job: Job, faults: list[Period]) -> Iterator[AttemptSpan]:
    job_executions = executions(job, faults)
    tasks = [execution.attempt["task"] for execution in job_executions]
    for position, (attempt, start_ns, end_ns) in enumerate(job_executions):
        task = attempt["task"]
        yield AttemptSpan(
            job=job.name,
            task=task,
            worker=attempt["worker"],
            start_ns=start_ns,
            end_ns=end_ns,
            number=tasks[: position + 1].count(task),
            total=tasks.count(task),
            outcome=attempt["outcome"],
        )


def in_rows(spans: list[AttemptSpan]) -> list[list[AttemptSpan]]:
    """Divide spans, which are sorted by their starts, into as few rows as possible without overlaps."""
    rows: list[list[AttemptSpan]] = []
    for span in spans:
        free_row = next((row for row in rows if row[-1].end_ns <= span.start_ns), None)
        if free_row is None:
            rows.append([span])
        else:
            free_row.append(span)
    return rows
