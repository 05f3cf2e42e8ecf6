"""Uploads an object in parts, so that it shows its progress and Ctrl-C stops it at once."""

from __future__ import annotations

import io
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, wait
from functools import partial
from itertools import chain
from typing import TypeVar

from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo, S3Bucket
from crosswind.system.orchestrator.worker.storage.errors import StoreError

T = TypeVar("T")
# S3 wants parts of at least 5 MiB, and at most 10,000 of them. Each part on its way is held in memory.
MIN_PART_BYTES = 5 * 1024 * 1024
MAX_PARTS = 9000
PARALLEL_PARTS = 4
# After an error or Ctrl-C, each step of the clean-up gets this long, because the store may not answer at all.
CLEAN_UP_S = 2.0


def upload(
    bucket: S3Bucket,
    key: str,
    chunks: Iterable[bytes],
    expected_bytes: int,
    on_progress: Callable[[int], None] = lambda done_bytes: None,
) -> ObjectInfo:
    """Store the chunks as one object, and check that the store has all of it. Raises StoreError."""
    part_bytes = max(MIN_PART_BYTES, expected_bytes // MAX_PARTS)
    parts = _parts(chunks, part_bytes)
    first_part = next(parts, b"")
    if len(first_part) < part_bytes:
        bucket.write(key, io.BytesIO(first_part))
        size_bytes = len(first_part)
    else:
        size_bytes = _upload_parts(bucket, key, chain([first_part], parts), on_progress)

    stored = bucket.find(key)
    if stored is None or stored.size_bytes != size_bytes:
        raise StoreError(
            f"the store has accepted {size_bytes} bytes as {key}, but does not have them; see its log"
        )
    on_progress(size_bytes)
    return stored


def try_briefly(clean_up: Callable[[], object]) -> None:
    """Run a step of a clean-up, but neither wait long for it nor raise its errors."""
    wait([_in_background(clean_up)], CLEAN_UP_S)


def _upload_parts(
    bucket: S3Bucket, key: str, parts: Iterator[bytes], on_progress: Callable[[int], None]
) -> int:
    """Upload a few parts at a time, join them, and return their size."""
    upload_id = bucket.begin_parts(key)
    # For each part on its way: its ETag, and the position of its end.
    pending: deque[tuple[Future[str], int]] = deque()
    etags = []

    def wait_for_oldest() -> None:
        etag, end = pending.popleft()
        etags.append(etag.result())
        on_progress(end)

    size_bytes = 0
    try:
        for number, part in enumerate(parts, start=1):
            size_bytes += len(part)
            pending.append(
                (_in_background(partial(bucket.write_part, key, upload_id, number, part)), size_bytes)
            )
            if len(pending) == PARALLEL_PARTS:
                wait_for_oldest()
        while pending:
            wait_for_oldest()
        bucket.join_parts(key, upload_id, etags)
    except BaseException:
        # A store may keep a part that arrives after the upload was given up.
        wait([etag for etag, _ in pending], CLEAN_UP_S)
        try_briefly(partial(bucket.drop_parts, key, upload_id))
        raise
    return size_bytes


def _parts(chunks: Iterable[bytes], part_bytes: int) -> Iterator[bytes]:
    """Join chunks into parts. Only the last one may be smaller than `part_bytes`."""
    part = io.BytesIO()
    for chunk in chunks:
        part.write(chunk)
        if part.tell() >= part_bytes:
            yield part.getvalue()
            part = io.BytesIO()
    if part.tell():
        yield part.getvalue()


def _in_background(work: Callable[[], T]) -> Future[T]:
    """Start work in a thread. Unlike one of ThreadPoolExecutor, it does not keep the process from exiting."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future
