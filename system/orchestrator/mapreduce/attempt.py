"""One attempt of a task: what it downloads, uploads and reports."""

from __future__ import annotations

import hashlib
import io
import json
import logging
import os
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import PurePosixPath
from tempfile import TemporaryFile
from typing import IO

from crosswind.system.orchestrator.jobs.limits import MAX_MESSAGE_CHARACTERS
from crosswind.system.orchestrator.mapreduce import output, program, uploads
from crosswind.system.orchestrator.mapreduce.bucket import PARALLEL_REQUESTS, Bucket
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.inputs import Inputs
from crosswind.system.orchestrator.mapreduce.lines import LineReader
from crosswind.system.orchestrator.mapreduce.mapper import Mapper
from crosswind.system.orchestrator.mapreduce.reducer import reduce_records
from crosswind.system.orchestrator.mapreduce.runs import RunFile, Span
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import StoreError

log = logging.getLogger(__name__)

Outcome = pb.Result | pb.Failure


class Attempt:
    """An attempt of a map, reduce or publish task. It writes one object, and calls `report` once.

    Its temporary files have no names, so they vanish with the process, however that ends.
    """

    def __init__(self, assignment: pb.Assignment, bucket: Bucket, report: Callable[[Outcome], None]) -> None:
        self.assignment = assignment
        self.bucket = bucket
        self._report = report
        self._started_s = time.monotonic()
        # A result has room for one warning. That about the program wins, because it can mean lost values.
        self._program_warning = ""
        self._input_warning = ""

    def run(self) -> None:
        run_phase = {pb.MAP: self._map, pb.REDUCE: self._reduce, pb.PUBLISH: self._publish}
        try:
            run_phase[self.assignment.attempt.phase]()
        except JobError as error:
            self._report(failure_of(error))
        except (StoreError, OSError) as error:
            self._report(pb.Failure(message=str(error)))

    def upload_and_report(self, key: str, content: IO[bytes], result: pb.Result) -> None:
        """Upload the attempt's object, and only then report it: once that is committed, others will read it."""
        self.upload(key, content)
        self.report(result)

    def upload(self, key: str, content: IO[bytes]) -> None:
        content.seek(0)
        self.bucket.write(key, content)

    def report(self, result: pb.Result) -> None:
        result.seconds = time.monotonic() - self._started_s
        result.warning = (self._program_warning or self._input_warning)[-MAX_MESSAGE_CHARACTERS:]
        self._report(result)

    def object_key(self) -> str:
        """Return the key of the object that this map or reduce attempt writes.

        Each attempt has a key of its own, so an attempt that was given up cannot overwrite the output of another.
        """
        name = "runs" if self.assignment.attempt.phase == pb.MAP else "part.jsonl"
        return self.assignment.attempt_prefix + name

    def parts_to_reduce(self) -> Sequence[pb.Part]:
        """Return the committed output of the maps. A listing of the bucket would also show that of lost attempts."""
        return self.assignment.inputs

    def keys_to_remove(self) -> list[str]:
        """Return the objects that a published job no longer needs: uploads, the shuffle, and those of lost attempts."""
        kept_keys = {self.assignment.manifest_key, *(part.key for part in self.assignment.inputs)}
        written = self.bucket.objects(self.assignment.job_prefix)
        uploaded = self.bucket.objects(uploads.upload_prefix(self.assignment.attempt.job_id))
        return [info.key for info in written + uploaded if info.key not in kept_keys]

    def _warn(self, warning: str) -> None:
        self._program_warning = self._program_warning or warning

    def _warn_of_input(self, warning: str) -> None:
        self._input_warning = self._input_warning or warning

    def _map(self) -> None:
        inputs = Inputs(self.bucket, self.assignment.split)
        result = pb.Result()
        key = self.object_key()
        with TemporaryFile() as spill_file, TemporaryFile() as content:
            mapper = Mapper(self._load_program(), self.assignment.reducers, spill_file, self._warn)
            for split in inputs.splits:
                name = split.file.name or uploads.input_name(self.assignment.attempt.job_id, split.key)
                reader = LineReader(inputs, split, name, self._warn_of_input)
                mapper.read(reader)
                result.bytes_read += reader.bytes_read
                result.lines_read += reader.lines_read
            sizes = mapper.write(content)

            # The object has the data for all reducers, one after the other. A part is the range of one reducer.
            result.bytes_written = sum(sizes)
            start = 0
            for partition, size_bytes in enumerate(sizes):
                if size_bytes:
                    result.parts.add(key=key, start=start, end=start + size_bytes, partition=partition)
                start += size_bytes
            self.upload_and_report(key, content, result)

    def _reduce(self) -> None:
        job_program = self._load_program()
        key = self.object_key()
        with TemporaryFile() as downloads, TemporaryFile() as content:
            downloaded = self._download(self.parts_to_reduce(), downloads)
            run_file = RunFile(downloads)
            records = run_file.merged(list(run_file.runs_in(downloaded)))
            count = reduce_records(job_program, records, content, self._warn)

            size_bytes = content.tell()
            content.seek(0)
            checksum = hashlib.file_digest(content, "sha256").hexdigest()
            partition = self.assignment.attempt.task
            part = pb.Part(key=key, end=size_bytes, partition=partition, records=count, checksum=checksum)
            result = pb.Result(parts=[part], bytes_read=downloaded.end, bytes_written=size_bytes)
            self.upload_and_report(key, content, result)

    def _publish(self) -> None:
        manifest = output.manifest(self.assignment.attempt.job_id, self.assignment.inputs)
        self.upload(self.assignment.manifest_key, io.BytesIO(manifest))
        # The manifest has made the output visible, so a store that refuses to delete must not fail the job.
        try:
            self.bucket.remove(self.keys_to_remove())
        except StoreError as error:
            log.warning("The temporary objects under %s stay: %s", self.assignment.job_prefix, error)
        self.report(pb.Result(bytes_written=len(manifest)))

    def _download(self, parts: Sequence[pb.Part], file: IO[bytes]) -> Span:
        """Download the parts into a file, one behind the other. Return the range of bytes that they fill."""

        def download_part(part: pb.Part, span: Span) -> None:
            position = span.start
            for chunk in self.bucket.read(part.key, part.start, part.end):
                position += os.pwrite(file.fileno(), chunk, position)
            if position != span.end:
                raise StoreError(f"the object {part.key} is shorter than its map task reported")

        # Each part's place in the file is computed in advance, so that the downloads can run in parallel.
        spans = []
        end = 0
        for part in parts:
            spans.append(Span(end, end + part.end - part.start))
            end = spans[-1].end
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            list(pool.map(download_part, parts, spans))
        return Span(0, end)

    def _load_program(self) -> program.Program:
        reference = self.assignment.program
        arguments = _parse_arguments(reference.arguments)
        if reference.builtin:
            return program.load(
                program.builtin_source(reference.builtin), f"{reference.builtin}.py", arguments
            )
        source = b"".join(self.bucket.read(reference.key))
        # The hash can be trusted, because submitting a job needs the client's certificate. Writing to the store needs
        # no certificate, so the source may run only if it matches the hash.
        if hashlib.sha256(source).hexdigest() != reference.sha256:
            raise JobError(
                f"the program {reference.key} was changed after the job was submitted; submit it again"
            )
        return program.load(source, PurePosixPath(reference.key).name, arguments)


def failure_of(error: JobError) -> pb.Failure:
    return pb.Failure(
        message=_encodable(str(error)),
        traceback=_encodable(error.traceback),
        record=_encodable(error.record),
        location=error.location,
        is_user_error=True,
    )


def _parse_arguments(text: str) -> dict[str, str]:
    try:
        arguments = json.loads(text or "{}")
    except ValueError:
        arguments = None
    if not isinstance(arguments, dict):
        raise JobError(f"the program's arguments are {program.shown(text)}; expected a JSON object")
    return arguments


def _encodable(text: str) -> str:
    """Escape lone surrogates, which protobuf refuses."""
    return text.encode(errors="backslashreplace").decode()
