"""The submitter's side of a job's input: where uploads go, and how files become the splits of map tasks."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from copy import copy

from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

# Small files share about this many map tasks. More tasks spread a slow `map` better, but each costs two log entries.
TASKS_FOR_SMALL_FILES = 32


def upload_prefix(job_id: str) -> str:
    """Return the prefix of the files that were uploaded for a job. They are removed when it has ended."""
    return f"uploads/{job_id}/"


def input_prefix(job_id: str) -> str:
    return f"{upload_prefix(job_id)}input/"


def input_name(job_id: str, key: str) -> str:
    """Return the name of an input that is a whole object. Earlier releases uploaded each file as such an object."""
    return key.removeprefix(input_prefix(job_id))


def whole(info: ObjectInfo) -> pb.Split:
    return pb.Split(key=info.key, end=info.size_bytes, etag=info.etag)


def cut(objects: Sequence[ObjectInfo], split_bytes: int) -> list[pb.Split]:
    """Cut each of some uncompressed objects into splits."""
    return [split for info in objects for split in cut_file(whole(info), split_bytes)]


def cut_file(file: pb.Split, split_bytes: int) -> Iterator[pb.Split]:
    """Cut a whole file into equal splits of at most `split_bytes`. An empty file has none."""
    count = math.ceil(file.end / split_bytes)
    for index in range(count):
        split = copy(file)
        split.start = file.end * index // count
        split.end = file.end * (index + 1) // count
        yield split


def bundled(splits: Sequence[pb.Split], split_bytes: int, key: str) -> tuple[list[pb.Split], bytes]:
    """Return one split for each map task, and the content of the object `key`, which has their bundles."""
    task_splits = []
    content = bytearray()
    for group in _groups(splits, split_bytes):
        if len(group) == 1:
            task_splits += group
        else:
            start = len(content)
            content += pb.Bundle(splits=group).SerializeToString()
            task_splits.append(pb.Split(key=key, start=start, end=len(content), is_bundle=True))
    return task_splits, bytes(content)


def _groups(splits: Sequence[pb.Split], split_bytes: int) -> Iterator[list[pb.Split]]:
    max_count = math.ceil(len(splits) / TASKS_FOR_SMALL_FILES)
    group: list[pb.Split] = []
    group_bytes = 0
    for split in splits:
        size_bytes = split.end - split.start
        if group and (len(group) == max_count or group_bytes + size_bytes > split_bytes):
            yield group
            group = []
            group_bytes = 0
        group.append(split)
        group_bytes += size_bytes
    if group:
        yield group
