"""Keeps a file's bytes, and the data that is needed to undo its unsynced writes."""

from __future__ import annotations

import contextlib
import os
from io import FileIO
from random import Random

PAGE_BYTES = 4096
SECTOR_BYTES = 512
_READ_BYTES = 1 << 20
_ZEROS = bytes(PAGE_BYTES)


class Content:
    """The bytes of one file, kept in an unnamed file on the host.

    After a power failure, the file's length is `safe_bytes`. Before the offset `solid_bytes`, the file keeps its
    current bytes, except that the old pages saved in `undo` are restored. After that offset, the file reads as zeros,
    so appended bytes need no undo data.

    path: the file's most recent path, for messages
    """

    __slots__ = ("_cut", "_file", "fd", "path", "safe_bytes", "size_bytes", "solid_bytes", "undo")

    def __init__(self, file: FileIO) -> None:
        self._file = file  # closes itself when nobody needs it any more
        self.fd = file.fileno()
        self.path = b""
        self.size_bytes = self.safe_bytes = self.solid_bytes = 0
        self.undo: dict[int, bytes] = {}
        # A change of the size that the next sync of any file makes durable: (smallest size, last size).
        self._cut: tuple[int, int] | None = None

    def write(self, offset: int, data: bytes | memoryview) -> int:
        end = offset + len(data)
        if offset < self.solid_bytes:
            self._keep(offset, end)
        written = os.pwrite(self.fd, data, offset)
        self.size_bytes = max(self.size_bytes, offset + written)
        return written

    def fills_a_block(self, offset: int, end: int) -> bool:
        """Return whether a write of this range appends to a block that is already on the disk.

        After such a write, ext4 makes the new file size durable with the next journal commit, but not the new bytes.
        """
        start = self.size_bytes // PAGE_BYTES * PAGE_BYTES
        if not (start < self.solid_bytes and offset < start + PAGE_BYTES and end > self.size_bytes):
            return False
        solid_bytes = min(PAGE_BYTES, self.solid_bytes - start)
        before = self.undo.get(start // PAGE_BYTES) or os.pread(self.fd, solid_bytes, start)
        return not _ZEROS.startswith(before)  # which take no block

    def resize(self, size_bytes: int) -> None:
        if size_bytes < self.size_bytes:
            self._keep(size_bytes, self.size_bytes)
        os.ftruncate(self.fd, size_bytes)
        self.size_bytes = size_bytes

    def blank(self, offset: int, end: int) -> None:
        """Fill this range with zeros, but not beyond the end of the file."""
        end = min(end, self.size_bytes)
        while offset < end:
            offset += self.write(offset, bytes(min(_READ_BYTES, end - offset)))

    def sync(self) -> bool:
        """Make the file's bytes durable, and return whether new blocks had to be allocated.

        New blocks are needed for data beyond the last durable block, and for data in a block that was all zeros.
        """
        took = bool(self.written(-(-self.solid_bytes // PAGE_BYTES) * PAGE_BYTES))
        took = took or any(map(_ZEROS.startswith, self.undo.values()))
        self.undo.clear()
        self.safe_bytes = self.solid_bytes = self.size_bytes
        self._cut = None
        return took

    def size_follows(self, size_bytes: int) -> None:
        """Record a new file size. `settle_size` later makes this size durable, even if the file's data is unsynced."""
        smallest = size_bytes if self._cut is None else min(self._cut[0], size_bytes)
        self._cut = smallest, size_bytes

    def settle_size(self) -> None:
        if self._cut is not None:
            smallest, self.safe_bytes = self._cut
            self.solid_bytes = min(self.solid_bytes, smallest)
            self.undo = {page: old for page, old in self.undo.items() if page * PAGE_BYTES < self.solid_bytes}
            self._cut = None

    def lose_power(self, draw: Random | None, *, keeps_length: bool = False) -> int:
        """Undo the unsynced writes, and return how many of the current bytes were lost.

        draw: chooses how many sectors of the unsynced writes survive. With None, no sector survives
        keeps_length: whether a file that has grown keeps its new length, so that its lost bytes read as zeros
        """
        lost_bytes = 0
        if keeps_length:
            self.safe_bytes = max(self.safe_bytes, self.size_bytes)
        if draw is not None and self.size_bytes > self.solid_bytes:
            reached = draw.randint(self.solid_bytes, self.size_bytes)
            if reached < self.size_bytes:
                reached = max(self.solid_bytes, reached // SECTOR_BYTES * SECTOR_BYTES)
            self.solid_bytes = reached
            self.safe_bytes = max(self.safe_bytes, reached)
        lost_bytes += self._written_bytes(self.solid_bytes, self.size_bytes)
        for page, before in self.undo.items():
            old = before
            new = os.pread(self.fd, PAGE_BYTES, page * PAGE_BYTES)
            if draw is not None:
                reached = min(len(new), SECTOR_BYTES * draw.randint(0, PAGE_BYTES // SECTOR_BYTES))
                old = new[:reached] + old[reached:]
            had = min(len(old), len(new), self.solid_bytes - page * PAGE_BYTES)
            lost_bytes += _differing(old[:had], new[:had])
            os.pwrite(self.fd, old, page * PAGE_BYTES)
        os.ftruncate(self.fd, self.solid_bytes)
        os.ftruncate(self.fd, self.safe_bytes)
        self.size_bytes = self.safe_bytes
        self.sync()
        return lost_bytes

    def written(self, end: int = 0) -> list[tuple[int, int]]:
        """Return the (start, end) ranges that hold data, searching from the offset `end`. All other bytes are holes."""
        parts = []
        with contextlib.suppress(OSError):  # there is nothing more
            while True:
                start = os.lseek(self.fd, end, os.SEEK_DATA)
                end = os.lseek(self.fd, start, os.SEEK_HOLE)
                parts.append((start, end))
        return parts

    def copy_to(self, other: Content) -> None:
        """Copy this file's bytes and holes into an empty file."""
        other.resize(self.size_bytes)
        for start, end in self.written():
            for offset in range(start, end, _READ_BYTES):
                other.write(offset, os.pread(self.fd, min(_READ_BYTES, end - offset), offset))

    def is_hole(self, offset: int) -> bool:
        """Return whether this byte is in a block that was never written."""
        try:
            return os.lseek(self.fd, offset, os.SEEK_DATA) != offset
        except OSError:  # no data follows
            return True

    def _keep(self, start: int, end: int) -> None:
        """Save the old pages of this range in `undo`, before its bytes change."""
        pages = range(start // PAGE_BYTES, -(-min(end, self.solid_bytes) // PAGE_BYTES))
        # Logs are often preallocated, and cut back at each start. Their hole needs neither reads nor memory.
        hole = self.size_bytes
        if len(pages) > _READ_BYTES // PAGE_BYTES:
            hole = max((last for _, last in self.written(pages.start * PAGE_BYTES)), default=0)
        for page in pages:
            if page in self.undo:
                continue
            if hole <= page * PAGE_BYTES <= self.size_bytes - PAGE_BYTES:
                self.undo[page] = _ZEROS
            else:
                self.undo[page] = os.pread(self.fd, PAGE_BYTES, page * PAGE_BYTES)

    def _written_bytes(self, start: int, end: int) -> int:
        """Count the bytes in this range that a power failure would lose.

        Before the offset `safe_bytes`, only non-zero bytes count, because lost bytes there read as zeros anyway.
        From that offset on, every byte counts.
        """
        count = max(0, end - max(start, self.safe_bytes))
        for offset in range(start, min(end, self.safe_bytes), _READ_BYTES):
            part = os.pread(self.fd, min(_READ_BYTES, min(end, self.safe_bytes) - offset), offset)
            count += len(part.translate(None, b"\0"))
        return count


def _differing(a: bytes, b: bytes) -> int:
    """Count the positions at which two strings of the same length differ."""
    changed = int.from_bytes(a, "big") ^ int.from_bytes(b, "big")
    return len(changed.to_bytes(len(a), "big").translate(None, b"\0"))
