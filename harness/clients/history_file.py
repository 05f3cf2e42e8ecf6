"""The file that a run's history is appended to, one operation at a time."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
from pathlib import Path
from typing import Any

import msgspec

from crosswind.checkers.history import Op, OpType
from crosswind.reports.stored.record import RecordError

_encode = msgspec.json.Encoder().encode
# Unlike os.write, this keeps the GIL. Handing it to another client's thread costs more than the write itself.
_write = ctypes.PyDLL(None, use_errno=True).write
_write.argtypes = (ctypes.c_int, ctypes.c_char_p, ctypes.c_size_t)
_write.restype = ctypes.c_ssize_t


class Entry(msgspec.Struct, gc=False):
    """An object with the same fields as an Op, but much faster to create."""

    index: int
    time_ns: int
    process: Any
    type: OpType
    f: str
    value: Any
    node: str | None
    error: str | None
    witness: int | None

    def op(self) -> Op:
        return Op(*msgspec.structs.astuple(self))


class HistoryFile:
    """A writer for a new history.jsonl. Flushed entries survive the end of this process.

    After one write fails, all later writes are refused, so that the history has no gap. Raises RecordError.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._size = 0
        self._buffer = b""
        self._problem = ""
        try:
            self._file = path.open("wb", buffering=0)
        except OSError as error:
            raise RecordError(f"{path} cannot be written: {error.strerror}") from None

    def append(self, entry: Entry) -> None:
        try:
            line = _encode(entry)
        except (TypeError, ValueError, OverflowError):  # such as a subclass of str, or half a surrogate pair
            line = json.dumps(msgspec.structs.asdict(entry), separators=(",", ":")).encode()
        self._buffer += line + b"\n"

    def flush(self) -> None:
        """Write the buffered lines to the file."""
        lines = self._buffer
        if not lines:
            return
        self._buffer = b""

        unwritten = lines
        while not self._problem:
            written = _write(self._file.fileno(), unwritten, len(unwritten))
            if written == len(unwritten):
                self._size += len(lines)
                return
            if written >= 0:
                unwritten = unwritten[written:]
                continue

            error_number = ctypes.get_errno()
            if error_number != errno.EINTR:
                self._problem = (
                    f"{os.strerror(error_number)}; make room there, or lower --rate or --time-limit"
                )
                # Remove a partly written line. Whole lines stay, because a reader may have seen them.
                written_size = len(lines) - len(unwritten)
                whole_lines_size = lines.rfind(b"\n", 0, written_size) + 1
                with contextlib.suppress(OSError):
                    self._file.truncate(self._size + whole_lines_size)
        raise RecordError(f"{self.path} cannot be written: {self._problem}")

    def close(self) -> None:
        with contextlib.suppress(RecordError):  # only a run that has crashed has lines left
            self.flush()
        self._problem = self._problem or "the run has ended"
        self._file.close()
