"""Reads new lines from log files that may be rotated, truncated or replaced at any time.

A file is recognized by its content, because both its name and its inode can change.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import BinaryIO, NamedTuple

from crosswind.clusters.logs.files import Source

CHUNK_BYTES = 2**20
# We remember this many of the last bytes that we have read. If a file still has them in place, it has only grown.
LAST_BYTES = 4096
# We remember this many of the files that have disappeared, because they may come back under another name.
REMEMBERED = 32


class _Mark(NamedTuple):
    """A position in a file, with the checksum of all bytes before it."""

    offset: int
    checksum: int


_START = _Mark(offset=0, checksum=0)


@dataclass(slots=True)
class _Progress:
    """How far one log file has been read.

    marks:      the position after each read
    last_bytes: the bytes just before the last mark
    complete:   whether the file was read to its end after its writer had exited or had switched to another file
    """

    marks: list[_Mark] = field(default_factory=lambda: [_START])
    last_bytes: bytes = b""
    complete: bool = False

    def continues_in(self, file: BinaryIO) -> bool:
        """Tell whether a file still has the last bytes that were read, at the same position."""
        file.seek(self.marks[-1].offset - len(self.last_bytes))
        return file.read(len(self.last_bytes)) == self.last_bytes

    def shared_with(self, file: BinaryIO) -> list[_Mark]:
        """Return the longest prefix of `marks` whose checksums match the content of `file`."""
        offset = file.seek(0)
        checksum = 0
        for index, mark in enumerate(self.marks):
            checksum = zlib.crc32(file.read(mark.offset - offset), checksum)
            offset = mark.offset
            if checksum != mark.checksum:
                return self.marks[:index]
        return list(self.marks)


class Tail:
    """Reads the new lines in the log files of one node.

    log_of(file): returns the name of the log that a file belongs to
    unreadable:   {file: reason} for the files whose last read failed
    """

    def __init__(self, log_of: Callable[[str], str]) -> None:
        self._log_of = log_of
        self._progress: dict[str, _Progress] = {}
        self._gone: list[tuple[str, _Progress]] = []
        self._vanished: set[str] = set()
        self.unreadable: dict[str, str] = {}

    def news(self, files: Mapping[str, Source], *, ended: bool) -> Iterator[tuple[str, bytes]]:
        """Yield (log name, the complete lines added since the last call) for the files.

        ended: whether the writing process has exited. A last line without a newline then counts as complete
        """
        # First read the files that have only grown. Any other file is new, or has another content under its name.
        changed_names = []
        for name, file in self._opened(files):
            if name in self._progress and self._progress[name].continues_in(file):
                yield from self._read_rest(name, file, ended)
            else:
                changed_names.append(name)

        # Keep the progress of each file that has disappeared or changed, because it may return under another name.
        for name in list(self._progress):
            if name in changed_names or name not in files:
                self._gone.append((name, self._progress.pop(name)))

        # Rotated files must come first, since their lines are older. Reverse order puts "a.log.1" before "a.log".
        changed_files = {name: files[name] for name in sorted(changed_names, reverse=True)}
        for name, file in self._opened(changed_files):
            # This may be a file that we have already read under another name. If so, continue where we left off.
            self._progress[name] = self._recognized(name, file)
            yield from self._read_rest(name, file, ended)
            is_rotated = name != self._log_of(name)
            if is_rotated:
                self._progress[name].complete = True

        # Forget all but the last REMEMBERED gone files. If one was not read to its end, its log may have lost lines.
        self._vanished |= self._incomplete_logs(self._gone[:-REMEMBERED])
        del self._gone[:-REMEMBERED]

    @property
    def vanished(self) -> set[str]:
        """The logs that were deleted or overwritten while their writer ran, perhaps with unread lines."""
        return self._vanished | self._incomplete_logs(list(self._gone))

    def _incomplete_logs(self, gone: Sequence[tuple[str, _Progress]]) -> set[str]:
        return {
            self._log_of(name) for name, progress in gone if progress.last_bytes and not progress.complete
        }

    def _recognized(self, name: str, file: BinaryIO) -> _Progress:
        """Return how far a seemingly new file has already been read. It may be a renamed or truncated old file."""
        log = self._log_of(name)
        same_log = [progress for other, progress in self._progress.items() if self._log_of(other) == log]
        gone = [progress for _, progress in self._gone]

        # Find the longest start that this file shares with a file that was read before. A mark is the position after
        # one read, with the checksum of all bytes before it.
        marks = [_START]
        for progress in gone + same_log:
            shared_marks = progress.shared_with(file)
            # If this file holds all that was read of the old file, it continues the old file, so no line is lost.
            if shared_marks == progress.marks:
                progress.complete = True
            if shared_marks[-1].offset > marks[-1].offset:
                marks = shared_marks

        end = marks[-1].offset
        start = file.seek(max(0, end - LAST_BYTES))
        # The first mark is always the file's start, so further marks mean that the file is a known one. Such a file
        # counts as complete, unless `_read_rest` finds new lines in it.
        is_known = len(marks) > 1
        return _Progress(marks, file.read(end - start), complete=is_known)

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

    def _read_rest(self, name: str, file: BinaryIO, ended: bool) -> Iterator[tuple[str, bytes]]:
        """Yield (log name, lines) for what follows the last mark of a file, a chunk at a time.

        ended: whether the writing process has exited. A last line without a newline is then yielded too
        """
        progress = self._progress[name]
        while True:
            offset, checksum = progress.marks[-1]
            file.seek(offset)
            chunk = file.read(CHUNK_BYTES)
            is_full = len(chunk) == CHUNK_BYTES
            if is_full or not ended:
                # Leave an incomplete last line for the next read. A line that fills the whole chunk is passed on in
                # parts, since it would never fit.
                whole_lines = chunk[: chunk.rfind(b"\n") + 1]
                if whole_lines or not is_full:
                    chunk = whole_lines

            # While the writer runs, new lines show that a file which seemed complete is still in use.
            progress.complete = ended or (progress.complete and not chunk)
            if not chunk:
                return
            progress.marks.append(_Mark(offset + len(chunk), zlib.crc32(chunk, checksum)))
            progress.last_bytes = (progress.last_bytes + chunk)[-LAST_BYTES:]
            yield self._log_of(name), chunk
            if not is_full:
                return
