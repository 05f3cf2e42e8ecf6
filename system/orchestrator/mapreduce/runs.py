"""Sorted runs in a temporary file, and their merge.

A record is a key with some of its values. A run is a sequence of records, sorted by key:

    run    = the length of its blocks (8 bytes), block, block, …
    block  = length (4 bytes), CRC-32 (4 bytes), a marshalled list of records as encoding.py writes them

Runs can be joined by putting their bytes one after the other.
"""

from __future__ import annotations

import heapq
import marshal
import os
import struct
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from operator import itemgetter
from typing import IO

from crosswind.system.orchestrator.mapreduce.encoding import Record, decode_all, encode, encode_all
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.worker.storage.errors import StoreError

# A merge holds one block of each run in memory, so these two bound its memory. Larger values mean fewer reads
# and fewer passes.
BLOCK_BYTES = 64 * 1024
MAX_MERGED_RUNS = 64

_RUN_HEADER = struct.Struct("<Q")
_BLOCK_HEADER = struct.Struct("<II")
_DAMAGED = "the output of a map task is damaged in the object store"


@dataclass(frozen=True, slots=True)
class Span:
    """The bytes of a file from `start` to before `end`."""

    start: int
    end: int


class RunFile:
    """Runs in a file. They can be read while a new one is appended."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file

    def append(self, records: list[Record]) -> Span:
        """Write sorted records as one run. Raises JobError if a value cannot be stored."""
        return self._append_encoded(_encoded(records))

    def _append_encoded(self, records: Iterable[bytes]) -> Span:
        start = self._file.seek(0, os.SEEK_END)
        self._file.write(_RUN_HEADER.pack(0))
        for block in _blocks(records):
            self._file.write(_BLOCK_HEADER.pack(len(block), zlib.crc32(block)))
            self._file.write(block)
        end = self._file.tell()

        self._file.seek(start)
        self._file.write(_RUN_HEADER.pack(end - start - _RUN_HEADER.size))
        self._file.flush()
        return Span(start, end)

    def copy(self, span: Span, target: IO[bytes]) -> None:
        for position in range(span.start, span.end, BLOCK_BYTES):
            target.write(self._read(position, min(BLOCK_BYTES, span.end - position)))

    def runs_in(self, span: Span) -> Iterator[Span]:
        """Yield the runs that lie one after the other in a part of the file."""
        start = span.start
        while start < span.end:
            (length,) = _RUN_HEADER.unpack(self._read(start, _RUN_HEADER.size))
            end = start + _RUN_HEADER.size + length
            if end > span.end:
                raise StoreError(_DAMAGED)
            yield Span(start, end)
            start = end

    def merged(self, runs: list[Span]) -> Iterator[Record]:
        """Return the records of all runs, sorted by key. The records of one key keep the order of their runs."""
        while len(runs) > MAX_MERGED_RUNS:
            starts = range(0, len(runs), MAX_MERGED_RUNS)
            merges = [self._merge(runs[start : start + MAX_MERGED_RUNS]) for start in starts]
            runs = [self._append_encoded(map(encode, records)) for records in merges]
        return self._merge(runs)

    def _merge(self, runs: list[Span]) -> Iterator[Record]:
        try:
            yield from heapq.merge(*map(self._records, runs), key=itemgetter(0))
        except TypeError as error:
            raise unsortable_keys(error) from None

    def _records(self, run: Span) -> Iterator[Record]:
        position = run.start + _RUN_HEADER.size
        while position < run.end:
            length, checksum = _BLOCK_HEADER.unpack(self._read(position, _BLOCK_HEADER.size))
            position += _BLOCK_HEADER.size
            if position + length > run.end:
                raise StoreError(_DAMAGED)
            block = self._read(position, length)
            if not block or zlib.crc32(block) != checksum:
                raise StoreError(_DAMAGED)
            position += length
            yield from decode_all(marshal.loads(block))

    def _read(self, position: int, length: int) -> bytes:
        data = os.pread(self._file.fileno(), length, position)
        if len(data) < length:
            raise StoreError(_DAMAGED)
        return data


def unsortable_keys(error: TypeError) -> JobError:
    return JobError(f"the keys cannot be sorted: {error}; give all keys of a job the same type")


def _blocks(records: Iterable[bytes]) -> Iterator[bytes]:
    block: list[bytes] = []
    size_bytes = 0
    for encoded in records:
        block.append(encoded)
        size_bytes += len(encoded)
        if size_bytes >= BLOCK_BYTES:
            yield marshal.dumps(block)
            block.clear()
            size_bytes = 0
    if block:
        yield marshal.dumps(block)


def _encoded(records: list[Record]) -> Iterator[bytes]:
    """Yield the bytes of each record. A record that is larger than a block is split into several with the same key."""
    for (key, values), encoded in zip(records, encode_all(records), strict=True):
        if len(encoded) <= BLOCK_BYTES or len(values) == 1:
            yield encoded
        else:
            # Aim at pieces of half a block. The recursive call splits any piece that is still too large.
            values_per_block = len(values) * BLOCK_BYTES // len(encoded)
            values_per_piece = max(values_per_block // 2, 1)
            starts = range(0, len(values), values_per_piece)
            yield from _encoded([(key, values[start : start + values_per_piece]) for start in starts])
