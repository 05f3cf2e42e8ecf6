"""The simulated object store."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import IO

from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo
from crosswind.system.orchestrator.worker.storage.errors import NoSuchObject, PreconditionFailed


class SimBucket:
    """A bucket in memory. Each operation takes effect at once; its callers let the time pass."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.contents: dict[str, bytes] = {}

    def read(self, key: str, start: int = 0, end: int | None = None, *, etag: str = "") -> Iterator[bytes]:
        if start == end:
            return
        content = self.contents.get(key)
        if content is None:
            raise NoSuchObject(f"cannot read s3://{self.name}/{key}: there is no such object")
        if etag and etag != _etag(content):
            raise PreconditionFailed(f"cannot read s3://{self.name}/{key}: it has another ETag")
        yield content[start:end]

    def write(self, key: str, content: IO[bytes]) -> None:
        self.contents[key] = content.read()

    def objects(self, prefix: str) -> list[ObjectInfo]:
        keys = sorted(key for key in self.contents if key.startswith(prefix))
        return [ObjectInfo(key, len(self.contents[key]), _etag(self.contents[key])) for key in keys]

    def remove(self, keys: Iterable[str]) -> None:
        for key in keys:
            self.contents.pop(key, None)


def _etag(content: bytes) -> str:
    return blake2b(content, digest_size=8).hexdigest()
