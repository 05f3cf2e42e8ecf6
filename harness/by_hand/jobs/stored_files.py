"""Finds the objects that a job's inputs name in the cluster's store."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.jobs.skipped import Skipped
from crosswind.system.orchestrator.mapreduce import output
from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo, S3Bucket

SCHEME = "s3://"
# The keys that jobs write. The first group is a job's prefix.
_MANIFEST = re.compile(r"(jobs/[^/]+/\d+/)manifest\.json")
_OF_AN_ATTEMPT = re.compile(r"(jobs/[^/]+/\d+/)(map|reduce)-\d+/attempt-\d+/(runs|part\.jsonl)")
_UPLOAD = re.compile(r"uploads/job-[0-9a-f]{8}/.+")
_NOT_OUTPUT = "written by a job, but not its output"


def find_objects(bucket: S3Bucket, urls: Sequence[str], skipped: Skipped) -> list[ObjectInfo]:
    """Return each object of the inputs once. A job's folder or manifest stands for its output. Raises ClusterError."""
    found: dict[str, ObjectInfo] = {}
    for url in urls:
        objects = _objects_at(bucket, url, skipped)
        if not objects:
            raise ClusterError(f"the store has no object at {url}; upload some, or name a local folder")
        for info in objects:
            if info.key in found:
                skipped.add("already included", info.key)
            found[info.key] = info
    return list(found.values())


def _objects_at(bucket: S3Bucket, url: str, skipped: Skipped) -> list[ObjectInfo]:
    """Return the object that a URL names, or else the objects in the folder that it names."""
    bucket_name, _, key = url.removeprefix(SCHEME).partition("/")
    if bucket_name != bucket.name:
        raise ClusterError(f"{url} is outside the cluster's bucket; expected s3://{bucket.name}/PREFIX")
    folder = f"{key.removesuffix('/')}/" if key else ""
    named = None if key == folder else bucket.find(key)
    if named is not None and named.size_bytes:
        return _output_of(bucket, key) if _MANIFEST.fullmatch(key) else [named]

    # A store may show a folder as an empty object.
    listed = [info for info in bucket.objects(folder) if info.size_bytes or not info.key.endswith("/")]
    if named is not None and not listed:
        return [named]
    return list(_without_temporary_objects(bucket, listed, skipped))


def _without_temporary_objects(
    bucket: S3Bucket, listed: list[ObjectInfo], skipped: Skipped
) -> Iterator[ObjectInfo]:
    """Yield the user's own objects, and those that a job has published. Lost attempts may have written others."""
    output_keys: dict[str, set[str]] = {}  # by the prefix of their job
    for info in listed:
        is_input = not _UPLOAD.fullmatch(info.key)
        if match := _MANIFEST.fullmatch(info.key) or _OF_AN_ATTEMPT.fullmatch(info.key):
            prefix = match[1]
            if prefix not in output_keys:
                output_keys[prefix] = {part.key for part in _output_of(bucket, f"{prefix}manifest.json")}
            is_input = info.key in output_keys[prefix]
        if is_input:
            yield info
        else:
            skipped.add(_NOT_OUTPUT, info.key)


def _output_of(bucket: S3Bucket, manifest_key: str) -> list[ObjectInfo]:
    if bucket.find(manifest_key) is None:
        raise ClusterError(
            f"the manifest {manifest_key} does not exist, so its job has no output; name a job that has succeeded"
        )
    objects = []
    for part in output.parts_in(bucket, manifest_key):
        info = bucket.find(part.key)
        if info is None or info.size_bytes != part.end:
            raise ClusterError(
                f"{part.key} was changed or removed after its job wrote it; run that job again"
            )
        objects.append(info)
    return objects
