"""Read and write histories and other records as JSON lines."""

from __future__ import annotations

import json
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate, compress, count, islice, starmap
from operator import le
from pathlib import Path
from typing import Annotated, Any

import msgspec

from crosswind.checkers.formats.bulk import FIELDS, TYPES, collector_paused, sorted_ops
from crosswind.checkers.formats.json_text import content, expect_shallow, parse, parse_checked
from crosswind.checkers.formats.pieces import joined, shared, shared_values
from crosswind.checkers.history import History, HistoryError, Op, OpType
from crosswind.checkers.memory import MEMORY
from crosswind.checkers.table import Table, grows

_MIN_INT64 = -(1 << 63)
_MAX_INT64 = (1 << 63) - 1
_Number = Annotated[int, msgspec.Meta(ge=_MIN_INT64, le=_MAX_INT64)]
_REQUIRED = frozenset(FIELDS[:6])


class _Line(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """The schema of a correct line. A line that does not fit is parsed again, slowly, for a better error."""

    index: _Number
    time_ns: _Number
    process: _Number | str
    type: OpType
    f: str
    value: Any
    node: str | None = None
    error: str | None = None
    witness: _Number | None = None


class _RawLine(_Line, gc=False):
    value: msgspec.Raw


_DECODER = msgspec.json.Decoder(_Line)
_RAW_DECODER = msgspec.json.Decoder(_RawLine)


def write_ops(path: Path, ops: Iterable[Op]) -> None:
    """Write each operation, with all of its fields, as one line of JSON."""
    with path.open("w", encoding="utf-8") as file:
        for op in ops:
            record = {name: getattr(op, name) for name in FIELDS}
            file.write(json.dumps(record, separators=(",", ":"), ensure_ascii=False) + "\n")


def read_ops(path: Path) -> list[Op]:
    """Return a file's operations, sorted by time. Raises HistoryError with path:line for an invalid line."""
    return _ops(_bytes(path), path)


def read_text(text: str, path: Path, order: str | None = None) -> History:
    """Parse `text`, the content of the file `path`, into a History. Raises the same errors as `read_ops`."""
    if order == "lines":
        raise HistoryError(
            f"{path}: in this format, operations are always ordered by time_ns, not by line; omit --order"
        )
    return History(_ops(text.encode(), path))


def read_pieces(pieces: Iterable[bytes]) -> Table:
    """Parse chunks of complete lines into a sorted Table of operations. Raises ValueError without a line number."""
    number_columns = FIELDS.index("index"), FIELDS.index("time_ns")
    optional_columns = range(len(_REQUIRED), len(FIELDS))
    columns = joined(map(_columns, pieces), len(FIELDS), numbers=number_columns, optional=optional_columns)
    index, time, _, types, *_ = columns
    if not grows(time):
        for start, end in _unsorted_ranges(time):
            rows = sorted(range(start, end), key=lambda row: (time[row], types[row] != "invoke", index[row]))
            for column in columns:
                moved = [column[row] for row in rows]
                column[start:end] = array("q", moved) if type(column) is array else moved
    return Table(columns)


def _unsorted_ranges(times: Sequence[int]) -> list[tuple[int, int]]:
    """Return the ranges (start, end) of rows that must be sorted so that all rows are in order of time.

    All times in a range are later than the times of the rows before that range. Only these ranges are sorted, because
    a history is nearly in order already, and sorting all rows at once would double the memory use.
    """
    ranges: list[tuple[int, int]] = []
    # For each row, the latest time up to that row.
    latest = array("q", accumulate(times, max))
    # The rows whose time is not later than that of every row before them.
    is_out_of_order = map(le, islice(times, 1, None), latest)
    for row in compress(count(1), is_out_of_order):
        # The range starts at the first row whose time is not earlier than this row's.
        start = bisect_left(latest, times[row], 0, row)
        # Merge the new range with the earlier ones that it overlaps.
        while ranges and ranges[-1][1] > start:
            earlier_start, _ = ranges.pop()
            start = min(start, earlier_start)
        ranges.append((start, row + 1))
    return ranges


def _columns(piece: bytes) -> list[list[Any]]:
    """Parse a chunk of lines into one list for each of the FIELDS. Raises ValueError.

    `shared` and `shared_values` convert each distinct item once, and let equal items share one object to save memory.
    """
    try:
        lines = _RAW_DECODER.decode_lines(piece)
    except msgspec.MsgspecError as error:
        raise ValueError(str(error)) from None
    return [
        [line.index for line in lines],
        [line.time_ns for line in lines],
        shared([line.process for line in lines], _checked_process),
        [line.type for line in lines],
        shared([line.f for line in lines]),
        # Adding to b"" converts msgspec.Raw to bytes.
        shared_values([b"" + line.value for line in lines], parse_checked),
        shared([line.node for line in lines]),
        shared([line.error for line in lines]),
        [line.witness for line in lines],
    ]


def _checked_process(name: int | str) -> int | str:
    if type(name) is str and name != "nemesis":
        raise ValueError("a process has a name instead of a number")
    return name


def read_records(path: Path, *, torn: bool = False) -> list[tuple[int, Any]]:
    """Return (line number, JSON value) for each line of a file. Line numbers start at 1.

    torn: whether to ignore the last line if it does not end with a newline

    Raises HistoryError if the file is missing or a line is invalid. For an invalid line, the message has path:line.
    """
    raw = _bytes(path)
    if torn:
        raw = raw[: raw.rfind(b"\n") + 1]
    return _records(_lines(raw), path)


def _ops(raw: bytes, path: Path) -> list[Op]:
    MEMORY.expect_room(3 * len(raw))
    return sorted_ops(parse_ops(raw, path))


def parse_ops(raw: bytes, path: Path, first_line: int = 1) -> list[Op]:
    """Parse `raw`, a chunk of complete lines from `path`, into operations in line order. Raises HistoryError."""
    with collector_paused():
        try:
            lines = _DECODER.decode_lines(raw)
            expect_shallow(line.value for line in lines)
        except (msgspec.MsgspecError, ValueError, RecursionError):
            return _ops_line_by_line(raw, path, first_line)
        if any(line.process.__class__ is str and line.process != "nemesis" for line in lines):
            return _ops_line_by_line(raw, path, first_line)
        return list(starmap(Op, map(msgspec.structs.astuple, lines)))


def _ops_line_by_line(raw: bytes, path: Path, first_line: int) -> list[Op]:
    """Parse the lines one by one, so that an error names its line. Empty lines are skipped, as msgspec does."""
    ops = []
    lines = [(number, line) for number, line in _lines(raw, first_line) if line.strip()]
    for number, record in _records(lines, path):
        try:
            ops.append(_op(record))
        except ValueError as error:
            raise HistoryError(f"{path}:{number}: {error}") from None
    return ops


def _records(lines: Iterable[tuple[int, bytes]], path: Path) -> list[tuple[int, Any]]:
    records: list[tuple[int, Any]] = []
    for number, line in lines:
        try:
            records.append((number, parse(line)))
        except ValueError as error:  # This includes invalid UTF-8.
            raise HistoryError(f"{path}:{number}: not a line of JSON ({error})") from None
    return records


def _lines(raw: bytes, first: int = 1) -> list[tuple[int, bytes]]:
    """Return each line with its number."""
    lines = raw.split(b"\n")
    if not lines[-1]:
        lines.pop()
    return list(enumerate(lines, first))


def _bytes(path: Path) -> bytes:
    try:
        return content(path)
    except FileNotFoundError:
        raise HistoryError(f"{path}: no such file") from None


def _op(record: Any) -> Op:
    """Validate a parsed line, and return its operation. Raises ValueError, which says what is wrong."""
    if not isinstance(record, dict):
        raise ValueError("not an operation: expected a JSON object")
    if missing := sorted(_REQUIRED - record.keys()):
        raise ValueError(f"the operation lacks {', '.join(missing)}")
    if unknown := sorted(record.keys() - set(FIELDS)):
        raise ValueError(
            f"the operation has the unknown field {', '.join(unknown)}; expected only {', '.join(FIELDS)}"
        )

    process = record["process"]
    witness = record.get("witness")
    is_valid_process = _is_int(process) or process == "nemesis"
    if not (_is_int(record["index"]) and _is_int(record["time_ns"]) and is_valid_process):
        raise ValueError(
            'index and time_ns must be whole numbers of 64 bits, and process must be a whole number or "nemesis"'
        )
    if record["type"] not in TYPES or not isinstance(record["f"], str):
        raise ValueError(
            f"type {record['type']!r} and f {record['f']!r}; type must be one of {', '.join(TYPES)},"
            " and f must be the operation's name"
        )
    if not (witness is None or _is_int(witness)):
        raise ValueError(f"witness {witness!r}; expected a log index or null")
    for name in ("node", "error"):
        if not isinstance(record.get(name), str | None):
            raise ValueError(f"{name} {record[name]!r}; expected a string or null")
    return Op(**record)


def _is_int(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and _MIN_INT64 <= value <= _MAX_INT64
