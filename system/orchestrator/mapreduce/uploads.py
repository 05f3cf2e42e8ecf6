"""The submitter's side of a job's input: where uploads go, and how objects are cut into splits."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo
from crosswind.system.orchestrator.pb import jobs_pb2 as pb


def upload_prefix(job_id: str) -> str:
    """Return the prefix of the files that were uploaded for a job. They are removed when it has ended."""
    return f"uploads/{job_id}/"


def input_prefix(job_id: str) -> str:
    return f"{upload_prefix(job_id)}input/"


def input_name(job_id: str, key: str) -> str:
    """Return what `map` and messages call an input: the path of an uploaded file, or else the object's key."""
    return key.removeprefix(input_prefix(job_id))


def cut(objects: Sequence[ObjectInfo], split_bytes: int) -> list[pb.Split]:
    """Cut each object into equal splits of at most `split_bytes`. An empty object has none."""
    splits = []
    for info in objects:
        count = -(-info.size_bytes // split_bytes)  # This division rounds up.
        for index in range(count):
            start = info.size_bytes * index // count
            end = info.size_bytes * (index + 1) // count
            splits.append(pb.Split(key=info.key, start=start, end=end, etag=info.etag))
    return splits
