"""The part of a worker that runs the tasks of jobs. It asks the leader for one, runs it, and reports the outcome."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable

from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.client import Refused, Rejected, Unresolved, WorkClient
from crosswind.system.orchestrator.mapreduce import processes
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.children import Children
from crosswind.system.orchestrator.worker.config import Config

log = logging.getLogger(__name__)

# The pause after a request that no leader has answered.
RETRY_S = 0.5
# The time that a child has to exit after its report.
EXIT_TIMEOUT_S = 10.0
# Nobody will read the objects of an attempt in one of these states.
LOST_STATES = (pb.ATTEMPT_FAILED, pb.ATTEMPT_EXPIRED, pb.ATTEMPT_CANCELLED)


@contextlib.asynccontextmanager
async def executing(config: Config) -> AsyncIterator[None]:
    """Run tasks of jobs while the block runs. A worker whose settings name no object store takes none."""
    if config.store_endpoint is None:
        yield
        return
    book = config.orchestrator
    addresses = book.by_id or {address: address for address in book.addresses}
    leader = WorkClient(addresses, cluster_id=config.cluster_id, tls=config.tls)
    # A launcher that is killed leaves the processes of its task to the worker, which has no other children.
    processes.adopt_orphans()
    children = Children(config.store_endpoint, after_launcher=processes.end_children)
    executor = Executor(config.worker_id, leader, children, accepts_code=config.tls is not None)
    task = asyncio.create_task(executor.run())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
        await children.close()
        await leader.close()


class Executor:
    """Runs one attempt at a time.

    accepts_code: whether a job may bring a program. Without TLS, anybody could pose as the leader and send one
    """

    def __init__(self, worker_id: str, leader: WorkClient, children: Children, *, accepts_code: bool) -> None:
        self._worker_id = worker_id
        self._leader = leader
        self._children = children
        self._accepts_code = accepts_code
        # A call that replaces a failed connection would cancel another call that still uses it.
        self._one_call_at_a_time = asyncio.Lock()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            assignment = await self._take()
            try:
                await self.execute(assignment)
            except Exception:
                # For example, the machine could not start a process. The lease runs out, and the task is given again.
                log.exception("Attempt could not be run", extra=_log_fields(assignment))
                await self._children.close()

    async def execute(self, assignment: pb.Assignment) -> None:
        """Run an attempt until it is done, or until the leader no longer wants it."""
        log.info("Attempt started", extra=_log_fields(assignment))
        work = asyncio.create_task(self._run_and_report(assignment))
        lease = asyncio.create_task(self._renew_lease(assignment))
        try:
            done, _ = await asyncio.wait([work, lease], return_when=asyncio.FIRST_COMPLETED)
        finally:
            work.cancel()
            lease.cancel()
            await asyncio.wait([work, lease])
        # Both tasks return the attempt's state at the leader. If both have ended, the result of the work counts.
        ended_task = work if work in done else lease
        state = ended_task.result()
        log.info(
            "Attempt ended", extra=_log_fields(assignment) | {"state": records.attempt_state_name(state)}
        )

        # In these two states the child has reported its outcome, so it gets some time to exit by itself.
        if state in (pb.ATTEMPT_FINISHED, pb.ATTEMPT_FAILED):
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._children.wait(), EXIT_TIMEOUT_S)
        await self._children.kill()

        # Remove the objects that nobody will read. An attempt to publish has none: it writes only the job's manifest.
        if state in LOST_STATES and assignment.attempt.phase != pb.PUBLISH:
            await self._children.discard(assignment)

    async def _take(self) -> pb.Assignment:
        """Ask until the leader has a task."""
        while True:
            try:
                response = await self._leader.take(self._worker_id)
            except (Refused, Unresolved) as error:
                log.debug("No leader answered a request for a task: %s", error)
                await asyncio.sleep(RETRY_S)
                continue
            if response.HasField("assignment"):
                return response.assignment
            await asyncio.sleep(response.retry_after_s)

    async def _run_and_report(self, assignment: pb.Assignment) -> pb.AttemptState:
        if assignment.program.key and not self._accepts_code:
            message = f"{self._worker_id} has no TLS_DIR, so it runs only the built-in jobs"
            outcome: pb.Result | pb.Failure = pb.Failure(message=message, is_user_error=True)
        else:
            outcome = await self._children.run(assignment)
        if isinstance(outcome, pb.Result):
            return await self._until_answered(lambda: self._leader.finish(assignment.attempt, outcome))
        log.warning("Attempt failed: %s", outcome.message, extra=_log_fields(assignment))
        return await self._until_answered(lambda: self._leader.fail(assignment.attempt, outcome))

    async def _renew_lease(self, assignment: pb.Assignment) -> pb.AttemptState:
        """Tell the leader that the attempt is alive, until it answers with another state. Return that state."""
        while True:
            await asyncio.sleep(assignment.report_interval_s)
            state = await self._until_answered(lambda: self._leader.report_progress(assignment.attempt))
            if state != pb.ATTEMPT_RUNNING:
                return state

    async def _until_answered(self, call: Callable[[], Awaitable[pb.AttemptState]]) -> pb.AttemptState:
        """Repeat a call until a leader answers. No lease runs out without a leader, so the attempt can wait."""
        while True:
            try:
                async with self._one_call_at_a_time:
                    return await call()
            except Rejected:
                raise
            except (Refused, Unresolved):
                await asyncio.sleep(RETRY_S)


def _log_fields(assignment: pb.Assignment) -> dict[str, object]:
    attempt = assignment.attempt
    return {
        "job": attempt.job_id,
        "phase": records.phase_name(attempt.phase),
        "task": attempt.task,
        "attempt": attempt.number,
    }
