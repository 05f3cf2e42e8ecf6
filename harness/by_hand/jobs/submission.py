"""Turns a program and inputs into a job's spec, and uploads those that are local files."""

from __future__ import annotations

import hashlib
import io
import json
import os
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PurePosixPath

from crosswind.clusters.errors import ClusterError
from crosswind.system.orchestrator.jobs import limits
from crosswind.system.orchestrator.mapreduce import uploads
from crosswind.system.orchestrator.mapreduce.bucket import PARALLEL_REQUESTS, ObjectInfo, S3Bucket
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
_STORE_SCHEME = "s3://"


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
    ) -> None:
        if not inputs:
            raise ClusterError("a job needs an input: a file, a folder, or s3://BUCKET/PREFIX")
        if split_bytes is not None and split_bytes < 1:
            raise ClusterError(f"the size of a split is {split_bytes}; expected at least 1 byte")
        if reducers is not None and not 1 <= reducers <= limits.MAX_REDUCERS:
            raise ClusterError(f"the job has {reducers} reducers; expected 1 to {limits.MAX_REDUCERS}")
        self.id = f"job-{secrets.token_hex(4)}"
        self._bucket = bucket
        self._name = _printable(" ".join([Path(program).name, *inputs]))[:200]
        self._reducers = reducers
        self._split_bytes = split_bytes
        self._program = pb.Program(arguments=json.dumps(dict(arguments)))
        self._source = b""
        self._stored: dict[str, ObjectInfo] = {}  # by key
        self._files: dict[str, Path] = {}  # by the key that the file will have

        try:
            self._add_program(program)
            for name in inputs:
                self._add_input(name)
            self._planned = [ObjectInfo(key, path.stat().st_size, "") for key, path in self._files.items()]
        except OSError as error:
            raise _unreadable(error) from None
        self._spec(self._planned)  # A job that is too large is refused before anything is uploaded.

    def upload(self, on_progress: Callable[[int, int], None]) -> pb.JobSpec:
        """Upload the local files, and return the spec. `on_progress` gets the bytes that are done, and all bytes."""
        if self._program.key:
            self._bucket.write(self._program.key, io.BytesIO(self._source))
        total_bytes = sum(info.size_bytes for info in self._planned)
        done_bytes = 0
        on_progress(done_bytes, total_bytes)
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            for size_bytes in pool.map(self._upload_file, self._planned):
                done_bytes += size_bytes
                on_progress(done_bytes, total_bytes)
        # A file may have changed since it was measured, so the splits follow what the store has.
        return self._spec(self._bucket.objects(uploads.input_prefix(self.id)))

    def _upload_file(self, info: ObjectInfo) -> int:
        try:
            with self._files[info.key].open("rb") as file:
                self._bucket.write(info.key, file)
        except OSError as error:
            raise _unreadable(error) from None
        return info.size_bytes

    def _spec(self, uploaded: Sequence[ObjectInfo]) -> pb.JobSpec:
        objects = [*uploaded, *self._stored.values()]
        total_bytes = sum(info.size_bytes for info in objects)
        even_split_bytes = (total_bytes + SPLITS - 1) // SPLITS  # This division rounds up.
        default_split_bytes = min(max(even_split_bytes, MIN_SPLIT_BYTES), MAX_SPLIT_BYTES)
        default_reducers = REDUCERS if total_bytes > MIN_SPLIT_BYTES else 1
        split_bytes = self._split_bytes or default_split_bytes
        if total_bytes > split_bytes * limits.MAX_SPLITS:
            raise ClusterError(f"the job would have more than {limits.MAX_SPLITS} splits; use larger splits")
        spec = pb.JobSpec(
            id=self.id,
            name=self._name,
            program=self._program,
            bucket=self._bucket.name,
            splits=uploads.cut(objects, split_bytes),
            reducers=self._reducers or default_reducers,
        )
        if problem := limits.spec_problem(spec):
            raise ClusterError(problem)
        return spec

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
        self._program.key = uploads.upload_prefix(self.id) + _printable(path.name)
        self._program.sha256 = hashlib.sha256(self._source).hexdigest()

    def _add_input(self, name: str) -> None:
        if name.startswith(_STORE_SCHEME):
            self._stored |= {info.key: info for info in self._objects_at(name)}
            return
        root = Path(os.path.abspath(name))  # noqa: PTH100 - `resolve` would replace the name of a link
        if not name or not root.exists():
            raise ClusterError(f"there is no input {name}; expected a file, a folder, or s3://BUCKET/PREFIX")
        paths = list(_files_in(root)) if root.is_dir() else [root]
        if not paths:
            raise ClusterError(f"the folder {name} has no files; name one that has")
        # Inputs may overlap, as a folder and one of its files do. Each file still counts once.
        added_paths = set(self._files.values())
        for path in paths:
            if path in added_paths:
                continue
            if not path.is_file():
                raise ClusterError(f"{path} is not a regular file; remove it from the inputs")
            input_name = _printable(str(PurePosixPath(path.relative_to(root.parent))))
            key = uploads.input_prefix(self.id) + input_name
            if key in self._files and self._files[key] != path:
                raise ClusterError(
                    f"{self._files[key]} and {path} would both be called {input_name}; name a folder above them"
                )
            self._files[key] = path

    def _objects_at(self, url: str) -> list[ObjectInfo]:
        """Return the object that a URL names, or else all objects in the folder that it names."""
        bucket_name, _, key = url.removeprefix(_STORE_SCHEME).partition("/")
        if bucket_name != self._bucket.name:
            raise ClusterError(
                f"{url} is outside the cluster's bucket; expected s3://{self._bucket.name}/PREFIX"
            )
        candidates = self._bucket.objects(key)
        folder = f"{key.removesuffix('/')}/" if key else ""
        exact_matches = [info for info in candidates if info.key == key and key != folder]
        objects = exact_matches or [info for info in candidates if info.key.startswith(folder)]
        if not objects:
            raise ClusterError(f"the store has no object at {url}; upload some, or name a local folder")
        return objects


def _files_in(folder: Path) -> Iterator[Path]:
    """Yield the files in a folder and below, without hidden ones such as .git and .DS_Store."""
    for path in sorted(folder.iterdir()):
        if path.name.startswith("."):
            continue
        if path.is_dir():
            yield from _files_in(path)
        else:
            yield path


def _printable(name: str) -> str:
    """Escape the bytes of a file's name that are not UTF-8, which no key may have."""
    return os.fsencode(name).decode(errors="backslashreplace")


def _unreadable(error: OSError) -> ClusterError:
    return ClusterError(f"cannot read {error.filename}: {error.strerror}")
