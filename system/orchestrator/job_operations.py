"""The orchestrator's client with the operations that the workload `jobs` calls. It runs the built-in job `records`."""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import Any, TypeVar

from crosswind.system.orchestrator.job_variants import FLAWED_FIELDS
from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.client import JobClient, NoSuchJob, Refused, Rejected, Unresolved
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
# The default of JOB_LEASE_S.
LEASE_S = 5.0


class JobOperations:
    """An adapter that translates the workload's operations into requests to the leader and to the store.

    is_simulated: whether time is virtual. Then the store never blocks, and the nodes' wall clock is the run's clock
    lease_s:      the cluster's lease, by which a slow task is measured
    ask_twice:    whether to send each submission again after its answer
    """

    uncertain: tuple[type[Exception], ...] = (Unresolved,)

    def __init__(
        self, client: JobClient, bucket: Bucket, *, is_simulated: bool = False, lease_s: float = LEASE_S
    ) -> None:
        self._lease_s = lease_s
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
        await self._submit(job, job_records)

    async def submit_failing(self, job: str, job_records: Sequence[int]) -> None:
        await self._submit(job, job_records, failure="fail_at")

    async def submit_variant(self, job: str, job_records: Sequence[int], variant: Mapping[str, Any]) -> None:
        """Submit an unusual job. variant: the keyword arguments of `_submit`"""
        await self._submit(job, job_records, **variant)

    async def submit_invalid(self, job: str, flaw: str) -> str | None:
        """Submit a job that has one of FLAWS. Return why it was refused, or None if it was accepted."""
        fields: dict[str, Any] = {
            "id": job,
            "program": {"builtin": "records"},
            "bucket": BUCKET,
            "reducers": 1,
        }
        fields.update(FLAWED_FIELDS[flaw])
        # Any node refuses most flaws by itself. But checkers take each success as proof that a leader was serving.
        await self._get(job)
        try:
            await self._ask(self._client.submit(pb.JobSpec(**fields)))
        except Rejected as error:
            return str(error)
        return None

    async def cancel(self, job: str) -> dict[str, Any]:
        """Cancel a job. Return its state after that, and whether all its maps and reduces had finished."""
        try:
            found = await self._ask(self._client.cancel(job))
        except NoSuchJob:
            return {"state": None}
        is_too_late = all(phase.finished_tasks == phase.tasks for phase in found.phases[:-1])
        return {"state": records.job_state_name(found.state), "is_too_late": is_too_late}

    async def listed_state(self, job: str) -> str | None:
        """Return a job's state as the list of all jobs shows it."""
        listing = await self._ask(self._client.list())
        for found in listing.jobs:
            if found.spec.id == job:
                return records.job_state_name(found.state)
        return await self.state(job) if listing.omitted else None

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

    async def _submit(
        self,
        job: str,
        job_records: Sequence[int],
        *,
        reducers: int = REDUCERS,
        failure: str | None = None,
        slow_leases: float = 0,
    ) -> None:
        """Upload the records as lines of one object, and submit a job with a split for every few of them.

        failure:     one of FAILURES, which happens at the last record
        slow_leases: for how many leases the last record keeps its task busy
        """
        # A run may use a cluster whose bucket also has the user's objects. The prefix keeps the run's uploads apart.
        key = f"uploads/workload/{job}"
        lines = [f"{record}\n".encode() for record in job_records]
        await self._use_store(lambda: self._bucket.write(key, io.BytesIO(b"".join(lines))))

        # A split is a range of the object's bytes. A new split begins after every RECORDS_PER_SPLIT lines.
        *line_starts, size_bytes = [0, *accumulate(map(len, lines))]
        boundaries = [*line_starts[::RECORDS_PER_SPLIT], size_bytes]
        arguments = {"map_delay_s": str(DELAY_S), "reduce_delay_s": str(DELAY_S)}
        if failure:
            arguments[failure] = str(job_records[-1])
        if slow_leases:
            arguments |= {"slow_at": str(job_records[-1]), "slow_s": f"{slow_leases * self._lease_s:g}"}
        spec = pb.JobSpec(
            id=job,
            program=pb.Program(builtin="records", arguments=json.dumps(arguments)),
            bucket=BUCKET,
            splits=[pb.Split(key=key, start=start, end=end) for start, end in pairwise(boundaries)],
            reducers=reducers,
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

    async def _ask(self, call: Awaitable[T]) -> T:
        try:
            answer = await call
        except (Refused, Unresolved) as error:
            self.node = error.node
            raise
        self.node = self._client.node
        return answer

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
