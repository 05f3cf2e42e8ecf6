"""The scheduler: the replicated state of all jobs, and the commands that change it.

It reads no clock and does no I/O, so the same commands give the same state on every node.
"""

from __future__ import annotations

import base64
from collections import Counter
from collections.abc import Iterator
from enum import Enum
from typing import Any

from crosswind.system.orchestrator.jobs import limits, records
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

# A straggler and its second attempt may run at the same time. The first to finish wins.
MAX_RUNNING_ATTEMPTS = 2


class Rejection(Enum):
    """Why a command had no effect."""

    NO_SUCH_JOB = "no-such-job"
    ID_TAKEN = "id-taken"
    FULL = "full"


# What the sender of a command learns. None: the command has no answer, or no attempt could start.
Answer = pb.JobResponse | pb.Assignment | pb.AttemptResponse | Rejection | None


class Scheduler:
    """All jobs that are not forgotten yet.

    Invariants:
    - A task has at most one finished attempt, and its result never changes.
    - A task starts only when all tasks of the earlier phases have finished.
    - An attempt that has ended never changes. Neither does a job that has ended.
    """

    def __init__(self) -> None:
        # Both are in the order of submission. `active` has those of `jobs` that have not ended.
        self.jobs: dict[str, pb.Job] = {}
        self.active: dict[str, pb.Job] = {}
        # {id of an ended job: the ticks until it is forgotten}
        self._ticks_left: dict[str, int] = {}
        self._task_count = 0
        # Sums for the metrics, which include forgotten jobs. The keys are like "jobs/succeeded" and "phase_ms/map".
        self.totals: Counter[str] = Counter()

    def apply(self, index: int, command: pb.Command) -> Answer:
        """Apply the command of the committed log entry `index`."""
        at_ms = command.at_ms
        match command.WhichOneof("kind"):
            case "submit":
                return self.submit(index, command.submit, at_ms)
            case "assign":
                return self.assign(command.assign, at_ms)
            case "finish":
                self.finish(command.finish, at_ms)
                return pb.AttemptResponse(state=self.state_of(command.finish.attempt))
            case "fail":
                self.fail(command.fail, at_ms)
                return pb.AttemptResponse(state=self.state_of(command.fail.attempt))
            case "expire":
                for attempt_id in command.expire.attempts:
                    self.expire(attempt_id, at_ms)
            case "cancel":
                return self.cancel(command.cancel.job_id, at_ms)
        return None

    def submit(self, index: int, submit: pb.Command.Submit, at_ms: int) -> pb.JobResponse | Rejection:
        """Create a job, unless the same job exists already."""
        spec = submit.spec
        existing_job = self.jobs.get(spec.id)
        if existing_job is not None:
            if existing_job.spec != spec:
                return Rejection.ID_TAKEN
            # The client has sent the same submission again.
            return pb.JobResponse(job=records.public_view(existing_job))

        task_counts = {pb.MAP: len(spec.splits), pb.REDUCE: spec.reducers, pb.PUBLISH: 1}
        has_room = (
            len(self.active) < limits.MAX_ACTIVE_JOBS
            and len(self.jobs) < limits.MAX_JOBS
            and self._task_count + sum(task_counts.values()) <= limits.MAX_TASKS
        )
        if not has_room:
            return Rejection.FULL

        job = pb.Job(
            spec=spec,
            state=pb.JOB_PENDING,
            index=index,
            submitted_ms=at_ms,
            store_cloud=submit.store_cloud,
            retention_ticks=submit.retention_ticks,
        )
        for phase, count in task_counts.items():
            job.phases.add(phase=phase, tasks=count)
            job.tasks.extend(pb.Task(phase=phase, index=task_index) for task_index in range(count))
        self._add(job)
        return pb.JobResponse(job=records.public_view(job))

    def assign(self, assign: pb.Command.Assign, at_ms: int) -> pb.Assignment | None:
        """Start the first candidate that can still start, and return its assignment."""
        for attempt_id in assign.candidates:
            job = self.active.get(attempt_id.job_id)
            task = None if job is None else records.find_task(job, attempt_id)
            if job is None or task is None or not self.can_start(job, task, attempt_id.number):
                continue
            task.attempts.add(
                number=attempt_id.number,
                worker_id=assign.worker_id,
                cloud=assign.cloud,
                state=pb.ATTEMPT_RUNNING,
                started_ms=at_ms,
            )
            job.state = pb.JOB_RUNNING
            summary = records.summary_of(job, task.phase)
            if not summary.started_ms:  # This is the first attempt of its phase.
                summary.started_ms = at_ms
            return self.assignment(job, attempt_id)
        return None

    def can_start(self, job: pb.Job, task: pb.Task, number: int) -> bool:
        """Return whether the attempt with this number may start now."""
        return (
            task.phase == records.current_phase(job)
            and number == len(task.attempts) + 1
            and number <= limits.MAX_ATTEMPTS
            and not records.attempts_in(task, pb.ATTEMPT_FINISHED)
            and len(records.attempts_in(task, pb.ATTEMPT_RUNNING)) < MAX_RUNNING_ATTEMPTS
        )

    def assignment(self, job: pb.Job, attempt_id: pb.AttemptId) -> pb.Assignment:
        """Return all that a worker needs to run an attempt."""
        assignment = pb.Assignment(
            attempt=attempt_id,
            program=job.spec.program,
            bucket=job.spec.bucket,
            reducers=job.spec.reducers,
            job_prefix=records.job_prefix(job),
            attempt_prefix=self.attempt_prefix(job, attempt_id),
        )
        if attempt_id.phase == pb.MAP:
            assignment.split.CopyFrom(job.spec.splits[attempt_id.task])
        elif attempt_id.phase == pb.REDUCE:
            map_parts = self.committed_parts(job, pb.MAP)
            assignment.inputs.extend(part for part in map_parts if part.partition == attempt_id.task)
        else:
            assignment.inputs.extend(self.committed_parts(job, pb.REDUCE))
            assignment.manifest_key = records.manifest_key(job)
        return assignment

    def attempt_prefix(self, job: pb.Job, attempt_id: pb.AttemptId) -> str:
        """Return the prefix under which an attempt writes. No two attempts share one."""
        phase = records.phase_name(attempt_id.phase)
        return f"{records.job_prefix(job)}{phase}-{attempt_id.task}/attempt-{attempt_id.number}/"

    def committed_parts(self, job: pb.Job, phase: pb.Phase) -> Iterator[pb.Part]:
        """Yield what the finished attempts of a phase wrote, in the order of their tasks."""
        for task in records.tasks_of(job, phase):
            for attempt in records.attempts_in(task, pb.ATTEMPT_FINISHED):
                yield from attempt.result.parts

    def finish(self, finish: pb.Command.Finish, at_ms: int) -> None:
        """Make an attempt's result the result of its task, if the attempt still runs."""
        found = self.find_running(finish.attempt)
        if found is None:
            return
        job, task, attempt = found
        attempt.result.CopyFrom(finish.result)
        self._end_attempt(attempt, pb.ATTEMPT_FINISHED, at_ms)
        self._cancel_attempts(task, at_ms)  # Another attempt of the same task may still be running.
        if attempt.cloud != job.store_cloud:
            moved_bytes = finish.result.bytes_read + finish.result.bytes_written
            job.cross_cloud_bytes += moved_bytes
            self.totals["cross_cloud_bytes"] += moved_bytes

        summary = records.summary_of(job, task.phase)
        summary.finished_tasks += 1
        if summary.finished_tasks == summary.tasks:
            self.end_phase(job, summary, at_ms)

    def end_phase(self, job: pb.Job, summary: pb.PhaseSummary, at_ms: int) -> None:
        """Note that all tasks of a phase have finished. After the last phase, the job has succeeded."""
        summary.ended_ms = at_ms
        name = records.phase_name(summary.phase)
        self.totals[f"phases/{name}"] += 1
        self.totals[f"phase_ms/{name}"] += max(at_ms - summary.started_ms, 0)
        if summary.phase == pb.PUBLISH:
            job.output.extend(self.committed_parts(job, pb.REDUCE))
            job.manifest_key = records.manifest_key(job)
            self.end_job(job, pb.JOB_SUCCEEDED, at_ms)

    def fail(self, fail: pb.Command.Fail, at_ms: int) -> None:
        """End an attempt that has reported an error, if it still runs."""
        found = self.find_running(fail.attempt)
        if found is None:
            return
        job, task, attempt = found
        attempt.error = fail.failure.message
        attempt.is_user_error = fail.failure.is_user_error
        self._end_attempt(attempt, pb.ATTEMPT_FAILED, at_ms)
        self.give_up_if_hopeless(job, task, fail.failure, at_ms)

    def expire(self, attempt_id: pb.AttemptId, at_ms: int) -> None:
        """End an attempt whose lease has run out, if it still runs."""
        found = self.find_running(attempt_id)
        if found is None:
            return
        job, task, attempt = found
        self._end_attempt(attempt, pb.ATTEMPT_EXPIRED, at_ms)
        message = (
            f"{records.phase_name(task.phase)} task {task.index} had {len(task.attempts)} attempts without a result."
            f" The last one was on {attempt.worker_id}, which stopped reporting; see that worker's log"
        )
        self.give_up_if_hopeless(job, task, pb.Failure(message=message), at_ms)

    def give_up_if_hopeless(self, job: pb.Job, task: pb.Task, failure: pb.Failure, at_ms: int) -> None:
        """Fail the job if the task has used up its attempts."""
        user_errors = sum(attempt.is_user_error for attempt in task.attempts)
        is_running = bool(records.attempts_in(task, pb.ATTEMPT_RUNNING))
        has_no_attempt_left = len(task.attempts) >= limits.MAX_ATTEMPTS and not is_running
        if user_errors >= limits.MAX_USER_ERRORS or has_no_attempt_left:
            job.failure.CopyFrom(failure)
            self.end_job(job, pb.JOB_FAILED, at_ms)

    def cancel(self, job_id: str, at_ms: int) -> pb.JobResponse | Rejection:
        """Cancel a job, unless it has ended or a worker may be writing its manifest."""
        job = self.jobs.get(job_id)
        if job is None:
            return Rejection.NO_SUCH_JOB
        if job_id in self.active and records.current_phase(job) != pb.PUBLISH:
            self.end_job(job, pb.JOB_CANCELLED, at_ms)
        return pb.JobResponse(job=records.public_view(job))

    def end_job(self, job: pb.Job, state: pb.JobState, at_ms: int) -> None:
        """Give a job its final state, and drop the parts of its attempts, which no task needs any more."""
        job.state = state
        job.ended_ms = at_ms
        for task in job.tasks:
            self._cancel_attempts(task, at_ms)
        self.totals[f"jobs/{records.job_state_name(state)}"] += 1
        job_id = job.spec.id
        del self.active[job_id]
        self.jobs[job_id] = records.public_view(job, with_tasks=True)
        self._ticks_left[job_id] = job.retention_ticks

    def tick(self) -> None:
        """Note that about a minute has passed, and forget the jobs that ended long enough ago."""
        for job_id in list(self._ticks_left):
            self._ticks_left[job_id] -= 1
            if self._ticks_left[job_id] < 0:
                del self._ticks_left[job_id]
                self._task_count -= len(self.jobs.pop(job_id).tasks)

    def find(self, attempt_id: pb.AttemptId) -> tuple[pb.Job, pb.Task, pb.Attempt] | None:
        """Return an attempt with its job and its task, or None if it is unknown."""
        job = self.jobs.get(attempt_id.job_id)
        task = None if job is None else records.find_task(job, attempt_id)
        if job is None or task is None or not 1 <= attempt_id.number <= len(task.attempts):
            return None
        return job, task, task.attempts[attempt_id.number - 1]

    def find_running(self, attempt_id: pb.AttemptId) -> tuple[pb.Job, pb.Task, pb.Attempt] | None:
        """Return an attempt only if it still runs, so that a late report of an ended attempt changes nothing."""
        found = self.find(attempt_id)
        if found is None or found[2].state != pb.ATTEMPT_RUNNING:
            return None
        return found

    def state_of(self, attempt_id: pb.AttemptId) -> pb.AttemptState:
        found = self.find(attempt_id)
        return pb.ATTEMPT_UNKNOWN if found is None else found[2].state

    def rows(self) -> list[tuple[Any, ...]]:
        """Return the state as rows for a snapshot. A scheduler that never had a job has none."""
        rows: list[tuple[Any, ...]] = [("job-total", *item) for item in sorted(self.totals.items())]
        for job_id, job in self.jobs.items():
            encoded = base64.b64encode(job.SerializeToString(deterministic=True)).decode()
            rows.append(("job", encoded, self._ticks_left.get(job_id)))
        return rows

    def restore_job(self, encoded: str, ticks_left: int | None) -> None:
        """Add the job of a snapshot's row."""
        job = pb.Job.FromString(base64.b64decode(encoded))
        self._add(job)
        if ticks_left is not None:
            self._ticks_left[job.spec.id] = ticks_left

    def _add(self, job: pb.Job) -> None:
        self.jobs[job.spec.id] = job
        self._task_count += len(job.tasks)
        if job.state not in records.FINAL_STATES:
            self.active[job.spec.id] = job

    def _cancel_attempts(self, task: pb.Task, at_ms: int) -> None:
        for attempt in records.attempts_in(task, pb.ATTEMPT_RUNNING):
            self._end_attempt(attempt, pb.ATTEMPT_CANCELLED, at_ms)

    def _end_attempt(self, attempt: pb.Attempt, state: pb.AttemptState, at_ms: int) -> None:
        attempt.state = state
        attempt.ended_ms = at_ms
        self.totals[f"attempts/{records.attempt_state_name(state)}"] += 1
