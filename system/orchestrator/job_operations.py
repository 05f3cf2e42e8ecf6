"""The orchestrator's client with the operations that the workload `jobs` calls. It runs the built-in job `records`."""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import Awaitable, Callable, Sequence
from itertools import accumulate, pairwise
from typing import Any, TypeVar

from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.client import JobClient, NoSuchJob, Refused, Unresolved
from crosswind.system.orchestrator.mapreduce.bucket import Bucket
from crosswind.system.orchestrator.object_client import BUCKET
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import NoSuchObject, StoreError

T = TypeVar("T")

# The longest time that one operation looks for a leader.
TIMEOUT_S = 2.0
RECORDS_PER_SPLIT = 2
REDUCERS = 2
# What each record costs in `map` and in `reduce`, so that faults meet running tasks.
DELAY_S = 0.1


class JobOperations:
    """An adapter that translates the workload's operations into requests to the leader and to the store.

    is_simulated: whether time is virtual. Then the store never blocks, and the nodes' wall clock is the run's clock
    ask_twice:    whether to send each submission again after its answer
    """

    uncertain: tuple[type[Exception], ...] = (Unresolved,)

    def __init__(self, client: JobClient, bucket: Bucket, *, is_simulated: bool = False) -> None:
        self._client = client
        self._bucket = bucket
        self._is_simulated = is_simulated
        self.node: str | None = None
        self.index: int | None = None
        self.ask_twice = False

    async def open(self, deadline_s: float) -> None:
        """Do nothing: requests about jobs need no session."""

    async def close(self) -> None:
        await self._client.close()

    async def submit(self, job: str, job_records: Sequence[int]) -> None:
        await self._submit(job, job_records, {})

    async def submit_failing(self, job: str, job_records: Sequence[int]) -> None:
        await self._submit(job, job_records, {"fail_at": str(job_records[-1])})

    async def state(self, job: str) -> str | None:
        found = await self._get(job)
        return None if found is None else records.job_state_name(found.state)

    async def output(self, job: str) -> list[int] | None:
        """Return the records that the job's output has, each as often as it was counted."""
        found = await self._get(job)
        if found is None:
            return None
        return await self._use_store(lambda: self._read_output(found.output))

    async def attempts(self, job: str) -> list[dict[str, Any]]:
        found = await self._get(job, with_tasks=True)
        if found is None:
            return []
        return [self._describe(task, attempt) for task in found.tasks for attempt in task.attempts]

    async def _submit(self, job: str, job_records: Sequence[int], arguments: dict[str, str]) -> None:
        """Upload the records as lines of one object, and submit a job with a split for every few of them."""
        # A run may use a cluster whose bucket also has the user's objects. The prefix keeps the run's uploads apart.
        key = f"uploads/workload/{job}"
        lines = [f"{record}\n".encode() for record in job_records]
        await self._use_store(lambda: self._bucket.write(key, io.BytesIO(b"".join(lines))))

        # A split is a range of the object's bytes. A new split begins after every RECORDS_PER_SPLIT lines.
        *line_starts, size_bytes = [0, *accumulate(map(len, lines))]
        boundaries = [*line_starts[::RECORDS_PER_SPLIT], size_bytes]
        delays = {"map_delay_s": str(DELAY_S), "reduce_delay_s": str(DELAY_S)}
        spec = pb.JobSpec(
            id=job,
            program=pb.Program(builtin="records", arguments=json.dumps(delays | arguments)),
            bucket=BUCKET,
            splits=[pb.Split(key=key, start=start, end=end) for start, end in pairwise(boundaries)],
            reducers=REDUCERS,
        )
        await self._ask(self._client.submit(spec))
        if self.ask_twice:
            try:
                await self._ask(self._client.submit(spec))
            except (Refused, Unresolved):
                return  # The first submission was accepted, so the operation has succeeded all the same.

    async def _get(self, job: str, *, with_tasks: bool = False) -> pb.Job | None:
        try:
            return await self._ask(self._client.get(job, with_tasks=with_tasks))
        except NoSuchJob:
            return None

    async def _ask(self, call: Awaitable[pb.Job]) -> pb.Job:
        try:
            job = await call
        except (Refused, Unresolved) as error:
            self.node = error.node
            raise
        self.node = self._client.node
        return job

    async def _use_store(self, work: Callable[[], T]) -> T:
        """Run blocking requests to the store. Raises Refused, since none of them changes a job."""
        try:
            return work() if self._is_simulated else await asyncio.to_thread(work)
        except StoreError as error:
            raise Refused(str(error)) from None

    def _read_output(self, parts: Sequence[pb.Part]) -> list[int]:
        """Return the records in a job's output. A missing part is skipped, so the checker finds its records lost."""
        found = []
        for part in parts:
            try:
                content = b"".join(self._bucket.read(part.key))
            except NoSuchObject:
                continue
            for line in content.splitlines():
                record, count = json.loads(line)
                found += [int(record)] * count
        return found

    def _describe(self, task: pb.Task, attempt: pb.Attempt) -> dict[str, Any]:
        """Describe an attempt for the history: its task, its worker, its outcome, and when it ran."""
        description: dict[str, Any] = {
            "task": f"{records.phase_name(task.phase)} {task.index}",
            "worker": attempt.worker_id,
            "outcome": records.attempt_state_name(attempt.state),
        }
        times_ms = {"started": attempt.started_ms}
        # An expired attempt gets no end time. Its `ended_ms` says when its lease ran out, but its worker may have died
        # long before that.
        if attempt.ended_ms and attempt.state != pb.ATTEMPT_EXPIRED:
            times_ms["ended"] = attempt.ended_ms
        for name, time_ms in times_ms.items():
            if self._is_simulated:
                description[f"{name}_ns"] = time_ms * 1_000_000
            else:
                description[name] = time_ms / 1000
        return description
