"""Gives access to a history file without loading it, through a summary (Digest) and an index of its lines."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec

from crosswind.checkers.formats.bulk import sorted_ops
from crosswind.checkers.formats.json_text import content, loads
from crosswind.checkers.formats.jsonl import parse_ops
from crosswind.checkers.history import Call, History, Op
from crosswind.checkers.online.table import OPEN, ROW, CallTable, Kind
from crosswind.checkers.verdict import Verdict

# The files of a digest's folder: a Digest, the rows of a CallTable, and the offset of each line and of the end.
DIGEST = "digest.json"
CALLS = "calls.bin"
LINES = "lines.bin"
_OFFSET_BYTES = 8
# Two neighbouring offsets in the file LINES: the start and the end of one line.
_LINE = struct.Struct("<2q")
_LOADED_AT_ONCE = 10_000


@dataclass(frozen=True, slots=True)
class Digest:
    """A summary of a history file, computed in one pass.

    stamp:    the file's size and modification time
    lines, calls: the number of lines and the number of calls
    span_ns:  the earliest and the latest timestamp
    nemesis:  the indices of the nemesis operations
    suspects: the indices of the invocations on keys that are not linearizable
    verdict:  the linearizability verdict; None if the values do not have the form [key, …]
    """

    stamp: tuple[int, int]
    lines: int
    calls: int
    span_ns: tuple[int, int]
    kinds: list[Kind]
    nemesis: list[int]
    suspects: list[int]
    verdict: Verdict | None


def stamp_of(file: Path) -> tuple[int, int]:
    """Return the size of a file and its time of modification."""
    status = file.stat()
    return status.st_size, status.st_mtime_ns


def read_digest(file: Path, folder: Path) -> Digest | None:
    """Return the digest in a folder; None if it is missing, damaged, or older than the history's file."""
    try:
        digest = msgspec.convert(loads(content(folder / DIGEST)), Digest)
        actual = (stamp_of(file), (folder / CALLS).stat().st_size, (folder / LINES).stat().st_size)
    except (OSError, ValueError, msgspec.ValidationError):
        return None
    expected = (digest.stamp, digest.calls * ROW.itemsize, _OFFSET_BYTES * (digest.lines + 1))
    return digest if actual == expected else None


def ops_at(file: Path, folder: Path, indices: Iterable[int]) -> list[Op]:
    """Read the operations with the given indices from a history file, using the line offsets stored in `folder`."""
    with file.open("rb", buffering=0) as history, (folder / LINES).open("rb", buffering=0) as lines:
        spans = [
            _LINE.unpack(os.pread(lines.fileno(), _LINE.size, _OFFSET_BYTES * index)) for index in indices
        ]
        return parse_ops(
            b"".join(os.pread(history.fileno(), end - start, start) for start, end in spans), file
        )


def calls_at(file: Path, folder: Path, pairs: Sequence[Sequence[int]]) -> list[Call]:
    """Read calls from a history file. `pairs` has (invocation index, completion index) for each call.

    The completion index is OPEN for a call that did not complete.
    """
    ops = iter(ops_at(file, folder, (index for pair in pairs for index in pair if index != OPEN)))
    return [Call(next(ops), None if completion == OPEN else next(ops)) for _, completion in pairs]


class StoredOps(Sequence[Op]):
    """The operations of a History, loaded lazily from a file. Indexing or iterating loads all of them."""

    def __init__(self, file: Path, folder: Path, digest: Digest) -> None:
        self.file = file
        self.folder = folder
        self.digest = digest
        self.table = CallTable(folder / CALLS, digest.kinds)
        self.of_nemesis = ops_at(file, folder, digest.nemesis)

    def __len__(self) -> int:
        return self.digest.lines

    def __getitem__(self, at: Any) -> Any:
        return self.loaded[at]

    def __iter__(self) -> Iterator[Op]:
        return iter(self.loaded)

    @cached_property
    def loaded(self) -> list[Op]:
        return sorted_ops(list(self.in_file()))

    def in_file(self) -> Iterator[Op]:
        """Yield the operations in file order, without keeping them in memory."""
        with self.file.open("rb") as file:
            lines = islice(file, len(self))
            while block := b"".join(islice(lines, _LOADED_AT_ONCE)):
                yield from parse_ops(block, self.file)


def streamed(history: History) -> Iterator[Op]:
    """Yield the history's operations without loading all of them into memory.

    The operations of each process are in order. Across processes, the order is only approximate.
    """
    return history.ops.in_file() if isinstance(history.ops, StoredOps) else iter(history.ops)


def table_of(history: History) -> CallTable:
    """Return the history's calls as a CallTable. Raises HistoryError in the same cases as History.calls."""
    if isinstance(history.ops, StoredOps):
        return history.ops.table
    # The table is built once, and cached among the history's attributes.
    cache: dict[str, CallTable] = vars(history)
    if "_table" not in cache:
        cache["_table"] = CallTable.of(list(history.calls()))
    return cache["_table"]


def in_memory(history: History) -> History:
    """Return the history with all its operations in a list."""
    return replace(history, ops=history.ops.loaded) if isinstance(history.ops, StoredOps) else history
