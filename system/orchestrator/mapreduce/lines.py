"""The lines of a split, which is a range of bytes of an input object.

A submitter cuts objects at any byte, without reading them. A line belongs to the split in which its first byte lies.
So a reader skips the line that began before its split, and reads beyond its split's end to finish its last line.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from dataclasses import dataclass

from crosswind.system.orchestrator.mapreduce.bucket import Bucket
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import NoSuchObject, PreconditionFailed

# A line is held in memory, and `map` makes many times its size of it: 8 MB of short words need 100 MB.
MAX_LINE_BYTES = 8 * 1024 * 1024
# The first request reaches this far beyond the split's end, so that the last line seldom needs a second one.
OVERSHOOT_BYTES = 16 * 1024


@dataclass(frozen=True, slots=True)
class Batch:
    """Consecutive lines without their ends. `offset` is the position of the first one in the object."""

    lines: list[str]
    offset: int
    size_bytes: int


class LineReader:
    """Reads the lines that begin in a split.

    name:       what messages and `map` call the object
    bytes_read: how much has been downloaded
    """

    def __init__(self, bucket: Bucket, split: pb.Split, name: str) -> None:
        self.name = name
        self.bytes_read = 0
        self._bucket = bucket
        self._split = split
        self._start = split.start
        self._end = split.end

    def batches(self) -> Iterator[Batch]:
        """Yield the lines. Raises JobError if one is too long or is not UTF-8."""
        for offset, data in self._whole_lines():
            text = self._decode(offset, data)
            if "\r" in text:
                text = text.replace("\r\n", "\n")
            if text:  # A file may have nothing but a byte order mark.
                yield Batch(text.removesuffix("\n").split("\n"), offset, len(data))

    def line_number(self, offset: int) -> int:
        """Return the number of the line in which this byte lies. It reads all before it, so only errors ask."""
        return 1 + sum(chunk.count(b"\n") for chunk in self._read(0, offset))

    def _whole_lines(self) -> Iterator[tuple[int, bytes]]:
        """Yield (offset, one or more lines with their ends). Only the object's last line may lack its end."""
        if self._start == self._end:
            return
        # Everything up to the first newline belongs to a line of the previous split, and is skipped. Reading starts
        # one byte before this split, so that a line which begins exactly at the split's start is not skipped.
        offset = max(self._start - 1, 0)
        is_in_earlier_line = self._start > 0
        # The bytes that are read but not yielded yet. `offset` is their position in the object.
        pending = b""
        for chunk in self._chunks(offset):
            pending += chunk
            if is_in_earlier_line:
                skipped, line_end, pending = pending.partition(b"\n")
                offset += len(skipped) + len(line_end)
                is_in_earlier_line = not line_end
                if offset >= self._end:
                    return  # No line begins in this split.
            self._check_first_line(offset, pending)

            # The split's last line ends with the first newline at or after the split's last byte.
            last_byte_index = max(self._end - 1 - offset, 0)
            closing_line_end = pending.find(b"\n", last_byte_index)
            if closing_line_end >= 0:
                yield offset, pending[: closing_line_end + 1]
                return

            # More lines follow. Yield the complete ones, and keep the unfinished line for the next chunk.
            complete_bytes = pending.rfind(b"\n") + 1
            if complete_bytes:
                yield offset, pending[:complete_bytes]
                offset += complete_bytes
                pending = pending[complete_bytes:]
        if pending:
            yield offset, pending

    def _chunks(self, position: int) -> Iterator[bytes]:
        """Yield the object's bytes from a position on. Raises JobError if the object ends within the split."""
        limit = self._end + OVERSHOOT_BYTES
        # The store refuses a range that begins at the object's end, and the object's size is not known here. So each
        # request after the first begins one byte early, with a byte that is known to exist. That byte is dropped.
        repeated_bytes = 0
        while True:
            for chunk in self._read(position - repeated_bytes, limit):
                self.bytes_read += len(chunk)
                position += len(chunk) - repeated_bytes
                yield chunk[repeated_bytes:]
                repeated_bytes = 0
            if position < self._end:
                raise self._changed()
            if position < limit:
                return  # The store sent less than was requested, so the object ends here.
            limit += MAX_LINE_BYTES
            repeated_bytes = 1

    def _read(self, start: int, end: int) -> Iterator[bytes]:
        try:
            yield from self._bucket.read(self._split.key, start, end, etag=self._split.etag)
        except (PreconditionFailed, NoSuchObject):
            raise self._changed() from None

    def _changed(self) -> JobError:
        return JobError(
            "an input was changed or removed after the job was submitted; submit it again", location=self.name
        )

    def _check_first_line(self, offset: int, data: bytes) -> None:
        if len(data) > MAX_LINE_BYTES and data.find(b"\n", 0, MAX_LINE_BYTES + 1) < 0:
            raise JobError(
                f"a line is longer than {MAX_LINE_BYTES // 2**20} MiB; break it into shorter lines",
                location=f"{self.name}, line {self.line_number(offset)}",
            )

    def _decode(self, offset: int, data: bytes) -> str:
        try:
            text = data.decode()
        except UnicodeDecodeError as error:
            raise JobError(
                f"the byte 0x{data[error.start]:02x} is not valid UTF-8; convert the file, for example with iconv",
                location=f"{self.name}, line {self.line_number(offset + error.start)}",
            ) from None
        has_byte_order_mark = offset == 0 and data.startswith(codecs.BOM_UTF8)
        return text[1:] if has_byte_order_mark else text
