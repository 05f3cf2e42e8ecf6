"""The lines of a split, which is a range of bytes of an input file.

A submitter cuts files at any byte, without reading them. A line belongs to the split in which its first byte lies.
So a reader skips the line that began before its split, and reads beyond its split's end to finish its last line.
A compressed file cannot be cut, so the split at its start has all its lines.
"""

from __future__ import annotations

import codecs
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain

from crosswind.system.orchestrator.mapreduce import formats
from crosswind.system.orchestrator.mapreduce.bucket import Bucket
from crosswind.system.orchestrator.mapreduce.errors import JobError, Warn, ignore_warning
from crosswind.system.orchestrator.mapreduce.inputs import CHANGED, Inputs
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

# A line is held in memory, and `map` makes many times its size of it: 8 MB of short words need 100 MB.
MAX_LINE_BYTES = 8 * 1024 * 1024
# The first request reaches this far beyond the split's end, so that the last line seldom needs a second one.
OVERSHOOT_BYTES = 16 * 1024
# An empty row, or the line with which a spreadsheet names its separator.
_NOT_A_HEADER = re.compile(r"[\s,;]*|sep=.")
# Characters that a line may have, but that usually mean a file in another format.
_SUSPICIOUS = {
    "\0": "NUL characters; if a part of it is binary or in UTF-16, convert that to UTF-8",
    "\r": "a CR without an LF, which does not end a line; if it should, convert the line ends to LF",
    "\ufeff": "a byte order mark after its start, which stays in its line; if files were joined, remove the mark",
}


@dataclass(frozen=True, slots=True)
class Batch:
    """Consecutive lines without their ends. `index` is the number of the split's lines before them."""

    lines: list[str]
    index: int
    size_bytes: int


class LineReader:
    """Reads the lines that begin in a split.

    bucket:     the store, or the Inputs that the readers of one task share
    name:       what messages and `map` call the file
    bytes_read: how much of the file has been downloaded
    lines_read: how many lines the batches have had
    """

    def __init__(
        self, bucket: Bucket | Inputs, split: pb.Split, name: str, warn: Warn = ignore_warning
    ) -> None:
        self.name = name
        self.bytes_read = 0
        self.lines_read = 0
        self._inputs = bucket if isinstance(bucket, Inputs) else Inputs(bucket, split)
        self._split = split
        self._warn = warn
        self._start = split.start
        # The number of the split's lines that are decoded, including a header.
        self._index = 0

    def batches(self) -> Iterator[Batch]:
        """Yield the lines. Raises JobError if one is too long or is not UTF-8."""
        if self._start == self._split.end:
            return
        try:
            for data in _with_last_line_joined(self._whole_lines(*self._open())):
                lines = self._decode(data)
                if self._split.skip_header and self._is_at_file_start:
                    if lines and _NOT_A_HEADER.fullmatch(lines[0]):
                        self._warn(
                            f"the skipped line of {self.name} names no columns; remove any lines before the header"
                        )
                    del lines[:1]
                    self._index += 1
                if lines:
                    yield Batch(lines, self._index, len(data))
                self._index += len(lines)
                self.lines_read += len(lines)
        except JobError as error:
            error.location = error.location or self.name
            raise

    def line_number(self, index: int) -> int:
        """Return the file's number for a line of the split. It reads all before the split, so only errors ask."""
        if self._start == 0:
            return index + 1
        # The line with the byte before the split is the last one of the earlier splits.
        earlier_chunks = self._inputs.read(self._split, 0, self._start - 1)
        earlier_lines = 1 + sum(chunk.count(b"\n") for chunk in earlier_chunks)
        return earlier_lines + index + 1

    @property
    def _is_at_file_start(self) -> bool:
        return self._start == 0 and self._index == 0

    def _open(self) -> tuple[Iterator[bytes], int]:
        """Return the text's bytes from the one before the split on, and the split's end in the text."""
        end = self._split.end
        if self._start > 0:
            return self._chunks(self._start - 1), end
        head, chunks = _with_head(self._chunks(0))
        if compression := formats.compression_of(head):
            head, chunks = _with_head(formats.decompressed(compression, chunks))
            end = sys.maxsize
        if problem := formats.text_problem(head):
            raise JobError(problem)
        return chunks, end

    def _whole_lines(self, chunks: Iterator[bytes], end: int) -> Iterator[bytes]:
        """Yield one or more lines with their ends at a time. Only the last line may lack its end."""
        # Everything up to the first newline belongs to a line of the previous split, and is skipped. Reading starts
        # one byte before this split, so that a line which begins exactly at the split's start is not skipped.
        offset = max(self._start - 1, 0)
        is_in_earlier_line = self._start > 0
        # The bytes that are read but not yielded yet. `offset` is their position in the text.
        pending = b""
        for chunk in chunks:
            pending += chunk
            if is_in_earlier_line:
                skipped, line_end, pending = pending.partition(b"\n")
                offset += len(skipped) + len(line_end)
                is_in_earlier_line = not line_end
                if offset >= end:
                    return  # No line begins in this split.

            # The split's last line ends with the first newline at or after the split's last byte.
            last_byte_index = max(end - 1 - offset, 0)
            closing_line_end = pending.find(b"\n", last_byte_index)
            if closing_line_end >= 0:
                yield pending[: closing_line_end + 1]
                return

            # More lines follow. Yield the complete ones, and keep the unfinished line for the next chunk.
            complete_bytes = pending.rfind(b"\n") + 1
            if complete_bytes:
                yield pending[:complete_bytes]
                offset += complete_bytes
                pending = pending[complete_bytes:]
            if len(pending) > MAX_LINE_BYTES + len(codecs.BOM_UTF8 + b"\r"):
                break  # `_decode` refuses this line, so its rest need not be read.
        if pending:
            yield pending

    def _chunks(self, position: int) -> Iterator[bytes]:
        """Yield the file's bytes from a position on. Raises JobError if the file ends within the split."""
        limit = self._split.end + OVERSHOOT_BYTES
        # The store refuses a range that begins at the object's end, and the object's size is not known here. So each
        # request after the first begins one byte early, with a byte that is known to exist. That byte is dropped.
        repeated_bytes = 0
        while True:
            for chunk in self._inputs.read(self._split, position - repeated_bytes, limit):
                self.bytes_read += len(chunk)
                position += len(chunk) - repeated_bytes
                yield chunk[repeated_bytes:]
                repeated_bytes = 0
            if position < self._split.end:
                raise JobError(CHANGED)
            if position < limit:
                return  # The store sent less than was requested, so the object ends here.
            limit += MAX_LINE_BYTES
            repeated_bytes = 1

    def _decode(self, data: bytes) -> list[str]:
        """Return the lines without their ends."""
        if self._is_at_file_start:
            data = data.removeprefix(codecs.BOM_UTF8)
        if b"\r" in data:
            data = data.replace(b"\r\n", b"\n")
        if len(data) > MAX_LINE_BYTES:
            self._check_lengths(data)
        try:
            text = data.decode()
        except UnicodeDecodeError as error:
            raise JobError(
                f"the byte 0x{data[error.start]:02x} is not valid UTF-8; convert the file, for example with iconv",
                location=self._location(data.count(b"\n", 0, error.start)),
            ) from None
        for character, description in _SUSPICIOUS.items():
            if character in text:
                self._warn(f"{self.name} has {description}")
        return text.removesuffix("\n").split("\n") if text else []

    def _check_lengths(self, data: bytes) -> None:
        for index, line in enumerate(data.split(b"\n")):
            if len(line) > MAX_LINE_BYTES:
                raise JobError(
                    f"a line is longer than {MAX_LINE_BYTES // 2**20} MiB; break it into shorter lines",
                    location=self._location(index),
                )

    def _location(self, index_in_batch: int) -> str:
        return f"{self.name}, line {self.line_number(self._index + index_in_batch)}"


def _with_head(chunks: Iterator[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Return the first bytes of some chunks, and all the chunks."""
    head = b""
    for chunk in chunks:
        head += chunk
        if len(head) >= formats.HEAD_BYTES:
            break
    return head[: formats.HEAD_BYTES], chain([head], chunks)


def _with_last_line_joined(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Add a last line without an end to the piece before it, so that a file gives the same batches with or without."""
    held = next(pieces, b"")
    for piece in pieces:
        if piece.endswith(b"\n"):
            yield held
            held = piece
        else:
            held += piece
    yield held
