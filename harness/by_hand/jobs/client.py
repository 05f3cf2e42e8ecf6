"""Submits, follows and cancels jobs, and reads their output."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Protocol, TypeVar

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.errors import ClusterUnavailable
from crosswind.harness.by_hand.jobs.job import Job, from_record
from crosswind.harness.by_hand.jobs.submission import Submission
from crosswind.harness.by_hand.jobs.upload import try_briefly
from crosswind.harness.by_hand.location import Location
from crosswind.harness.by_hand.status import STORE_IS_DOWN
from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.client import JobClient, NoSuchJob, Refused, Rejected, Unresolved
from crosswind.system.orchestrator.mapreduce import output, uploads
from crosswind.system.orchestrator.mapreduce.bucket import Credentials, S3Bucket
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import StoreError, StoreUnavailable

T = TypeVar("T")
POLL_S = 0.1
ATTEMPT_TIMEOUT_S = 3.0


class WaitFor(Protocol):
    """Runs a coroutine in the event loop of a ClusterClient."""

    def __call__(self, work: Coroutine[Any, Any, T]) -> T: ...


class Jobs:
    """The MapReduce jobs of a cluster.

        with crosswind.ClusterClient() as cluster:
            job = cluster.jobs.submit("wordcount.py", "books/")
            cluster.jobs.wait(job.id)
            counts = dict(cluster.jobs.output(job.id))

    Every method raises ClusterUnavailable if no leader or no store answers, and ClusterError for other problems.
    """

    def __init__(
        self,
        location: Location,
        timeout_s: float,
        wait_for: WaitFor,
        unavailable: Callable[[bool], Coroutine[Any, Any, ClusterError]],
    ) -> None:
        self._store = location.store
        self._wait_for = wait_for
        self._unavailable = unavailable
        self._leader = JobClient(
            {name: address.grpc for name, address in location.nodes.items()},
            cluster_id=location.cluster_id,
            tls=location.tls,
            timeout_s=timeout_s,
            attempt_timeout_s=min(ATTEMPT_TIMEOUT_S, timeout_s),
        )

    async def close(self) -> None:
        await self._leader.close()

    def submit(
        self,
        program: str | os.PathLike[str],
        *inputs: str | os.PathLike[str],
        reducers: int | None = None,
        split_bytes: int | None = None,
        arguments: Mapping[str, str] | None = None,
        skip_header: bool = False,
        on_upload: Callable[[int, int], None] = lambda done_bytes, total_bytes: None,
    ) -> Job:
        """Upload the local files and submit a job. Return it as soon as the cluster has accepted it.

        program:     a Python file, or the name of a built-in job
        inputs:      local files and folders, or "s3://BUCKET/PREFIX" in the cluster's store
        reducers:    the number of reduce tasks. By default, this and `split_bytes` follow the size of the input
        split_bytes: the most input that one map task gets
        arguments:   replace entries of the program's dict ARGUMENTS
        skip_header: whether to leave out the first line of each file
        on_upload:   is called with the bytes that are uploaded, and all bytes
        """
        with _store_errors():
            submission = Submission(
                self._bucket,
                os.fspath(program),
                [os.fspath(name) for name in inputs],
                reducers=reducers,
                split_bytes=split_bytes,
                arguments=arguments or {},
                skip_header=skip_header,
            )
            try:
                spec = submission.upload(on_upload)
            except BaseException:
                try_briefly(lambda: self._remove(uploads.upload_prefix(submission.id)))
                raise
        try:
            record = self._wait_for(self._leader.submit(spec))
        except Unresolved as error:
            # The job may run, so its uploads stay.
            raise self._error(error) from None
        except Refused as refusal:
            self._remove(uploads.upload_prefix(submission.id))
            raise self._error(refusal) from None
        if not record.spec.HasField("input"):
            # The leader has dropped the fields that it does not know, so the job would read the wrong bytes.
            self.cancel(spec.id)
            raise ClusterError(
                "the cluster runs an earlier release; start it again, in containers after `make build`"
            )
        return from_record(record)

    def get(self, job_id: str) -> Job:
        """Return a job with its attempts."""
        return from_record(self._ask(self._leader.get(job_id, with_tasks=True)))

    def list(self) -> tuple[Job, ...]:
        """Return the newest 1,000 jobs that the cluster still remembers, oldest first."""
        return tuple(map(from_record, self._ask(self._leader.list()).jobs))

    def wait(
        self,
        job_id: str,
        *,
        timeout_s: float | None = None,
        on_progress: Callable[[Job], None] = lambda job: None,
    ) -> Job:
        """Wait until a job has succeeded, failed or been cancelled, and return it. Raises TimeoutError."""
        started_s = time.monotonic()
        while (record := self._ask(self._leader.get(job_id))).state not in records.FINAL_STATES:
            if timeout_s is not None and time.monotonic() - started_s > timeout_s:
                raise TimeoutError(f"{job_id} has not ended within {timeout_s:g} s")
            on_progress(from_record(record))
            time.sleep(POLL_S)
        self._clean_up(record)
        return self.get(job_id)

    def cancel(self, job_id: str) -> Job:
        """Cancel a job, and return it. Its state shows whether that came too late."""
        record = self._ask(self._leader.cancel(job_id))
        self._clean_up(record)
        return from_record(record)

    def output(self, job_id: str) -> Iterator[tuple[Any, Any]]:
        """Return an iterator over the (key, value) pairs of a job's output. Only a job that has succeeded has one."""
        return self._records(self._output_parts(job_id))

    def has_mixed_keys(self, job_id: str) -> bool:
        """Return whether a job's output has both strings and other keys, such as "1" and 1."""
        with _store_errors():
            return output.has_mixed_keys(self._bucket, self._output_parts(job_id))

    def _output_parts(self, job_id: str) -> Sequence[pb.Part]:
        try:
            record = self._wait_for(self._leader.get(job_id))
        except NoSuchJob as refusal:
            # The output of a forgotten job is still in the store.
            with _store_errors():
                parts = output.published_parts(self._bucket, job_id)
            if parts is None:
                raise self._error(refusal) from None
            return parts
        except (Refused, Unresolved) as error:
            raise self._error(error) from None

        if record.state != pb.JOB_SUCCEEDED:
            state = records.job_state_name(record.state)
            raise ClusterError(
                f"{job_id} has no output: its state is {state}; see `crosswind cluster job {job_id}`"
            )
        return record.output

    @cached_property
    def _bucket(self) -> S3Bucket:
        store = self._store
        return S3Bucket(store.url, store.bucket, Credentials(store.access_key, store.secret_key))

    def _records(self, parts: Iterable[pb.Part]) -> Iterator[tuple[Any, Any]]:
        with _store_errors():
            yield from output.read_records(self._bucket, parts)

    def _clean_up(self, record: pb.Job) -> None:
        """Remove the objects of a job that has failed or was cancelled. Others clean up when they are published."""
        if record.state in (pb.JOB_FAILED, pb.JOB_CANCELLED):
            self._remove(uploads.upload_prefix(record.spec.id))
            self._remove(records.job_prefix(record))

    def _remove(self, prefix: str) -> None:
        # Objects that stay only take space, which is no reason to hide what happened to the job.
        with contextlib.suppress(StoreError):
            self._bucket.remove(info.key for info in self._bucket.objects(prefix))

    def _ask(self, call: Coroutine[Any, Any, T]) -> T:
        try:
            return self._wait_for(call)
        except (Refused, Unresolved) as error:
            raise self._error(error) from None

    def _error(self, error: Refused | Unresolved) -> ClusterError:
        if isinstance(error, NoSuchJob):
            return ClusterError(f"{error}; `crosswind cluster jobs` lists the jobs")
        if isinstance(error, Rejected):
            return ClusterError(str(error))
        may_have_happened = isinstance(error, Unresolved)
        return self._wait_for(self._unavailable(may_have_happened))


@contextlib.contextmanager
def _store_errors() -> Iterator[None]:
    try:
        yield
    except StoreUnavailable as error:
        raise ClusterUnavailable(f"{STORE_IS_DOWN} ({error})") from None
    except StoreError as error:
        raise ClusterError(str(error)) from None
