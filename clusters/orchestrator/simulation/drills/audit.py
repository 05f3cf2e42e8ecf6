"""Sends requests to a real leader, and checks each answer against the model, and each decision against its rules."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from google.protobuf.text_format import MessageToString
from grpc import StatusCode

from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.clusters.orchestrator.simulation.drills.leader import WORKERS, Options, ScriptedLeader
from crosswind.clusters.orchestrator.simulation.drills.model import AttemptKey, Capacity, Model
from crosswind.clusters.orchestrator.simulation.drills.page import check_page
from crosswind.clusters.orchestrator.simulation.drills.timing import Timing
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.pb.worker_pb2 import RegisterWorkerRequest

# A worker without a task must be told to ask again within this time.
MAX_POLL_S = 2.0


@dataclass
class _Call:
    """A request, and the answers that it has got so far."""

    request: Any
    answers: list[Any] = field(default_factory=list)

    def __str__(self) -> str:
        fields = MessageToString(self.request, as_one_line=True).removeprefix('cluster_id: "drill"').strip()
        return f"{type(self.request).__name__}({fields[:80]})"


class Audit:
    """A leader and the model, side by side. Each method raises DrillError if they disagree."""

    def __init__(self, options: Options, capacity: Capacity) -> None:
        self.options = options
        self.model = Model(capacity)
        self._leader = ScriptedLeader(options, self._apply)
        # By log index: what the entry does to the model, the call that waits for it, and the model's answer.
        self._effects: dict[int, Callable[[], Any]] = {}
        self._waiting: dict[int, _Call] = {}
        self._expected: dict[int, Any] = {}

        self._leader.elect()
        for worker, cloud in WORKERS.items():
            self._send(RegisterWorkerRequest(worker_id=worker, address=worker, cloud=cloud))
        self._begin_term()

    # Requests.

    def submit(self, spec: pb.JobSpec) -> None:
        header = pb.Job(
            spec=spec,
            state=pb.JOB_PENDING,
            index=self._leader.last_index + 1,
            submitted_ms=self._leader.wall_ms,
            store_cloud=self.options.store_cloud,
            retention_ticks=self.options.retention_ticks,
        )
        self._write(pb.SubmitJobRequest(spec=spec), partial(self.model.submit, header))

    def cancel(self, job_id: str) -> None:
        self._write(
            pb.CancelJobRequest(job_id=job_id), partial(self.model.cancel, job_id, self._leader.wall_ms)
        )

    def finish(self, key: AttemptKey, result: pb.Result) -> None:
        request = pb.FinishAttemptRequest(attempt=key.message(), result=result)
        self._write(request, partial(self.model.finish, key, result, self._leader.wall_ms))

    def fail(self, key: AttemptKey, failure: pb.Failure) -> None:
        request = pb.FailAttemptRequest(attempt=key.message(), failure=failure)
        self._write(request, partial(self.model.fail, key, failure, self._leader.wall_ms))

    def get(self, job_id: str, *, with_tasks: bool) -> None:
        request = pb.GetJobRequest(job_id=job_id, with_tasks=with_tasks)
        self._read(request, partial(self.model.get, job_id, with_tasks=with_tasks))

    def list_jobs(self) -> None:
        self._read(pb.ListJobsRequest(), self.model.listing)

    def report(self, key: AttemptKey) -> None:
        request = pb.ReportProgressRequest(attempt=key.message())
        if key in self.model.attempts:
            self._check(self._send(request), self.model.state_of(key))
            self._timing.note_report(key)
        else:
            self._read(request, partial(self.model.state_of, key))

    def take(self, worker: str) -> None:
        index = self._leader.last_index + 1
        call = self._send(pb.TakeTaskRequest(worker_id=worker))
        if worker not in WORKERS:
            self._check(call, pb.TakeTaskResponse())
        elif self._is_repeated(call):
            is_refused = call.answers == [StatusCode.UNAVAILABLE]
            self._check(call, StatusCode.UNAVAILABLE if is_refused else pb.TakeTaskResponse())
            self._timing.note_request(worker)
        elif call.answers:
            self._check(call, pb.TakeTaskResponse())
            self._timing.check_offer(worker, [])
        else:
            offered = self._attempts_in(index, "assign", "candidates")
            self._timing.check_offer(worker, offered)
            self._waiting[index] = call
            self._note_entry(
                index, partial(self.model.assign, offered, worker, WORKERS[worker], self._leader.wall_ms)
            )

    # Time, commits and faults.

    def commit(self, *, only_one: bool = False) -> None:
        """Commit the waiting entries, or only the oldest of them, and check their answers."""
        leader = self._leader
        if leader.replica.applied_index < leader.last_index:
            leader.commit(leader.replica.applied_index + 1 if only_one else leader.last_index)
        for index, expected in self._expected.items():
            if index in self._waiting:
                self._check(self._waiting.pop(index), expected)
        self._expected.clear()

    def advance(self, milliseconds: int) -> None:
        """Let time pass until the leader's next timer. A whole lease or more is a stall of the leader."""
        self._timing.check_leases()
        if milliseconds >= 1000 * self.options.lease_s:
            self.advance(0)
            self._timing.note_stall()
        index = self._leader.last_index + 1
        self._leader.advance(milliseconds)
        self._check_expiry(index)

    def tick(self) -> None:
        self._leader.propose_tick()
        self._note_entry(self._leader.last_index, self.model.tick)
        self.commit()

    def restore(self) -> None:
        self._leader.restore()

    def fail_over(self, *, keeps_entries: bool, away_ms: int, clock_step_ms: int) -> None:
        """Let another node lead for a while, and then elect this one again."""
        leader = self._leader
        leader.depose(keeps_entries=keeps_entries)
        if not keeps_entries:
            self._effects.clear()
        of_workers = [
            pb.TakeTaskRequest(worker_id=next(iter(WORKERS))),
            *(pb.ReportProgressRequest(attempt=key.message()) for key in self.model.running[:1]),
        ]
        interrupted = [call.request for call in self._waiting.values()]
        self._waiting.clear()
        for request in (*of_workers, *interrupted, *interrupted, pb.ListJobsRequest()):
            self._check(self._send(request), StatusCode.FAILED_PRECONDITION)

        leader.advance(away_ms)
        leader.wall_ms += clock_step_ms
        leader.elect()
        # Until its first commit, a leader may not know all attempts.
        for request in of_workers:
            self._check(self._send(request), StatusCode.FAILED_PRECONDITION)
        self._begin_term()

    def check_all(self) -> None:
        """Check each job, the list of jobs, the node's page and its metrics."""
        self.list_jobs()
        for job_id in self.model.jobs:
            self.get(job_id, with_tasks=True)
        scheduler = self._leader.replica.machine.scheduler
        check_page(scheduler, self.model)
        totals: Counter[str] = Counter()
        for job in (*self.model.forgotten, *self.model.jobs.values()):
            totals.update(job.totals())
        for name in sorted({*totals, *scheduler.totals}):
            expect_equal(f"the metric {name}", scheduler.totals[name], totals[name])

    def _begin_term(self) -> None:
        self._timing = Timing(self._leader, self.model, self.options)
        self.commit()

    def _send(self, request: Any) -> _Call:
        call = _Call(request)
        self._leader.ask(request, call.answers.append)
        return call

    def _is_repeated(self, call: _Call) -> bool:
        return any(other.request == call.request for other in self._waiting.values())

    def _write(self, request: Any, effect: Callable[[], Any]) -> None:
        call = self._send(request)
        if self._is_repeated(call):
            self._check(call, StatusCode.UNAVAILABLE)
            return
        _expect_no_answer_yet(call)
        self._waiting[self._leader.last_index] = call
        self._note_entry(self._leader.last_index, effect)

    def _read(self, request: Any, expected: Callable[[], Any]) -> None:
        index = self._leader.last_index + 1
        call = self._send(request)
        _expect_no_answer_yet(call)
        self._check_expiry(index)  # A leader also looks at its leases when a read arrives.
        self._leader.commit(self._leader.replica.applied_index)
        self._check(call, expected())

    def _check_expiry(self, index: int) -> None:
        """Check the entry that the leader has proposed by itself at this index, if there is one."""
        if index <= self._leader.last_index:
            keys = self._attempts_in(index, "expire", "attempts")
            self._timing.check_expiry(keys)
            self._note_entry(index, partial(self.model.expire, keys, self._leader.wall_ms))

    def _attempts_in(self, index: int, kind: str, name: str) -> list[AttemptKey]:
        command = json.loads(self._leader.command_at(index))["command"]
        return [AttemptKey.of(pb.AttemptId(**fields)) for fields in command[kind].get(name, ())]

    def _note_entry(self, index: int, effect: Callable[[], Any]) -> None:
        self._effects[index] = effect
        self._timing.note_entry(index)

    def _apply(self, index: int) -> None:
        if index in self._effects:
            self._expected[index] = self._effects.pop(index)()

    def _check(self, call: _Call, expected: Any) -> None:
        if len(call.answers) != 1:
            raise DrillError(f"{call} has got {len(call.answers)} answers; expected one by now")
        (answer,) = call.answers
        if isinstance(answer, pb.TakeTaskResponse):
            self._check_and_clear_interval(answer)
        for job, expected_job in zip(_jobs_in(answer), _jobs_in(expected), strict=False):
            if expected_job.state == pb.JOB_FAILED and not expected_job.failure.message:
                expected_job.failure.message = job.failure.message or "any reason"
        if answer != expected:  # Describing the call takes longer than all the rest.
            expect_equal(f"the answer to {call}", answer, expected)

    def _check_and_clear_interval(self, response: pb.TakeTaskResponse) -> None:
        """Check when the worker is told to call again. The leader may choose that, so the model does not have it."""
        if response.HasField("assignment"):
            interval_s = response.assignment.report_interval_s
            max_s = self.options.lease_s / 2
            response.assignment.ClearField("report_interval_s")
        else:
            interval_s = response.retry_after_s
            max_s = MAX_POLL_S
            response.ClearField("retry_after_s")
        if not 0 < interval_s <= max_s:
            raise DrillError(
                f"a worker is told to call again in {interval_s:g} s; expected more than 0, up to {max_s:g} s"
            )


def _expect_no_answer_yet(call: _Call) -> None:
    if call.answers:
        expect_equal(f"before any follower has replied, the answer to {call}", call.answers[0], None)


def _jobs_in(answer: Any) -> list[pb.Job]:
    if isinstance(answer, pb.ListJobsResponse):
        return list(answer.jobs)
    return [answer.job] if isinstance(answer, pb.JobResponse) else []
