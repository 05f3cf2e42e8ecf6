"""Reads histories from CSV, including spreadsheet exports: a header with field names, then one record per row."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import islice, zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from crosswind.checkers.formats.call_records import is_call_record
from crosswind.checkers.formats.edn import clipped, one_value
from crosswind.checkers.formats.jepsen import history_of
from crosswind.checkers.formats.jepsen_columns import Order
from crosswind.checkers.formats.json_text import parse
from crosswind.checkers.formats.spelling import fields_of, plain, uncapitalized
from crosswind.checkers.formats.times import time_of
from crosswind.checkers.history import History, HistoryError

# The header is searched for in this many lines and characters.
HEADER_LINES = 50
_HEADER_CHARACTERS = 1 << 16
# A line is the header if it has all fields of one of these sets.
_NEEDED = ({"type", "f"}, {"type", "value"}, {"call", "return"}, {"process", "f"})
_CONSTANTS = {"": None, "nil": None, "null": None, "none": None, "true": True, "false": False}
_INTEGER = re.compile(r"(-?(?:0|[1-9][0-9]{0,99}))(?:\.0{1,2})?")
_DECIMAL = re.compile(r"-?(?:0|[1-9][0-9]{0,17})\.[0-9]+")
_ROUNDED = re.compile(r"-?[0-9](?:[.,][0-9]+)?E\+[0-9]{2}")
_SPREADSHEET_ERROR = re.compile(r"#(?:N/A|NAME\?|(?:DIV/0|NULL|NUM|REF|VALUE)!)")
_GROUPED = re.compile(r"-?[1-9][0-9]{0,2}[.,][0-9]{3}")


class _Header(NamedTuple):
    line: int
    delimiter: str
    fields: tuple[str, ...]

    @property
    def width(self) -> int:
        """Return the number of columns. Columns without a name at the end of the header do not count."""
        return max(column for column, field in enumerate(self.fields, start=1) if field)


def is_table(text: str) -> bool:
    return _header(text) is not None


def read_table(text: str, path: Path, order: Order | None = None) -> History:
    """Read a history from CSV. Raises HistoryError.

    Each row below the header is either an op map, or a whole operation with its start and end times.
    """
    header = _header(text)
    if header is None:
        raise HistoryError(
            f"{path}: no header in the first {HEADER_LINES} lines; expected process,type,f,value"
        )
    if "type" not in header.fields and not {"call", "return"} <= set(header.fields):
        raise HistoryError(
            f"{path}:{header.line}: expected a column named `type`, or columns named `start` and `end`"
        )
    names = [field for field in header.fields if field]
    if len(set(map(str.lower, names))) < len(names):
        raise HistoryError(f"{path}:{header.line}: two columns have the same name; remove or rename one")

    # The csv module's limit on the size of a cell is global, so it is restored afterwards.
    old_limit = csv.field_size_limit(len(text))
    try:
        rows = list(_rows(text, path, header))
    finally:
        csv.field_size_limit(old_limit)
    history = history_of(_records(rows, path, header), lambda line: f"{path}:{line}", order=order)
    if warning := _missing_end_warning(rows, header):
        history.facts.setdefault("field_warnings", []).append(warning)
    return history


def _missing_end_warning(rows: list[tuple[int, list[str]]], header: _Header) -> str | None:
    """Warn of the first row that stops before its end time. It may lack another cell, so that the rest has moved."""
    if "return" not in header.fields:
        return None
    end_column = header.fields.index("return")
    for line, cells in rows:
        if len(cells) <= end_column:
            return (
                f"line {line} has only {len(cells)} of the header's {header.width} cells, so its operation has no end"
                " time; check that no other cell is missing"
            )
    return None


def _header(text: str) -> _Header | None:
    lines = islice(io.StringIO(text[:_HEADER_CHARACTERS], newline=None), HEADER_LINES)
    for number, line in enumerate(lines, 1):
        if "{" in line:  # The file is EDN or JSON.
            return None
        for delimiter in ",;\t|":
            if delimiter not in line:
                continue
            cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
            fields = fields_of(tuple(map(str.strip, cells)))
            if any(needed_fields <= set(fields) for needed_fields in _NEEDED):
                return _Header(number, delimiter, fields)
    return None


def _rows(text: str, path: Path, header: _Header) -> Iterator[tuple[int, list[str]]]:
    """Yield (line number, cells) for each row. Skip empty rows, comments and repeated headers."""
    lines_from_header = islice(io.StringIO(text, newline=None), header.line - 1, None)
    reader = csv.reader(lines_from_header, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    width = header.width
    # The line on which the current row begins. A row may have several lines.
    line = header.line
    header_cells = None
    try:
        for row in reader:
            cells = list(map(str.strip, row))
            if header_cells is None:
                header_cells = cells  # The first row is the header itself.
            if any(cells[width:]):
                raise HistoryError(
                    f"{path}:{line}: more cells than the header's {width}; put a value that contains"
                    f" {header.delimiter!r} in double quotes"
                )
            is_comment = not any(cells[1:]) and "".join(cells).startswith("#")
            if any(cells) and cells != header_cells and not is_comment:
                yield line, cells
            line = header.line + reader.line_num  # The next row begins here.
    except csv.Error as error:
        raise HistoryError(f"{path}:{line}: not a row of CSV ({error}); check its quotes") from None


def _records(rows: list[tuple[int, list[str]]], path: Path, header: _Header) -> Iterator[tuple[int, Any]]:
    """Yield (line number, record) for each row, with the cells parsed as values. Raises HistoryError."""
    text_fields = _text_fields(rows, header)
    # In countries where the comma marks decimals, spreadsheets use another delimiter. In such a file, "1.000" may mean
    # one or a thousand, and `_expect_ungrouped` rejects a column that leaves this open.
    decimal_commas = header.delimiter != ","
    if decimal_commas:
        for field in set(header.fields) - text_fields:
            if field:
                _expect_ungrouped(_distinct_cells(rows, header, field), f"{path}: column {clipped(field)}")

    # An empty cell usually means that the field is missing. In these fields it means nil.
    has_call_records = "call" in header.fields
    nil_if_empty = {"call", "return", "output"}
    if has_call_records:
        nil_if_empty.add("value")

    # Most cells repeat, so each distinct one is parsed only once.
    value_of = lru_cache(maxsize=1 << 16)(_value)
    width = header.width
    for line, cells in rows:
        record: dict[str, Any] = {}
        for field, cell in zip_longest(header.fields, cells, fillvalue=""):
            if not field or (not cell and field not in nil_if_empty):
                continue
            try:
                record[field] = _text(cell) if field in text_fields else value_of(cell, decimal_commas)
            except ValueError as error:
                raise HistoryError(f"{path}:{line}: {field} {clipped(cell)} {error}") from None
        # A row may omit empty cells at its end. But if its times are wrong too, a missing cell is the likely cause.
        if len(cells) < width and _lacks_valid_times(record):
            raise HistoryError(
                f"{path}:{line}: the row has only {len(cells)} of the header's {width} cells;"
                " write a cell for each column, even if it is empty"
            )
        # An op map has no field "output". So if a row has no value, its output is taken as the value.
        if not has_call_records and record.get("output") is not None:
            record.setdefault("value", record["output"])
        if record.get("f"):
            record["f"] = uncapitalized(record["f"])
        yield line, record


def _lacks_valid_times(record: dict[str, Any]) -> bool:
    """Tell whether this is a call record that has no start, or whose start or end is not a time."""
    if not is_call_record(record):
        return False
    try:
        time_of(record.get("return"))
        return time_of(record.get("call")) is None
    except ValueError:
        return True


def _text_fields(rows: list[tuple[int, list[str]]], header: _Header) -> set[str]:
    """Return the fields whose cells are texts, even if they look like numbers."""
    text_fields = {"type", "f", "node", "error"}
    operation_names = set(map(plain, _distinct_cells(rows, header, "f")))
    # The kv model appends texts.
    if {"append", "get"} <= operation_names:
        text_fields |= {"value", "input", "output"}
    return text_fields


def _distinct_cells(rows: list[tuple[int, list[str]]], header: _Header, field: str) -> set[str]:
    """Return the cells in the column of `field`, if there is such a column."""
    if field not in header.fields:
        return set()
    column = header.fields.index(field)
    return {cells[column] for _, cells in rows if column < len(cells)}


def _expect_ungrouped(cells: set[str], location: str) -> None:
    """Raise HistoryError if it is unclear whether a column's separator marks thousands or decimals: 900, 1.000."""
    separated = [cell for cell in cells if _DECIMAL.fullmatch(cell.replace(",", "."))]
    if separated and all(map(_GROUPED.fullmatch, separated)) and any(map(str.isdigit, cells)):
        raise HistoryError(
            f"{location}: the separator in {min(separated)} may mark decimals or thousands;"
            " save whole numbers without separators"
        )


def _text(cell: str) -> str | None:
    return None if _CONSTANTS.get(cell.lower(), cell) is None else cell


def _value(cell: str, decimal_commas: bool) -> Any:
    """Parse a CSV cell as a number, constant, JSON, EDN or string.

    Raises ValueError with a message that the caller appends to the cell's name and content.

    decimal_commas: whether a comma in a number is a decimal point, as in "1,5"
    """
    number = cell.replace(",", ".") if decimal_commas else cell
    if integer := _INTEGER.fullmatch(number):
        return int(integer[1])
    if _DECIMAL.fullmatch(number):
        return float(number)
    if _SPREADSHEET_ERROR.fullmatch(cell):
        raise ValueError("is a spreadsheet's error; put the recorded value back")
    if _ROUNDED.fullmatch(cell):
        raise ValueError(
            "may have been rounded by a spreadsheet; import that column as text, and save it again"
        )
    if not cell.startswith(("[", "{", "#{")):
        return _CONSTANTS.get(cell.lower(), cell)

    # The cell holds a collection. Try JSON first, and then EDN.
    with suppress(ValueError):
        return parse(cell)
    with suppress(ValueError, HistoryError):
        if not re.search(r"'|\b(?:None|True|False)\b", cell):  # EDN would read Python's words as names
            return one_value(cell)
    raise ValueError('is neither JSON nor EDN, or is nested too deep; expected a value such as ["x", 1]')
