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

from crosswind.checkers.formats.edn import clipped, one_value
from crosswind.checkers.formats.jepsen import Order, history_of
from crosswind.checkers.formats.json_text import parse
from crosswind.checkers.formats.spelling import fields_of, plain, uncapitalized
from crosswind.checkers.history import History, HistoryError

# The header is among so many first lines and characters.
HEADER_LINES = 50
_HEADER_CHARACTERS = 1 << 16
_NEEDED = ({"type", "f"}, {"type", "value"}, {"call", "return"}, {"process", "f"})
_WORDS = {"": None, "nil": None, "null": None, "none": None, "true": True, "false": False}
_WHOLE = re.compile(r"(-?(?:0|[1-9][0-9]{0,99}))(?:\.0{1,2})?")
_DECIMAL = re.compile(r"-?(?:0|[1-9][0-9]{0,17})\.[0-9]+")
_ROUNDED = re.compile(r"-?[0-9](?:[.,][0-9]+)?E\+[0-9]{2}")
_FAILED = re.compile(r"#(?:N/A|NAME\?|(?:DIV/0|NULL|NUM|REF|VALUE)!)")
_GROUPED = re.compile(r"-?[1-9][0-9]{0,2}[.,][0-9]{3}")


class _Header(NamedTuple):
    line: int
    delimiter: str
    fields: tuple[str, ...]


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
    named = [field for field in header.fields if field]
    if len(set(map(str.lower, named))) < len(named):
        raise HistoryError(f"{path}:{header.line}: two columns have the same name; remove or rename one")
    limit = csv.field_size_limit(len(text))
    try:
        rows = list(_rows(text, path, header))
    finally:
        csv.field_size_limit(limit)
    return history_of(_records(rows, path, header), lambda line: f"{path}:{line}", order=order)


def _header(text: str) -> _Header | None:
    lines = islice(io.StringIO(text[:_HEADER_CHARACTERS], newline=None), HEADER_LINES)
    for number, line in enumerate(lines, 1):
        if "{" in line:  # EDN or JSON
            return None
        for delimiter in filter(line.__contains__, ",;\t|"):
            cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
            fields = fields_of(tuple(map(str.strip, cells)))
            if any(needed <= set(fields) for needed in _NEEDED):
                return _Header(number, delimiter, fields)
    return None


def _rows(text: str, path: Path, header: _Header) -> Iterator[tuple[int, list[str]]]:
    """Yield (line number, cells) for each row. Skip empty rows, comments and repeated headers."""
    lines = islice(io.StringIO(text, newline=None), header.line - 1, None)
    rows = csv.reader(lines, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    width = max(at for at, field in enumerate(header.fields, 1) if field)
    line = header.line
    names = None
    try:
        for row in rows:
            cells = list(map(str.strip, row))
            names = names or cells
            is_comment = not any(cells[1:]) and "".join(cells).startswith("#")
            if any(cells[width:]):
                raise HistoryError(
                    f"{path}:{line}: more cells than the header's {width}; put a value that contains"
                    f" {header.delimiter!r} in double quotes"
                )
            if any(cells) and cells != names and not is_comment:
                yield line, cells
            line = header.line + rows.line_num
    except csv.Error as error:
        raise HistoryError(f"{path}:{line}: not a row of CSV ({error}); check its quotes") from None


def _records(rows: list[tuple[int, list[str]]], path: Path, header: _Header) -> Iterator[tuple[int, Any]]:
    columns = {field: at for at, field in enumerate(header.fields)}

    def column(field: str) -> set[str]:
        return {cells[columns[field]] for _, cells in rows if columns.get(field, len(cells)) < len(cells)}

    texts = {"type", "f", "node", "error"}
    if {"append", "get"} <= set(
        map(plain, column("f"))
    ):  # kv appends texts, also those that look like numbers
        texts |= {"value", "input", "output"}
    commas = header.delimiter != ","
    for field in filter(None, columns.keys() - texts if commas else ()):
        _expect_ungrouped(column(field), f"{path}: column {clipped(field)}")
    value_of = lru_cache(1 << 16)(_value)
    for line, cells in rows:
        record: dict[str, Any] = {}
        for field, cell in zip_longest(header.fields, cells, fillvalue=""):
            if not field or not (
                cell or field in ("call", "return", "output") or (field == "value" and "call" in columns)
            ):
                continue
            try:
                record[field] = _text(cell) if field in texts else value_of(cell, commas)
            except ValueError as error:
                raise HistoryError(f"{path}:{line}: {field} {clipped(cell)} {error}") from None
        if "call" not in columns and record.get("output") is not None:
            record.setdefault("value", record["output"])
        if record.get("f"):
            record["f"] = uncapitalized(record["f"])
        yield line, record


def _expect_ungrouped(cells: set[str], where: str) -> None:
    """Raise HistoryError if it is unclear whether a column's separator marks thousands or decimals: 900, 1.000."""
    separated = [cell for cell in cells if _DECIMAL.fullmatch(cell.replace(",", "."))]
    if separated and all(map(_GROUPED.fullmatch, separated)) and any(map(str.isdigit, cells)):
        raise HistoryError(
            f"{where}: the separator in {min(separated)} may mark decimals or thousands;"
            " save whole numbers without separators"
        )


def _text(cell: str) -> str | None:
    return None if _WORDS.get(cell.lower(), cell) is None else cell


def _value(cell: str, decimal_commas: bool) -> Any:
    """Parse a CSV cell as a number, constant, JSON, EDN or string.

    Raises ValueError with a message that the caller appends to the cell's name and content.
    """
    number = cell.replace(",", ".") if decimal_commas else cell
    if whole := _WHOLE.fullmatch(number):
        return int(whole[1])
    if _DECIMAL.fullmatch(number):
        return float(number)
    if _FAILED.fullmatch(cell):
        raise ValueError("is a spreadsheet's error; put the recorded value back")
    if _ROUNDED.fullmatch(cell):
        raise ValueError(
            "may have been rounded by a spreadsheet; import that column as text, and save it again"
        )
    if not cell.startswith(("[", "{", "#{")):
        return _WORDS.get(cell.lower(), cell)
    with suppress(ValueError):
        return parse(cell)
    with suppress(ValueError, HistoryError):
        if not re.search(r"'|\b(?:None|True|False)\b", cell):  # EDN would read Python's words as names
            return one_value(cell)
    raise ValueError('is neither JSON nor EDN, or is nested too deep; expected a value such as ["x", 1]')
