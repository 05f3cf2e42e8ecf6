"""The bytes of a map task's input files. A file is an object, or a part of the object that the submitter has packed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from crosswind.system.orchestrator.mapreduce.bucket import CHUNK_BYTES, Bucket
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import NoSuchObject, PreconditionFailed

CHANGED = "an input was changed or removed after the job was submitted; submit it again"


class Inputs:
    """The input of one map task. Each method raises JobError if an object has changed.

    splits: the task's split, or those of its bundle
    """

    def __init__(self, bucket: Bucket, split: pb.Split) -> None:
        self._bucket = bucket
        self.splits: Sequence[pb.Split] = [split]
        if split.is_bundle:
            self.splits = pb.Bundle.FromString(b"".join(self._download(split, split.start, split.end))).splits
        # Small packed files are downloaded many at a time. A job has only one packed object.
        self._packed_end = max(each.file.offset + each.file.size for each in self.splits)
        self._window = b""
        self._window_start = 0

    def read(self, split: pb.Split, start: int, end: int) -> Iterator[bytes]:
        """Yield the bytes of a split's file from `start` to before `end`. The file may end sooner."""
        if not split.HasField("file"):
            yield from self._download(split, start, end)
            return
        start += split.file.offset
        end = split.file.offset + min(end, split.file.size)
        if split.file.size > CHUNK_BYTES:
            yield from self._download(split, start, end)
        elif start < end:
            yield self._from_window(split, start, end)

    def _from_window(self, split: pb.Split, start: int, end: int) -> bytes:
        if start < self._window_start or end > self._window_start + len(self._window):
            self._window = b"".join(self._download(split, start, min(start + CHUNK_BYTES, self._packed_end)))
            self._window_start = start
        return self._window[start - self._window_start : end - self._window_start]

    def _download(self, split: pb.Split, start: int, end: int) -> Iterator[bytes]:
        try:
            yield from self._bucket.read(split.key, start, end, etag=split.etag)
        except (PreconditionFailed, NoSuchObject):
            raise JobError(CHANGED, location=split.file.name or split.key) from None
