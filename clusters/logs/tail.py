"""Reads new lines from log files that may be rotated, truncated or replaced at any time.

A file is recognized by its content, because both its name and its inode can change.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import BinaryIO

from crosswind.clusters.logs.files import Source

CHUNK_BYTES = 2**20
# A file that still has so many of the last bytes that were read has only grown.
LAST_BYTES = 4096
# So many files that are gone may come back under another name.
REMEMBERED = 32


@dataclass(slots=True)
class _Read:
    """How far one log file has been read.

    marks:    (offset, checksum of all bytes before the offset) after each read
    complete: whether the file was read to its end after its writer had exited or had switched to another file
    """

    marks: list[tuple[int, int]] = field(default_factory=lambda: [(0, 0)])
    last: bytes = b""
    complete: bool = False

    def goes_on_in(self, file: BinaryIO) -> bool:
        file.seek(self.marks[-1][0] - len(self.last))
        return file.read(len(self.last)) == self.last

    def shared_with(self, file: BinaryIO) -> list[tuple[int, int]]:
        """Return the longest prefix of `marks` whose checksums match the content of `file`."""
        at = file.seek(0)
        checksum = 0
        for number, mark in enumerate(self.marks):
            checksum = zlib.crc32(file.read(mark[0] - at), checksum)
            at = mark[0]
            if checksum != mark[1]:
                return self.marks[:number]
        return list(self.marks)


class Tail:
    """Reads the new lines in the log files of one node.

    log_of(file): returns the name of the log that a file belongs to
    unreadable:   {file: reason} for the files whose last read failed
    """

    def __init__(self, log_of: Callable[[str], str]) -> None:
        self._log_of = log_of
        self._reads: dict[str, _Read] = {}
        self._gone: list[tuple[str, _Read]] = []
        self._vanished: set[str] = set()
        self.unreadable: dict[str, str] = {}

    def news(self, files: Mapping[str, Source], *, ended: bool) -> Iterator[tuple[str, bytes]]:
        """Yield (log name, the complete lines added since the last call) for the files.

        ended: whether the writing process has exited. A last line without a newline then counts as complete
        """
        moved = []
        for name, file in self._opened(files):
            if name in self._reads and self._reads[name].goes_on_in(file):
                yield from self._rest(name, file, ended)
            else:
                moved.append(name)
        for name in [name for name in self._reads if name in moved or name not in files]:
            self._gone.append((name, self._reads.pop(name)))
        # Rotated files first, since their lines are older.
        for name, file in self._opened({name: files[name] for name in sorted(moved, reverse=True)}):
            self._reads[name] = self._recognized(name, file)
            yield from self._rest(name, file, ended)
            self._reads[name].complete |= name != self._log_of(name)
        self._vanished |= self._lost(self._gone[:-REMEMBERED])
        del self._gone[:-REMEMBERED]

    @property
    def vanished(self) -> set[str]:
        """The logs that were deleted or overwritten while their writer ran, perhaps with unread lines."""
        return self._vanished | self._lost(list(self._gone))

    def _lost(self, gone: Sequence[tuple[str, _Read]]) -> set[str]:
        return {self._log_of(name) for name, read in gone if read.last and not read.complete}

    def _recognized(self, name: str, file: BinaryIO) -> _Read:
        """Return how far a seemingly new file has already been read. It may be a renamed or truncated old file."""
        marks = [(0, 0)]
        log = self._log_of(name)
        copied = [(other, read) for other, read in self._reads.items() if self._log_of(other) == log]
        for _, read in [*self._gone, *copied]:
            shared = read.shared_with(file)
            read.complete |= shared == read.marks
            marks = max(marks, shared, key=lambda it: it[-1][0])
        start = file.seek(max(0, marks[-1][0] - LAST_BYTES))
        return _Read(marks, file.read(marks[-1][0] - start), complete=len(marks) > 1)

    def _opened(self, files: Mapping[str, Source]) -> Iterator[tuple[str, BinaryIO]]:
        for name, source in files.items():
            try:
                file = open(source.path, "rb")  # noqa: PTH123, SIM115
            except FileNotFoundError:  # it was rotated just now
                continue
            except OSError as error:
                self.unreadable[name] = str(error.strerror)
                continue
            with file:
                if source.inode in (None, os.fstat(file.fileno()).st_ino):
                    self.unreadable.pop(name, None)
                    yield name, file

    def _rest(self, name: str, file: BinaryIO, ended: bool) -> Iterator[tuple[str, bytes]]:
        read = self._reads[name]
        while True:
            offset, checksum = read.marks[-1]
            file.seek(offset)
            chunk = file.read(CHUNK_BYTES)
            is_full = len(chunk) == CHUNK_BYTES
            if is_full or not ended:
                chunk = chunk[: chunk.rfind(b"\n") + 1] or chunk * is_full
            read.complete = ended or (read.complete and not chunk)
            if not chunk:
                return
            read.marks.append((offset + len(chunk), zlib.crc32(chunk, checksum)))
            read.last = (read.last + chunk)[-LAST_BYTES:]
            yield self._log_of(name), chunk
            if not is_full:
                return
