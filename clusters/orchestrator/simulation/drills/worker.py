"""The drill of a worker's executor. Tasks and outages are both shorter and longer than each of its timeouts."""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass, field
from itertools import pairwise
from random import Random
from typing import Any
from unittest.mock import patch

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.drills.client import NODES, ROUND_TRIP_S, connections
from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.clusters.orchestrator.simulation.drills.model import PHASES
from crosswind.system.orchestrator.attempt import AttemptRefusedError, AttemptUnresolvedError
from crosswind.system.orchestrator.jobs.client import WorkClient
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker import executor
from crosswind.system.orchestrator.worker.children import Children

ATTEMPTS = 14
REPORT_INTERVAL_S = 1.0
# A worker must call, or end a child that is not wanted, within this time. It is well within the default lease.
PROMPT_S = 3.0
# This is longer than any script takes.
TIMEOUT_S = 120.0
LOST = (pb.ATTEMPT_FAILED, pb.ATTEMPT_EXPIRED, pb.ATTEMPT_CANCELLED)


@dataclass(frozen=True)
class _Script:
    """What happens to one attempt. Its times count from when the worker begins to ask for it.

    outcome:     what its child reports after `task_s`; None if no child can be started
    exit_s:      how long the child lives on after that
    lost_at_s:   from then on the leader has the attempt in `lost_state`, unless it was reported before
    outage_s:    from when until when no node answers
    is_rejected: whether the leader refuses the report as invalid
    """

    assignment: pb.Assignment
    outcome: pb.Result | pb.Failure | None
    task_s: float
    exit_s: float
    lost_at_s: float
    lost_state: pb.AttemptState
    outage_s: tuple[float, float]
    outage_error: type[Exception]
    is_rejected: bool


@dataclass
class _Observed:
    """What the worker did with one attempt.

    calls_s: when it got the attempt, and when it called about it, until it learned of the attempt's end
    state:   the last state that it was told
    """

    calls_s: list[float] = field(default_factory=list)
    state: pb.AttemptState = pb.ATTEMPT_RUNNING
    report: pb.Result | pb.Failure | None = None
    children: int = 0
    has_discarded: bool = False
    has_overlapping_calls: bool = False


def drill(rng: Random) -> None:
    # The failures are intended, so they stay out of the log.
    with patch.object(executor.log, "disabled", new=True):
        VirtualLoop().run_until_complete(_Surroundings(rng).run_executor())


def _draw_script(rng: Random) -> _Script:
    assignment = pb.Assignment(
        attempt=pb.AttemptId(job_id="job", phase=rng.choice(PHASES), number=rng.randint(1, 20)),
        program=pb.Program(key="job.py") if rng.random() < 0.2 else pb.Program(builtin="records"),
        report_interval_s=REPORT_INTERVAL_S,
    )
    result = pb.Result(parts=[pb.Part(key="part")])
    failure = pb.Failure(message="error", is_user_error=rng.random() < 0.5)
    outage_from_s = rng.uniform(0, 2)
    return _Script(
        assignment,
        outcome=rng.choice((result, result, result, failure, failure, None)),
        task_s=rng.choice((0.1, 1.05, 1.05, 7, 14, 35)),
        exit_s=rng.choice((0.1, 0.1, 2 * TIMEOUT_S)),
        lost_at_s=rng.choice((0, 3, math.inf, math.inf, math.inf)),
        lost_state=rng.choice((pb.ATTEMPT_EXPIRED, pb.ATTEMPT_CANCELLED, pb.ATTEMPT_UNKNOWN)),
        outage_s=(outage_from_s, outage_from_s + rng.choice((0, 0, 2, 13, 24))),
        outage_error=rng.choice((AttemptRefusedError, AttemptUnresolvedError)),
        is_rejected=rng.random() < 0.1,
    )


class _Surroundings(Children):
    """The leader and the child processes of one executor.

    The executor survives any exception from these, so they only observe. An attempt is checked when it is over, which
    is when the worker asks for the next.
    """

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._accepts_code = rng.random() < 0.5
        self._remaining_attempts = ATTEMPTS
        self._is_in_call = False
        self._child_exits_s = -math.inf

    async def run_executor(self) -> None:
        self._loop = asyncio.get_running_loop()
        leader = WorkClient(NODES, cluster_id="drill", converse=connections(self._ask))
        try:
            async with asyncio.timeout(None) as self._timeout:
                self._begin_attempt()
                await executor.Executor("worker", leader, self, accepts_code=self._accepts_code).run()
        except _Done:
            return
        except TimeoutError:
            raise DrillError(f"a worker has not asked for its next task after {TIMEOUT_S:g} s") from None
        raise DrillError("a worker has stopped taking tasks")

    def _begin_attempt(self) -> None:
        if not self._remaining_attempts:
            raise _Done
        self._remaining_attempts -= 1
        self._script = _draw_script(self._rng)
        self._observed = _Observed()
        self._began_s = self._loop.time()
        self._timeout.reschedule(self._began_s + TIMEOUT_S)

    def _check_attempt(self) -> None:
        script = self._script
        observed = self._observed
        state_name = pb.AttemptState.Name(observed.state)
        may_run = self._accepts_code or not script.assignment.program.key
        subject = "a task" if may_run else "a file that came without TLS"
        expect_equal(
            f"the number of processes that a worker starts for {subject}", observed.children, int(may_run)
        )
        if self._child_exits_s > self._loop.time():
            raise DrillError(f"a worker leaves the process of an attempt running that is {state_name}")
        if observed.has_overlapping_calls:
            raise DrillError("a worker makes two calls at once, so one may close the other's connection")

        if observed.report is not None and may_run:
            expect_equal("a worker's report", observed.report, script.outcome)
        elif observed.report is not None and not (
            isinstance(observed.report, pb.Failure) and observed.report.is_user_error
        ):
            raise DrillError(f"a worker does not report {subject} as the user's error")
        is_hopeless = script.outcome is None or script.is_rejected
        if observed.state == pb.ATTEMPT_RUNNING and not is_hopeless:
            raise DrillError(
                f"a worker drops a task of {script.task_s:g} s before the leader has its outcome"
            )

        # Only a child that has reported its outcome gets time to exit.
        times_s = observed.calls_s if observed.report is not None else [*observed.calls_s, self._loop.time()]
        silent_s = max(later_s - earlier_s for earlier_s, later_s in pairwise(times_s))
        if silent_s > PROMPT_S:
            raise DrillError(f"a worker spends {silent_s:.1f} s on an attempt without renewing its lease")

        must_discard = observed.state in LOST and script.assignment.attempt.phase != pb.PUBLISH
        if observed.has_discarded != must_discard:
            action = "removes" if observed.has_discarded else "leaves"
            phase = pb.Phase.Name(script.assignment.attempt.phase)
            raise DrillError(f"a worker {action} the objects of a {phase} attempt that is {state_name}")

    # The leader.

    async def _ask(self, node: str, method: str, request: Any, timeout_s: float) -> Any:
        observed = self._observed
        if method == "TakeTask" and observed.calls_s:
            self._check_attempt()
            self._begin_attempt()
        elif method != "TakeTask" and observed.state == pb.ATTEMPT_RUNNING:
            observed.calls_s.append(self._loop.time())

        script = self._script
        from_s, until_s = script.outage_s
        is_out = from_s <= self._loop.time() - self._began_s < until_s
        observed.has_overlapping_calls |= self._is_in_call
        self._is_in_call = True
        try:
            await asyncio.sleep(timeout_s if is_out else ROUND_TRIP_S)
        finally:
            self._is_in_call = False
        if is_out:
            raise script.outage_error(f"{node} does not answer")
        return self._give_task() if method == "TakeTask" else self._take_report(method, request)

    def _give_task(self) -> pb.TakeTaskResponse:
        if self._rng.random() < 0.4:
            return pb.TakeTaskResponse(retry_after_s=0.25)
        self._observed.calls_s.append(self._loop.time())
        return pb.TakeTaskResponse(assignment=self._script.assignment)

    def _take_report(self, method: str, request: Any) -> pb.AttemptResponse:
        script = self._script
        observed = self._observed
        if request.attempt != script.assignment.attempt:
            return pb.AttemptResponse(state=pb.ATTEMPT_UNKNOWN)
        if observed.state != pb.ATTEMPT_RUNNING:
            return pb.AttemptResponse(state=observed.state)

        if self._loop.time() - self._began_s >= script.lost_at_s:
            observed.state = script.lost_state
        elif method != "ReportProgress" and script.is_rejected:
            raise AttemptRefusedError("the report is invalid", permanent=True)
        elif method == "FinishAttempt":
            observed.report = request.result
            observed.state = pb.ATTEMPT_FINISHED
        elif method == "FailAttempt":
            observed.report = request.failure
            observed.state = pb.ATTEMPT_FAILED
        return pb.AttemptResponse(state=observed.state)

    # The child processes.

    async def run(self, assignment: pb.Assignment) -> pb.Result | pb.Failure:
        script = self._script
        self._observed.children += 1
        if script.outcome is None:
            raise BlockingIOError("cannot start a process")
        self._child_exits_s = self._loop.time() + script.task_s + script.exit_s
        await asyncio.sleep(script.task_s)
        return script.outcome

    async def discard(self, assignment: pb.Assignment) -> None:
        await self.kill()
        self._observed.has_discarded = True

    async def wait(self) -> None:
        await asyncio.sleep(max(self._child_exits_s - self._loop.time(), 0))
        self._child_exits_s = -math.inf

    async def kill(self) -> None:
        self._child_exits_s = -math.inf

    async def close(self) -> None:
        await self.kill()


class _Done(BaseException):
    """All attempts are checked. Like a cancellation, it ends an executor that catches every Exception."""
