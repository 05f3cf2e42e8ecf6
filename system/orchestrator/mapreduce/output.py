"""The output of a job: one object for each reducer, and a manifest that names them.

Each line of an object is a record, `[key, value]` in JSON. The records of one object are sorted by key.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator
from typing import Any

from crosswind.system.orchestrator.mapreduce.bucket import Bucket
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import StoreError


def manifest(job_id: str, parts: Iterable[pb.Part]) -> bytes:
    """Return the manifest of a job's output. The same parts give the same bytes, so it is safe to write twice."""
    objects = [
        {"key": part.key, "bytes": part.end, "records": part.records, "sha256": part.checksum}
        for part in parts
    ]
    return json.dumps({"job": job_id, "objects": objects}, indent=1).encode()


def published_parts(bucket: Bucket, job_id: str) -> list[pb.Part] | None:
    """Return the parts in a job's manifest, or None unless exactly one job with this id was published."""
    keys = [info.key for info in bucket.objects(f"jobs/{job_id}/") if info.key.endswith("/manifest.json")]
    if len(keys) != 1:
        return None
    return parts_in(bucket, keys[0])


def parts_in(bucket: Bucket, manifest_key: str) -> list[pb.Part]:
    """Return the parts that a manifest names."""
    try:
        objects = json.loads(b"".join(bucket.read(manifest_key)))["objects"]
        return [pb.Part(key=entry["key"], end=entry["bytes"], checksum=entry["sha256"]) for entry in objects]
    except (ValueError, TypeError, KeyError):
        raise StoreError(f"the object {manifest_key} is not a job's manifest; run the job again") from None


def read_records(bucket: Bucket, parts: Iterable[pb.Part]) -> Iterator[tuple[Any, Any]]:
    """Yield (key, value) from the parts of a job's output. JSON stores a tuple key as a list, which is converted back.

    Raises StoreError if a part differs from what its reducer wrote. Some of that part's records may be yielded first,
    because its checksum is known only at its end.
    """
    for part in parts:
        damaged = StoreError(f"the object {part.key} was changed after the job wrote it; run the job again")
        digest = hashlib.sha256()
        pending = b""
        for chunk in bucket.read(part.key):
            digest.update(chunk)
            complete, _, pending = (pending + chunk).rpartition(b"\n")
            try:
                # Parse all complete lines as one JSON array, which is several times faster than parsing each line.
                pairs = json.loads(b"[" + complete.replace(b"\n", b",") + b"]")
                records = [(_as_key(key), value) for key, value in pairs]
            except (ValueError, TypeError):
                raise damaged from None
            yield from records
        if digest.hexdigest() != part.checksum:
            raise damaged


def has_mixed_keys(bucket: Bucket, parts: Iterable[pb.Part]) -> bool:
    """Return whether an output has both strings and other keys. A part is sorted, so its keys have one type."""
    starts = [b"".join(bucket.read(part.key, 0, 2)) for part in parts if part.end]
    return len({start == b'["' for start in starts}) > 1


def _as_key(parsed: Any) -> Any:
    return tuple(map(_as_key, parsed)) if isinstance(parsed, list) else parsed
