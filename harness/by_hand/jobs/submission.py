"""Turns a program and inputs into a job's spec, and uploads those that are local files.

The local files are packed into one object, and the spec says where each lies. So a file's name is never a key, which a
store could change or fail to list, and ten thousand files need no more requests than one.
"""

from __future__ import annotations

import hashlib
import io
import json
import math
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.jobs.local_files import find_files, printable
from crosswind.harness.by_hand.jobs.skipped import Skipped
from crosswind.harness.by_hand.jobs.stored_files import SCHEME, find_objects
from crosswind.harness.by_hand.jobs.upload import upload
from crosswind.system.orchestrator.jobs import limits
from crosswind.system.orchestrator.mapreduce import formats, uploads
from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo, S3Bucket
from crosswind.system.orchestrator.mapreduce.program import builtin_names
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

MIB = 1024 * 1024
# By default, an input is cut into about this many splits: two for each worker. With more, the workers end closer
# together and a lost attempt costs less. But each map sends all its keys, so the shuffle grows. See benchmarks/jobs.py.
SPLITS = 8
MIN_SPLIT_BYTES = 4 * MIB
MAX_SPLIT_BYTES = 64 * MIB
# One for each worker. A small input gets only one, so that its whole output is sorted.
REDUCERS = 4


class Submission:
    """A job before it is submitted. The constructor checks all that it can, and raises ClusterError.

    The arguments are those of `Jobs.submit`.
    """

    def __init__(
        self,
        bucket: S3Bucket,
        program: str,
        inputs: Sequence[str],
        *,
        reducers: int | None,
        split_bytes: int | None,
        arguments: Mapping[str, str],
        skip_header: bool = False,
    ) -> None:
        if not inputs:
            raise ClusterError("a job needs an input: a file, a folder, or s3://BUCKET/PREFIX")
        if split_bytes is not None and split_bytes < 1:
            raise ClusterError(f"the size of a split is {split_bytes}; expected at least 1 byte")
        if reducers is not None and not 1 <= reducers <= limits.MAX_REDUCERS:
            raise ClusterError(f"the job has {reducers} reducers; expected 1 to {limits.MAX_REDUCERS}")
        self.id = f"job-{secrets.token_hex(4)}"
        self._bucket = bucket
        self._name = printable(" ".join([Path(program).name, *inputs]))[:200]
        self._skip_header = skip_header
        self._program = pb.Program(arguments=json.dumps(dict(arguments)))
        self._source = b""
        self._packed_key = f"{uploads.upload_prefix(self.id)}files"
        self._bundles_key = f"{uploads.upload_prefix(self.id)}bundles"

        skipped = Skipped()
        objects = find_objects(bucket, [name for name in inputs if name.startswith(SCHEME)], skipped)
        local_inputs = [name for name in inputs if not name.startswith(SCHEME)]
        try:
            self._add_program(program)
            self._files = find_files(local_inputs, skipped, taken_names=[info.key for info in objects])
        except OSError as error:
            raise ClusterError(f"cannot read {error.filename}: {error.strerror}") from None
        self._summary = pb.InputSummary(files=len(self._files) + len(objects), skipped=skipped.lines())
        if skip_header:
            self._summary.skipped.append("the first line of each file")

        local_sizes = [file.status.st_size for file in self._files]
        self._local_bytes = sum(local_sizes)
        total_bytes = self._local_bytes + sum(info.size_bytes for info in objects)
        even_split_bytes = math.ceil(total_bytes / SPLITS)
        self._split_bytes = split_bytes or min(max(even_split_bytes, MIN_SPLIT_BYTES), MAX_SPLIT_BYTES)
        self._reducers = reducers or (REDUCERS if total_bytes > MIN_SPLIT_BYTES else 1)
        if total_bytes > self._split_bytes * limits.MAX_SPLITS:
            raise ClusterError(f"the job would have more than {limits.MAX_SPLITS} splits; use larger splits")
        self._stored_splits = [split for info in objects for split in self._splits_of_object(info)]
        self._plan(local_sizes, etag="")  # A job that is too large is refused before anything is uploaded.

    def upload(self, on_progress: Callable[[int, int], None]) -> pb.JobSpec:
        """Upload the local files, and return the spec. `on_progress` gets the bytes that are done, and all bytes."""
        if self._program.key:
            self._bucket.write(self._program.key, io.BytesIO(self._source))
        spec, bundles = self._plan(*self._upload_files(on_progress))
        if bundles:
            stored = upload(self._bucket, self._bundles_key, [bundles], len(bundles))
            for split in spec.splits:
                if split.is_bundle:
                    split.etag = stored.etag
        return spec

    def _upload_files(self, on_progress: Callable[[int, int], None]) -> tuple[list[int], str]:
        """Pack and upload the local files. Return how many bytes each had, and the ETag of their object."""
        sizes = [0] * len(self._files)

        def chunks() -> Iterator[bytes]:
            for index, file in enumerate(self._files):
                for chunk in file.chunks():
                    sizes[index] += len(chunk)
                    yield chunk

        def report(done_bytes: int) -> None:
            on_progress(done_bytes, max(done_bytes, self._local_bytes))

        report(0)
        if not self._files:
            return [], ""
        stored = upload(self._bucket, self._packed_key, chunks(), self._local_bytes, report)
        return sizes, stored.etag

    def _plan(self, local_sizes: Sequence[int], etag: str) -> tuple[pb.JobSpec, bytes]:
        """Return the spec and its bundles, for a packed object with this ETag and with files of these sizes."""
        splits = []
        offset = 0
        for file, size_bytes in zip(self._files, local_sizes, strict=True):
            packed = pb.PackedFile(name=file.name, offset=offset, size=size_bytes)
            whole = pb.Split(key=self._packed_key, end=size_bytes, etag=etag, file=packed)
            splits += self._cut(whole, file.is_compressed)
            offset += size_bytes
        task_splits, bundles = uploads.bundled(
            splits + self._stored_splits, self._split_bytes, self._bundles_key
        )

        spec = pb.JobSpec(
            id=self.id,
            name=self._name,
            program=self._program,
            bucket=self._bucket.name,
            splits=task_splits,
            reducers=self._reducers,
            input=self._summary,
        )
        if problem := limits.spec_problem(spec):
            raise ClusterError(problem)
        return spec, bundles

    def _splits_of_object(self, info: ObjectInfo) -> list[pb.Split]:
        is_compressed = False
        if (
            info.size_bytes > self._split_bytes
        ):  # A smaller object is not cut anyway, which saves the request.
            head = b"".join(self._bucket.read(info.key, 0, formats.HEAD_BYTES))
            is_compressed = formats.compression_of(head) is not None
        return self._cut(uploads.whole(info), is_compressed)

    def _cut(self, whole: pb.Split, is_compressed: bool) -> list[pb.Split]:
        whole.skip_header = self._skip_header
        return [whole] if is_compressed else list(uploads.cut_file(whole, self._split_bytes))

    def _add_program(self, program: str) -> None:
        if program in builtin_names():
            self._program.builtin = program
            return
        path = Path(program)
        if not path.is_file():
            raise ClusterError(
                f"there is no program {program}; expected a Python file, or one of: {', '.join(builtin_names())}"
            )
        self._source = path.read_bytes()
        try:
            compile(self._source, program, "exec", dont_inherit=True)
        except SyntaxError as error:
            raise ClusterError(f"{program}, line {error.lineno or 1}: {error.msg}") from None
        except ValueError as error:
            raise ClusterError(f"{program} is not a Python file: {error}") from None
        self._program.key = f"{uploads.upload_prefix(self.id)}program/{printable(path.name)}"
        self._program.sha256 = hashlib.sha256(self._source).hexdigest()
