"""Reads a run's history.jsonl in one pass, block by block. Reading may begin while the run still writes the file."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.formats.columns import ColumnWriter
from crosswind.checkers.formats.jsonl import parse_ops
from crosswind.checkers.history import NEMESIS, Call, HistoryError, Op
from crosswind.checkers.online.keys import Keys
from crosswind.checkers.online.stored import CALLS, DIGEST, LINES, Digest, calls_at, stamp_of
from crosswind.checkers.online.table import Kind, rows_of

BLOCK_BYTES = 1 << 18


class IrregularError(HistoryError):
    """Raised for a history file that our recorder cannot have written, and that must therefore be loaded whole."""


class Scan:
    """Reads a history file incrementally, and writes its summary (a Digest) and index files into a folder.

    keyed:   whether the operations are on registers and lists, with values [key, …]. If so, the scan also checks
             linearizability
    columns: an optional writer that also receives every operation
    """

    def __init__(self, file: Path, folder: Path, *, keyed: bool, columns: ColumnWriter | None = None) -> None:
        self._file = file
        self._folder = folder
        self._columns = columns
        self._keys = Keys(partial(calls_at, file, folder)) if keyed else None
        # How much of the file has been read.
        self.bytes = 0
        self._lines = 0
        self._calls = 0
        # The earliest and the latest time in the file. Both are set when the first block is read.
        self._first_ns = 0
        self._last_ns = 0
        self._open: dict[Any, Op] = {}  # {process: its invocation that has not completed yet}
        self._crashed_processes: set[Any] = set()
        self._kinds: dict[Kind, int] = {}  # a number for each combination of function, outcome and node
        self._nemesis: list[int] = []  # the indices of the nemesis's operations

        # The file LINES has the offset of each line as 8 bytes, and CALLS has a row for each call.
        folder.mkdir(exist_ok=True)
        (folder / LINES).write_bytes(bytes(8))  # the offset of the first line, which is 0
        (folder / CALLS).write_bytes(b"")

    @collector_paused()
    def advance(self) -> bool:
        """Process the next block of complete lines; return False if there is none. Raises HistoryError, OSError."""
        with self._file.open("rb") as file:
            file.seek(self.bytes)
            block = file.read(BLOCK_BYTES) + file.readline()
        # The run may still be writing the last line, so an incomplete one is left for the next call.
        block = block[: block.rfind(b"\n") + 1]
        if not block:
            return False

        ops = parse_ops(block, self._file, self._lines + 1)
        # `line_ends` has the file offset right after each line. An operation is later looked up in these offsets by its
        # index, so each index must equal the number of the operation's line, counted from 0.
        line_ends = np.flatnonzero(np.frombuffer(block, np.uint8) == ord("\n")) + (self.bytes + 1)
        if [op.index for op in ops] != list(range(self._lines, self._lines + len(line_ends))):
            raise IrregularError(
                f"{self._file}: the indices of the operations do not match their line numbers"
            )

        times = [op.time_ns for op in ops]
        if not self._lines:
            self._first_ns = self._last_ns = times[0]
        self._first_ns = min(self._first_ns, *times)
        self._last_ns = max(self._last_ns, *times)
        self._append(LINES, line_ends.astype("<i8").tobytes())
        self.bytes += len(block)
        self._lines += len(ops)

        if self._columns is not None:
            self._columns.add(ops)
        self._add_calls(self._paired(ops))
        return True

    def is_violated(self) -> bool:
        """Return whether the history read so far violates linearizability, for any outcome of the pending calls."""
        return self._keys is not None and self._keys.is_violated(self._open.values())

    def finish(self) -> Digest:
        """Process the remaining lines, then write and return the Digest. Operations in flight count as crashed."""
        # The stamp is the file's size and its time of modification. We take it before reading the remaining lines, so
        # that the digest counts as outdated if the file changes in the meantime.
        stamp = stamp_of(self._file)
        size, _ = stamp
        while self.bytes < size and self.advance():
            pass
        unfinished = [Call(op, None) for op in self._open.values()]
        self._open = {}
        self._add_calls(unfinished)

        verdict, suspects = (None, []) if self._keys is None else self._keys.conclude()
        span_ns = (self._first_ns, self._last_ns)
        digest = Digest(
            stamp, self._lines, self._calls, span_ns, list(self._kinds), self._nemesis, suspects, verdict
        )
        (self._folder / DIGEST).write_text(json.dumps(asdict(digest)), encoding="ascii")
        return digest

    def _paired(self, ops: Sequence[Op]) -> list[Call]:
        """Pair each completion in `ops` with its invocation, and return the resulting calls.

        Each process must alternate between invocations and their completions. After an `info` completion it counts as
        crashed, and must not invoke anything again. Raises IrregularError otherwise.
        """
        calls = []
        open_invocations = self._open
        crashed_processes = self._crashed_processes
        for op in ops:
            process = op.process
            if process == NEMESIS:
                self._nemesis.append(op.index)
                continue
            invoke = open_invocations.pop(process, None)
            if op.type == "invoke" and invoke is None and process not in crashed_processes:
                open_invocations[process] = op
            elif (
                op.type != "invoke"
                and invoke is not None
                and invoke.f == op.f
                and invoke.time_ns <= op.time_ns
            ):
                calls.append(Call(invoke, op))
                if op.type == "info":
                    crashed_processes.add(process)
            else:
                raise IrregularError(
                    f"op {op.index} does not match the previous operation of process {process}"
                )
        return calls

    def _add_calls(self, calls: Sequence[Call]) -> None:
        self._append(CALLS, rows_of(calls, self._kinds).tobytes())
        self._calls += len(calls)
        if self._keys is not None:
            try:
                self._keys.add(calls, self._open.values())
            except (TypeError, LookupError) as error:
                raise IrregularError(f"{self._file}: a value is not [key, …] ({error})") from error

    def _append(self, name: str, data: bytes) -> None:
        with (self._folder / name).open("ab") as file:
            file.write(data)
