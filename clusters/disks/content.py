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

    __slots__ = ("_file", "_pending_sizes", "fd", "path", "safe_bytes", "size_bytes", "solid_bytes", "undo")

    def __init__(self, file: FileIO) -> None:
        self._file = file  # This reference keeps `fd` open. The file closes itself with the last reference.
        self.fd = file.fileno()
        self.path = b""
        self.size_bytes = 0
        self.safe_bytes = 0
        self.solid_bytes = 0
        self.undo: dict[int, bytes] = {}
        # A change of the size that the next sync of any file makes durable: (smallest size, last size).
        self._pending_sizes: tuple[int, int] | None = None

    def write(self, offset: int, data: bytes | memoryview) -> int:
        end = offset + len(data)
        if offset < self.solid_bytes:
            self._save_old_pages(offset, end)
        written = os.pwrite(self.fd, data, offset)
        self.size_bytes = max(self.size_bytes, offset + written)
        return written

    def fills_a_block(self, offset: int, end: int) -> bool:
        """Return whether a write of this range appends to a block that is already on the disk.

        After such a write, ext4 makes the new file size durable with the next journal commit, but not the new bytes.
        """
        last_page_start = self.size_bytes // PAGE_BYTES * PAGE_BYTES
        appends_to_last_page = offset < last_page_start + PAGE_BYTES and end > self.size_bytes
        if not (last_page_start < self.solid_bytes and appends_to_last_page):
            return False
        durable_page = self.undo.get(last_page_start // PAGE_BYTES)
        if not durable_page:
            durable_length = min(PAGE_BYTES, self.solid_bytes - last_page_start)
            durable_page = os.pread(self.fd, durable_length, last_page_start)
        return not _ZEROS.startswith(durable_page)  # A page that holds only zeros has no block.

    def resize(self, size_bytes: int) -> None:
        if size_bytes < self.size_bytes:
            self._save_old_pages(size_bytes, self.size_bytes)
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
        durable_pages = (self.solid_bytes + PAGE_BYTES - 1) // PAGE_BYTES
        has_data_beyond = bool(self.written(durable_pages * PAGE_BYTES))
        needs_new_blocks = has_data_beyond or any(map(_ZEROS.startswith, self.undo.values()))
        self.undo.clear()
        self.safe_bytes = self.solid_bytes = self.size_bytes
        self._pending_sizes = None
        return needs_new_blocks

    def size_follows(self, size_bytes: int) -> None:
        """Record a new file size. `settle_size` later makes this size durable, even if the file's data is unsynced."""
        smallest_bytes = size_bytes
        if self._pending_sizes is not None:
            smallest_bytes = min(self._pending_sizes[0], size_bytes)
        self._pending_sizes = (smallest_bytes, size_bytes)

    def settle_size(self) -> None:
        """Make the size durable that `size_follows` has recorded, as a journal commit does."""
        if self._pending_sizes is not None:
            smallest_bytes, self.safe_bytes = self._pending_sizes
            self.solid_bytes = min(self.solid_bytes, smallest_bytes)
            self.undo = {page: old for page, old in self.undo.items() if page * PAGE_BYTES < self.solid_bytes}
            self._pending_sizes = None

    def lose_power(self, draw: Random | None, *, keeps_length: bool = False) -> int:
        """Undo the unsynced writes, and return how many of the current bytes were lost.

        draw: chooses how many sectors of the unsynced writes survive. With None, no sector survives
        keeps_length: whether a file that has grown keeps its new length, so that its lost bytes read as zeros

        Afterwards the file is `safe_bytes` long. It has data up to `solid_bytes`, and reads as zeros from there on.
        """
        if keeps_length:
            self.safe_bytes = max(self.safe_bytes, self.size_bytes)

        # Of the appended bytes, a random prefix survives. It ends with a whole sector, or at the end of the file.
        if draw is not None and self.size_bytes > self.solid_bytes:
            surviving_end = draw.randint(self.solid_bytes, self.size_bytes)
            if surviving_end < self.size_bytes:
                surviving_end = max(self.solid_bytes, surviving_end // SECTOR_BYTES * SECTOR_BYTES)
            self.solid_bytes = surviving_end
            self.safe_bytes = max(self.safe_bytes, surviving_end)
        lost_bytes = self._written_bytes(self.solid_bytes, self.size_bytes)

        # Each overwritten page gets its old bytes back, except for a random number of its first sectors.
        for page, old_page in self.undo.items():
            page_start = page * PAGE_BYTES
            current_page = os.pread(self.fd, PAGE_BYTES, page_start)
            restored_page = old_page
            if draw is not None:
                surviving_sectors = draw.randint(0, PAGE_BYTES // SECTOR_BYTES)
                surviving_bytes = min(len(current_page), SECTOR_BYTES * surviving_sectors)
                restored_page = current_page[:surviving_bytes] + old_page[surviving_bytes:]
            compared_bytes = min(len(restored_page), len(current_page), self.solid_bytes - page_start)
            lost_bytes += _count_differing_bytes(
                restored_page[:compared_bytes], current_page[:compared_bytes]
            )
            os.pwrite(self.fd, restored_page, page_start)

        # Truncating the file and extending it again leaves zeros between `solid_bytes` and `safe_bytes`.
        os.ftruncate(self.fd, self.solid_bytes)
        os.ftruncate(self.fd, self.safe_bytes)
        self.size_bytes = self.safe_bytes
        self.sync()
        return lost_bytes

    def written(self, end: int = 0) -> list[tuple[int, int]]:
        """Return the (start, end) ranges that hold data, searching from the offset `end`. All other bytes are holes."""
        ranges = []
        with contextlib.suppress(OSError):  # SEEK_DATA fails when no more data follows.
            while True:
                start = os.lseek(self.fd, end, os.SEEK_DATA)
                end = os.lseek(self.fd, start, os.SEEK_HOLE)
                ranges.append((start, end))
        return ranges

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

    def _save_old_pages(self, start: int, end: int) -> None:
        """Save the old pages of this range in `undo`, before its bytes change."""
        # Pages beyond `solid_bytes` are not saved, because a power failure turns them into zeros anyway.
        end_page = (min(end, self.solid_bytes) + PAGE_BYTES - 1) // PAGE_BYTES
        pages = range(start // PAGE_BYTES, end_page)
        # Logs are often preallocated, and truncated at each start, so they end with a large hole. The pages of a hole
        # read as zeros, so they can be saved without reading or storing them. We look for such a hole only if the
        # range is large.
        hole_start = self.size_bytes
        if len(pages) > _READ_BYTES // PAGE_BYTES:
            data_ranges = self.written(pages.start * PAGE_BYTES)
            hole_start = max((data_end for _, data_end in data_ranges), default=0)
        for page in pages:
            if page in self.undo:
                continue
            page_start = page * PAGE_BYTES
            is_whole_page = page_start + PAGE_BYTES <= self.size_bytes
            if page_start >= hole_start and is_whole_page:
                self.undo[page] = _ZEROS
            else:
                self.undo[page] = os.pread(self.fd, PAGE_BYTES, page_start)

    def _written_bytes(self, start: int, end: int) -> int:
        """Count the bytes in this range that a power failure would lose.

        Before the offset `safe_bytes`, only non-zero bytes count, because lost bytes there read as zeros anyway.
        From that offset on, every byte counts.
        """
        count = max(0, end - max(start, self.safe_bytes))
        safe_end = min(end, self.safe_bytes)
        for offset in range(start, safe_end, _READ_BYTES):
            chunk = os.pread(self.fd, min(_READ_BYTES, safe_end - offset), offset)
            count += len(chunk.translate(None, b"\0"))
        return count


def _count_differing_bytes(a: bytes, b: bytes) -> int:
    """Count the positions at which two strings of the same length differ."""
    changed = int.from_bytes(a, "big") ^ int.from_bytes(b, "big")  # Equal bytes become zeros.
    return len(changed.to_bytes(len(a), "big").translate(None, b"\0"))
