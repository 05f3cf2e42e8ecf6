"""A bucket in memory."""

import hashlib

from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo
from crosswind.system.orchestrator.mapreduce.lines import LineReader
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage import NoSuchObject, PreconditionFailed


class MemoryBucket:
    def __init__(self, contents=None, chunk_bytes=64 * 1024):
        self.contents = dict(contents or {})
        self._chunk_bytes = chunk_bytes

    def read(self, key, start=0, end=None, *, etag=""):
        if key not in self.contents:
            raise NoSuchObject(f"cannot read {key}")
        if etag and etag != self._info(key).etag:
            raise PreconditionFailed(f"cannot read {key}")
        if start not in (0, end):
            assert start < len(self.contents[key]), "a store refuses a range beyond the object's end"
        data = self.contents[key][start:end]
        for position in range(0, len(data), self._chunk_bytes):
            yield data[position : position + self._chunk_bytes]

    def write(self, key, content):
        self.contents[key] = content.read()

    def objects(self, prefix):
        return [self._info(key) for key in sorted(self.contents) if key.startswith(prefix)]

    def remove(self, keys):
        for key in list(keys):
            del self.contents[key]

    def _info(self, key):
        return ObjectInfo(key, len(self.contents[key]), hashlib.sha256(self.contents[key]).hexdigest())


def reader_of(data, start, end, chunk_bytes=1024):
    bucket = MemoryBucket({"key": data}, chunk_bytes)
    return LineReader(bucket, pb.Split(key="key", start=start, end=end), "a.txt")
